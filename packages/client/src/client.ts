/** The client, as used by applications. Connects the pool and the lanes. */
import process from "node:process";
import { checkOptions, formatAddress, invalidConfiguration, nodeVersionProblem, QuipuError } from "@quipu/core";
import { BaseClient } from "./base-client.ts";
import { Bulk } from "./bulk.ts";
import { type CallOptions, callOptions, checkLimit } from "./deadline.ts";
import { type Address, parseAddress } from "./endpoints.ts";
import { Lanes } from "./lanes.ts";
import { lead, type LeadOptions, type Lock, type LockOptions, type LockPorts, takeLock } from "./lock.ts";
import { type ClientOptions, type ResolvedOptions, resolveOptions } from "./options.ts";
import { respPassPorts } from "./pass-ports.ts";
import { Leasing } from "./leases/leasing.ts";
import { PassKeeper } from "./passes/keeper.ts";
import { Pool } from "./pool.ts";
import { makePresence, type Presence, type PresenceOptions } from "./presence.ts";
import { isNobodyThere, isUnresolved } from "./reply-errors.ts";
import { lockWaitsMax, searchesMax, SlowRequests, watchesMax } from "./slow-requests.ts";
import { watch, type WatchEvent, type WatchOptions } from "./watch.ts";

/**
 * Connects to `quipu://[:token@]host:port[,host:port…][/database]`, or to several such addresses of one cluster. Use
 * `quipus://` for TLS. Resolves once a server has accepted the token and opened a session.
 *
 * The client stays with the first cluster it reaches, or the one given as `?cluster=ID`. It follows a planned
 * switchover, but follows a restore or failover only with `?acceptDataLoss=true`. It retries for `connectTimeoutMs`, or
 * for `refusedTimeoutMs` if no server is listening at any address.
 * @throws QuipuError UNAUTHENTICATED or INVALID_CONFIGURATION (not a Quipu server) immediately, if every listening
 * server rejects this client; CONNECTION_LOST after the timeout
 */
export async function connect(address: string | readonly string[], options: ClientOptions = {}): Promise<Client> {
  const problem = nodeVersionProblem("the Quipu SDK", process.versions.node);
  if (problem !== undefined) throw invalidConfiguration(problem);
  return await connectParsed(parseAddress(address), options);
}

/** Like {@link connect}. The client stays with the same cluster as all other connections that use `parsed`. */
export async function connectParsed(parsed: Address, options: ClientOptions = {}): Promise<Client> {
  const client = new Client(parsed, resolveOptions(options, parsed));
  try {
    await client.whenUsable();
    return client;
  } catch (error) {
    await client.close();
    throw error;
  }
}

/**
 * A connection to a Quipu cluster, created by {@link connect}. It batches calls and retries them safely, so that each
 * change is applied once. Calls reject with a QuipuError, whose `outcome` tells if the change may have been made.
 */
export class Client extends BaseClient {
  /** @internal The calls with which `quipu import` loads data. */
  readonly bulk: Bulk;
  readonly #options: ResolvedOptions;
  readonly #pool: Pool;
  readonly #slow: SlowRequests;
  readonly #lockWaits: SlowRequests;
  readonly #watches: SlowRequests;
  readonly #locks = new Set<Lock>();
  readonly #lanes: Lanes;
  readonly #passes: PassKeeper;
  readonly #leasing: Leasing;
  /** Makes connect() fail at once. Called if further attempts cannot help. */
  #giveUp: (error: QuipuError) => void = () => undefined;
  #lastLoss: QuipuError | undefined = undefined;
  /** Called when a connection is lost, so that connect() can check whether to give up. */
  #heardLoss: () => void = () => undefined;

  /** Use {@link connect}. */
  constructor(address: Address, options: ResolvedOptions) {
    const pool: Pool = new Pool(address, options, {
      ready: () => {
        for (const lane of this.#lanes.all) lane.wake();
      },
      learned: (nodes) => this.#lanes.follow(nodes),
      lost: (_, cause) => {
        this.#lastLoss = cause;
        for (const lane of this.#lanes.all) lane.linkLost();
        this.#giveUpIfFinal();
        this.#heardLoss();
      },
    });
    const lanes = new Lanes(options, pool);
    const passes = new PassKeeper(respPassPorts(lanes));
    const leasing = new Leasing(passes, lanes.clock, options.ports.failpoint);
    const slow = new SlowRequests(options.ports.clock, pool, searchesMax);
    super(lanes, leasing, slow);
    this.#options = options;
    this.#pool = pool;
    this.#lanes = lanes;
    this.#passes = passes;
    this.#leasing = leasing;
    this.#slow = slow;
    this.#lockWaits = new SlowRequests(options.ports.clock, pool, lockWaitsMax);
    this.#watches = new SlowRequests(options.ports.clock, pool, watchesMax);
    this.bulk = new Bulk(lanes);
    this.#pool.start();
  }

  /** @internal Sends the usage that passes have not reported yet. A test's clock calls it before it moves. */
  reportPasses(): void {
    this.#leasing.giveBack();
    this.#passes.tick(true);
  }

  /**
   * Acquires a lock, or resolves to null if others hold it for all of `waitMs`. The lock is renewed until you release
   * it or an `await using` scope ends; its `signal` aborts if it is lost. Pass it as `fence` to all changes that it
   * protects.
   * @throws QuipuError CONNECTION_LOST: no server has answered by a second after `waitMs`, or within `requestTimeoutMs`;
   * or `timeoutMs` is over. A lock that is granted after that is released.
   */
  lock(name: string, options: LockOptions = {}): Promise<Lock | null> {
    return takeLock(this.#lockPorts, name, options);
  }

  get #lockPorts(): LockPorts {
    return { lanes: this.#lanes, requests: this.#lockWaits, clock: this.#options.ports.clock, held: this.#locks };
  }

  /**
   * Sets a counter that exists as long as this process does. It is removed when you release it, when an `await using`
   * scope ends, or a few seconds after the process dies. Resolves to null if another process owns the key. Use
   * `client.list()` and `client.watch()` to see which processes are present.
   * @throws QuipuError as {@link Counter.set}
   */
  async presence(key: string, options: PresenceOptions = {}): Promise<Presence | null> {
    checkOptions(options, { value: true, forMs: true, waitMs: true, owner: true, ...callOptions });
    return await makePresence(this.counter(key), this.#lockPorts, options);
  }

  /**
   * Runs `work` in one process at a time: waits for the lock `name`, then calls `work`. If the lock is lost, its
   * `signal` aborts, `work` must stop promptly, and the process becomes a candidate again. Resolves to the result of
   * `work`, or to undefined if `options.signal` aborts first. A candidate keeps waiting through outages.
   */
  lead<Result>(
    name: string,
    work: (leadership: Lock) => Promise<Result>,
    options: LeadOptions = {},
  ): Promise<Result | undefined> {
    return lead(this.#lockPorts, name, work, options);
  }

  /**
   * Yields each change of one counter (`{ key }`) or of all counters with a prefix (`{ prefix }`), in order, as it
   * happens. If a server fails, the watch continues on another one; for the time in between, you get the last change of
   * each key. After a `gap` event, read the counters again.
   */
  watch(options: WatchOptions): AsyncGenerator<WatchEvent, void, undefined> {
    return watch(this.#watches, options);
  }

  /**
   * Closes the connections. It first finishes all passes, and waits for them and for settlements and releases that are in
   * progress, for `timeoutMs` (default: 5,000). Other unanswered calls fail with CONNECTION_LOST, with outcome `unknown` if they were sent and `definite`
   * otherwise, so await them first. Later calls fail in the same way. Release your locks before closing.
   * @throws UnbookedError if settlements or passes remain unconfirmed. It lists them, and the client is closed all the same.
   */
  async close(options: CallOptions = {}): Promise<void> {
    checkOptions(options, callOptions);
    checkLimit(options);
    const { unfinished } = this.#lanes;
    const isConnected = this.#pool.links.some(({ connection }) => connection !== undefined);
    this.#leasing.close();
    const draining = unfinished.drain(options, isConnected, this.#passes.finishAll());
    if (draining !== undefined) await draining;
    this.#passes.stop();
    for (const lock of this.#locks) lock.abandon();
    for (const lane of this.#lanes.all) lane.close();
    this.#slow.close();
    this.#lockWaits.close();
    this.#watches.close();
    const { passes, omitted } = this.#passes.takeUnbooked();
    const [unbooked] = await Promise.all([
      unfinished.close(passes, omitted),
      new Promise<void>((done) => this.#pool.close(done)),
    ]);
    if (unbooked !== undefined) throw unbooked;
  }

  /** @internal Resolves when every session is usable. Used by {@link connect}. */
  whenUsable(): Promise<void> {
    return new Promise((resolve, reject) => {
      const { refusedTimeoutMs, connectTimeoutMs, ports } = this.#options;
      const cancels = [
        ports.clock.setTimer(refusedTimeoutMs, () => {
          this.#heardLoss = () => {
            if (this.#pool.links.every(({ lastLoss }) => isNobodyThere(lastLoss))) this.#giveUp(this.#nobodyListens());
          };
          this.#heardLoss();
        }),
        ports.clock.setTimer(connectTimeoutMs, () => this.#giveUp(this.#notUsable())),
      ];
      const end = (): void => {
        this.#heardLoss = () => undefined;
        for (const cancel of cancels) cancel();
      };
      this.#giveUp = (error) => {
        end();
        reject(error);
      };
      Promise.all(this.#lanes.all.map((lane) => lane.whenUsable())).then(
        () => {
          end();
          resolve();
        },
        (error: QuipuError) =>
          this.#giveUp(new QuipuError(error.code, `${this.#names()}: ${error.message}`, { cause: error })),
      );
    });
  }

  /** Gives up if every server that answers refuses this client permanently. Servers that are down would do the same. */
  #giveUpIfFinal(): void {
    const losses = this.#pool.links.map(({ lastLoss }) => lastLoss);
    const final = losses.find((loss) => loss !== undefined && isFinal(loss));
    const isHopeless = losses.every((loss) => loss !== undefined && (isFinal(loss) || isNobodyThere(loss)));
    if (final !== undefined && isHopeless) this.#giveUp(final);
  }

  #nobodyListens(): QuipuError {
    const isUnknown = this.#pool.links.every(({ lastLoss }) => isUnresolved(lastLoss));
    const text = isUnknown
      ? `the host name in ${this.#names()} does not resolve: correct it, or retry once it is in DNS`
      : `no server is listening at ${this.#names()}: start one (quipu start --data DIR), or correct the address`;
    return new QuipuError("CONNECTION_LOST", text, { outcome: "definite", cause: this.#lastLoss });
  }

  #notUsable(): QuipuError {
    const why = this.#lastLoss === undefined ? "" : `: ${this.#lastLoss.message}`;
    const text = `no usable server at ${this.#names()} within ${this.#options.connectTimeoutMs} ms${why}`;
    return new QuipuError("CONNECTION_LOST", text, { outcome: "definite", cause: this.#lastLoss });
  }

  #names(): string {
    return this.#pool.links.map((link) => formatAddress(link.endpoint)).join(", ");
  }
}

/** True for errors that a retry would repeat. */
function isFinal({ code }: QuipuError): boolean {
  return code === "UNAUTHENTICATED" || code === "INVALID_CONFIGURATION";
}
