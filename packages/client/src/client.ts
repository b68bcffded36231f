/** The client, as used by applications. Connects the pool and the lanes. */
import process from "node:process";
import { checkOptions, formatAddress, invalidConfiguration, nodeVersionProblem, QuipuError } from "@quipu/core";
import { prefixPattern, type ReplyValue } from "@quipu/protocol";
import { checkKey, checkText, refuseOptions } from "./arguments.ts";
import type { Resolve } from "./batch.ts";
import { Bulk } from "./bulk.ts";
import {
  type ChangeOptions,
  changeOptions,
  type CommandWords,
  digitsOf,
  optionWords,
  runCommand,
  sendAlone,
  underKey,
  withFence,
} from "./commands.ts";
import { Counter } from "./counter.ts";
import { Customer } from "./customer.ts";
import { type CallOptions, callOptions, checkLimit, isOwnLimit, type Limit } from "./deadline.ts";
import { type Address, parseAddress } from "./endpoints.ts";
import { Hash } from "./hash.ts";
import {
  type Amounts,
  Hold,
  type HoldOptions,
  allHoldOptions,
  checkCompleteById,
  openHold,
  patientTerms,
} from "./hold.ts";
import { Lanes } from "./lanes.ts";
import { lead, type LeadOptions, type Lock, type LockOptions, type LockPorts, takeLock } from "./lock.ts";
import { type Operation, type Reply, transaction, type TransactionWords } from "./operations.ts";
import { type ClientOptions, type ResolvedOptions, resolveOptions } from "./options.ts";
import { respPassPorts } from "./pass-commands.ts";
import { PassKeeper } from "./passes/keeper.ts";
import { Plans, type PlansOptions } from "./plans.ts";
import { Pool } from "./pool.ts";
import { makePresence, type Presence, type PresenceOptions } from "./presence.ts";
import { availableMany, foundInfoOf, type FoundKeys, listHolds, listLocks, readMany, scan } from "./reads.ts";
import { type CounterInfo, type HoldInfo, type KeyWindows, type ListedLock, withJson } from "./results.ts";
import {
  deleteRule,
  type KeyRule,
  type ListedRule,
  listRules,
  readKeyRule,
  type RuleOptions,
  type RuleProperties,
  setRule,
} from "./rules.ts";
import { lockWaitsMax, searchesMax, SlowRequests, watchesMax } from "./slow-requests.ts";
import {
  checkSteps,
  type Step,
  type StepResults,
  TransactionBuilder,
  type TransactionOptions,
  transactionResults,
} from "./transaction.ts";
import type { Unbooked } from "./unfinished.ts";
import { watch, type WatchEvent, type WatchOptions } from "./watch.ts";
import { type FoundWindows, rangeOptions, rangeWords, scanWindows, type WindowRange } from "./windows.ts";
import { isNobodyThere, isUnresolved } from "./reply-errors.ts";

/** `timeoutMs` applies to each request of the iteration. */
export interface ListOptions extends CallOptions {
  /** The prefix of the keys to list. Default: all counters. */
  readonly prefix?: string;
}

export interface WindowListOptions extends ListOptions, WindowRange {}

export interface HoldListOptions extends CallOptions {
  /** Lists only holds on this counter, with only their amount of it. Required if the user may not read all keys. */
  readonly key?: string;
  readonly owner?: string;
  /** Lists only holds that have been open for this many milliseconds. */
  readonly olderThanMs?: number;
  /** The maximum number of holds to list. Default 100, at most 10,000. */
  readonly limit?: number;
}

export interface LockListOptions extends CallOptions {
  /** The prefix of the names. Required if the user may not read all keys. */
  readonly prefix?: string;
  readonly owner?: string;
  /** The maximum number of entries to list. Default 100. */
  readonly limit?: number;
}

/**
 * The number of keys that one request of `list` scans: the minimum at first, and up to the maximum if few keys have the
 * prefix.
 */
const searchedKeysMin = 100;
const searchedKeysMax = 10_000;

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
export class Client {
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
  /** Makes connect() fail at once. Called if further attempts cannot help. */
  #giveUp: (error: QuipuError) => void = () => undefined;
  #lastLoss: QuipuError | undefined = undefined;
  /** Called when a connection is lost, so that connect() can check whether to give up. */
  #heardLoss: () => void = () => undefined;

  /** Use {@link connect}. */
  constructor(address: Address, options: ResolvedOptions) {
    this.#options = options;
    this.#pool = new Pool(address, options, {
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
    this.#slow = new SlowRequests(options.ports.clock, this.#pool, searchesMax);
    this.#lockWaits = new SlowRequests(options.ports.clock, this.#pool, lockWaitsMax);
    this.#watches = new SlowRequests(options.ports.clock, this.#pool, watchesMax);
    this.#lanes = new Lanes(options, this.#pool);
    this.bulk = new Bulk(this.#lanes);
    this.#passes = new PassKeeper(respPassPorts(this.#lanes));
    this.#pool.start();
  }

  /**
   * Returns the plans whose counters begin with `prefix`. Sends no request.
   * @throws QuipuError INVALID_ARGUMENT (not 1 to 48 bytes, or it has a brace)
   */
  plans(prefix: string = "api:", options: PlansOptions = {}): Plans {
    return new Plans(prefix, options, this.#lanes, this.#passes, (key) => this.counter(key));
  }

  /** @internal Sends the usage that passes have not reported yet. A test's clock calls it before it moves. */
  reportPasses(): void {
    this.#passes.tick(true);
  }

  /**
   * Returns the counter with this key. Sends no request, and the counter need not exist.
   * @throws QuipuError KEY_TOO_LARGE, INVALID_ARGUMENT (the key has a lone surrogate, which UTF-8 cannot represent)
   */
  counter(key: string, options?: never): Counter {
    refuseOptions(options);
    return new Counter(key, this.#lanes, this.#slow);
  }

  /**
   * Returns the hash with this key: a group of counters, such as those of one page or customer. Sends no request. To
   * delete the hash or set its expiry, use `counter(key)`.
   * @throws as {@link Client.counter}
   */
  hash(key: string, options?: never): Hash {
    refuseOptions(options);
    return new Hash(key, this.#lanes);
  }

  /**
   * Returns the customer with this name: a hash tag such as `{acme}`, or a prefix and a hash tag such as `use:{acme}`.
   * Sends no request.
   * @throws as {@link Client.counter}
   */
  customer(name: string, options?: never): Customer {
    refuseOptions(options);
    return new Customer(name, this.#lanes);
  }

  /**
   * Runs the steps that `build` returns atomically and exactly once. Steps run in order, and their results have the
   * same order.
   * @throws QuipuError PRECONDITION_FAILED (a requirement is not met), OUT_OF_BOUNDS, OVERFLOW, NOT_AN_INTEGER,
   * ABORTED (other transactions reserved the counters for too long): nothing changed
   */
  async transaction<const Steps extends readonly Step<unknown>[]>(
    build: (transaction: TransactionBuilder) => Steps,
    options: TransactionOptions = {},
  ): Promise<StepResults<Steps>> {
    checkOptions(options, { ...changeOptions, commitProtocol: true });
    const builder = new TransactionBuilder();
    const steps = build(builder);
    checkSteps(steps);
    const words = builder.take();
    const replies = words === undefined ? [] : await this.#commit(words, builder.settlements, options);
    const results = transactionResults(words?.asked ?? [], replies);
    return withJson(steps.map(({ index }) => results[index])) as StepResults<Steps>;
  }

  /**
   * Runs any command of the Redis protocol whose first argument is the key, exactly once like every call: `run(["SET",
   * "name", "Anna", "EX", 60])`. Words may be text, numbers or bytes. Resolves to the reply as the server sends it: a
   * string value as its bytes. A command with several keys needs the same hash tag in all, or an `idempotencyKey`.
   * A script (`EVAL`) always needs an `idempotencyKey`.
   */
  async run(words: CommandWords, options: ChangeOptions = {}): Promise<Reply> {
    checkOptions(options, changeOptions);
    return await runCommand(this.#lanes, words, options);
  }

  #commit(
    encoded: TransactionWords,
    settlements: readonly Unbooked[],
    options: TransactionOptions,
  ): Promise<readonly ReplyValue[]> {
    if (settlements.length === 0) return this.#send(encoded, options);
    const settle = async (): Promise<readonly ReplyValue[]> => {
      const unchecked = settlements.filter(({ amounts }) => amounts !== null);
      if (unchecked.length > 0) await Promise.all(unchecked.map((each) => checkCompleteById(this.#lanes, each)));
      return await this.#send(encoded, patientTerms(options));
    };
    return this.#lanes.unfinished.finish(settle, options, settlements);
  }

  #send(encoded: TransactionWords, options: TransactionOptions & Limit): Promise<readonly ReplyValue[]> {
    return new Promise((resolve, reject) => {
      const { keys, words, body } = encoded;
      const { commitProtocol, idempotencyKey, fence } = options;
      const take = resolve as Resolve;
      const hasOptions = commitProtocol !== undefined || idempotencyKey !== undefined || fence !== undefined;
      if (!hasOptions && !isOwnLimit(options) && this.#lanes.share(encoded, take, reject)) return;
      const once = idempotencyKey === undefined ? undefined : underKey(idempotencyKey);
      const head = [
        ...(once === undefined ? [transaction.name] : [...once.head, "Q.TRANSACTION"]),
        ...(commitProtocol === undefined ? [] : ["PROTOCOL", commitProtocol]),
        ...(fence === undefined ? [] : ["IF", fence.name, "LOCKED", digitsOf(fence.token)]),
      ];
      for (const word of head) checkText(word, "a transaction option");
      const count = head.length + words;
      const all = withFence(keys, fence);
      const out = this.#lanes.begin(transaction, all, count, take, reject, body.length, once?.sending, options);
      for (const word of head) out?.bulkText(word);
      out?.raw(body);
    });
  }

  /**
   * Reserves amounts of counters for a limited time, all or nothing: `{ "stock:7": -2n }` holds two of the stock.
   * Settle the hold to add the amounts to the counters. Otherwise it is released at the end of an `await using` scope.
   * @throws QuipuError OUT_OF_BOUNDS (not enough is available), HOLD_ENDED or IDEMPOTENCY_MISMATCH (the id was used
   * before)
   */
  async hold(amounts: Amounts, options: HoldOptions): Promise<Hold> {
    checkOptions(options, allHoldOptions);
    return await openHold(this.#lanes, amounts, options);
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

  /** Lists open holds, oldest first. The server scans every hold, so use {@link Hold.info} to look one up by id. */
  async holds(options: HoldListOptions = {}): Promise<readonly HoldInfo[]> {
    checkOptions(options, { key: true, owner: true, olderThanMs: true, limit: true, ...callOptions });
    const { key, owner, olderThanMs, limit } = options;
    const filter = [...optionWords("KEY", key), ...optionWords("OWNER", owner), ...optionWords("OLDER", olderThanMs)];
    return await sendAlone(
      this.#lanes,
      listHolds,
      key ?? [],
      ["Q.HOLDS", ...filter, ...optionWords("COUNT", limit)],
      options,
    );
  }

  /** Lists lock holders and waiters. */
  async locks(options: LockListOptions = {}): Promise<readonly ListedLock[]> {
    checkOptions(options, { prefix: true, owner: true, limit: true, ...callOptions });
    const { prefix = "", owner, limit } = options;
    checkText(prefix, "a prefix");
    const filter = ["MATCH", prefixPattern(prefix), ...optionWords("OWNER", owner), ...optionWords("COUNT", limit)];
    return await sendAlone(this.#lanes, listLocks, [], ["Q.LOCKS", ...filter], options);
  }

  /** Returns a handle for a hold created by another call or process. Sends no request. */
  holdById(id: string, options?: never): Hold {
    refuseOptions(options);
    checkText(id, "a hold id");
    return new Hold(id, new Map(), this.#lanes);
  }

  /**
   * Sets the rule for all counters whose key begins with `prefix`, including those that do not exist yet. Properties
   * that you omit stay as they are. `rule` may also be text, as {@link rules} returns it. Only admins may call this.
   * @throws QuipuError BOUND_EXCLUDES_VALUE: counters break the rule; the message names some
   */
  async setRule(prefix: string, rule: RuleProperties | string, options: RuleOptions = {}): Promise<void> {
    checkOptions(options, { force: true, ...callOptions });
    await setRule(this.#lanes, prefix, rule, options);
  }

  /** Deletes the rule of a prefix. Resolves to false if there was none. */
  async deleteRule(prefix: string, options: RuleOptions = {}): Promise<boolean> {
    checkOptions(options, { force: true, ...callOptions });
    return await deleteRule(this.#lanes, prefix, options);
  }

  /** Lists the rules whose prefix begins with `prefix`. */
  async rules(prefix: string = "", options: CallOptions = {}): Promise<readonly ListedRule[]> {
    checkOptions(options, callOptions);
    return await listRules(this.#lanes, prefix, options);
  }

  /** Reads up to 16,384 counters at one point in time. Missing counters are 0n. */
  getMany(keys: readonly string[], options: CallOptions = {}): Promise<readonly bigint[]> {
    return this.#readAll(readMany, keys, options);
  }

  /** Reads the available amounts of several counters at one point in time. See {@link Counter.available}. */
  available(keys: readonly string[], options: CallOptions = {}): Promise<readonly (bigint | null)[]> {
    return this.#readAll(availableMany, keys, options);
  }

  async #readAll<Item>(read: Operation, keys: readonly string[], options: CallOptions): Promise<readonly Item[]> {
    checkOptions(options, callOptions);
    if (typeof keys === "string") throw new QuipuError("INVALID_ARGUMENT", "pass the keys as an array");
    if (keys.length === 0) return [];
    for (const key of keys) checkKey(key);
    return await sendAlone(this.#lanes, read, keys, [read.name, ...keys], options);
  }

  /**
   * Lists counters, in no particular order. A counter that exists throughout the iteration appears exactly once; others
   * may be missing. Users who cannot read all keys must pass one of their own prefixes.
   */
  list(options: ListOptions = {}): AsyncGenerator<CounterInfo, void, undefined> {
    return this.#scan<CounterInfo>(["SCAN"], options, (key) =>
      sendAlone(this.#lanes, foundInfoOf(key), key, ["Q.INFO", key], options),
    );
  }

  /** Lists the rules for single keys ({@link Counter.setRule}), in the same way as {@link list}. */
  keyRules(options: ListOptions = {}): AsyncGenerator<KeyRule, void, undefined> {
    return this.#scan(["Q.RULE", "SCAN"], options, (key) => readKeyRule(this.#lanes, key, options));
  }

  /**
   * Lists the windows of all counters with a prefix ({@link Counter.windows}), in the same way as {@link list}. Each
   * counter that has a window in the range appears once, even if that window closes during the iteration.
   */
  async *windows(options: WindowListOptions = {}): AsyncGenerator<KeyWindows, void, undefined> {
    checkOptions(options, { prefix: true, ...rangeOptions, ...callOptions });
    const filter = [...matchWords(options), ...rangeWords(options)];
    let cursor = "0";
    do {
      const page: FoundWindows = await sendAlone(
        this.#lanes,
        scanWindows,
        [],
        ["Q.WINDOWSCAN", cursor, ...filter],
        options,
      );
      yield* page.keys;
      cursor = page.cursor;
    } while (cursor !== "0");
  }

  async *#scan<Item>(
    command: readonly string[],
    options: ListOptions,
    read: (key: string) => Promise<Item | null>,
  ): AsyncGenerator<Item, void, undefined> {
    checkOptions(options, { prefix: true, ...callOptions });
    const match = matchWords(options);
    let cursor = "0";
    let count = searchedKeysMin;
    do {
      const words = [...command, cursor, ...match, "COUNT", String(count)];
      const found = await sendAlone<FoundKeys>(this.#lanes, scan, [], words, options);
      const infos = found.keys.map(read);
      for (const info of await Promise.all(infos)) if (info !== null) yield info;
      // If few keys have the prefix, scan more at a time.
      count = infos.length < searchedKeysMin ? Math.min(searchedKeysMax, count * 2) : searchedKeysMin;
      cursor = found.cursor;
    } while (cursor !== "0");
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

function matchWords({ prefix = "" }: ListOptions): readonly string[] {
  checkText(prefix, "a prefix");
  return prefix === "" ? [] : ["MATCH", prefixPattern(prefix)];
}

/** True for errors that a retry would repeat. */
function isFinal({ code }: QuipuError): boolean {
  return code === "UNAUTHENTICATED" || code === "INVALID_CONFIGURATION";
}
