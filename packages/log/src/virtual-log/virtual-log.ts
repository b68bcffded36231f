/**
 * The virtual log: a chain of loglets that behaves like one log which is never sealed.
 *
 * The chain is stored in a metadata store and changes only by compare-and-set. A switch takes these steps: prepare the
 * new loglet; announce it in the chain; seal the old one, read its final tail and extend the chain (Delos, OSDI 2020,
 * section 4). After the announcement any node can complete the switch, and all arrive at the same chain; so a node that
 * fails midway blocks no other. Appends wait from the seal until this node has adopted the new chain.
 */
import { hasCode, ignoring, invariant, lsn, type Lsn, QuipuError, Serial } from "@quipu/core";
import type {
  Appended,
  Chain,
  ChainSegment,
  LogDelivery,
  Loglet,
  LogletEngine,
  LogletName,
  LogReplication,
  MetadataStore,
  Register,
  Subscription,
  Tail,
  VirtualLog,
} from "../loglet.ts";
import { announced, bootstrappedChain, decodeChain, encodeChain, extended, isNamed, nameOf, without } from "./chain.ts";
import type { ChainMembers } from "./chain-members.ts";
import { ChainReader } from "./chain-reader.ts";
import { ChainReplication } from "./chain-replication.ts";
import type { VirtualLogFailpoint } from "./failpoint.ts";
import { OpenSegment } from "./open-segment.ts";

/** The ports and settings of a virtual log. */
export interface VirtualLogOptions {
  readonly metadata: MetadataStore;
  /** The register that holds the chain. */
  readonly key: string;
  readonly engines: Readonly<Record<string, LogletEngine>>;
  /** Engine of the first segment, if there is no chain yet. */
  readonly initialEngine: string;
  /**
   * For a log that several nodes bootstrap: the first segment, which is the same on all of them and needs no `prepare`.
   * With "waits", other nodes bootstrap the log, and this one waits until they have.
   */
  readonly bootstrap?: LogletName | "waits" | undefined;
  /** Set if the members of a cluster store the log, whatever its engines. */
  readonly members?: ChainMembers;
  /** Called when this node has adopted a new chain. */
  readonly onChain?: (chain: Chain) => void;
  /** Tests only. */
  readonly failpoint?: VirtualLogFailpoint | undefined;
}

/**
 * Maximum number of seals that one call follows. More mean that the chain cannot be completed, and the caller should
 * get the error.
 */
const attemptsMax = 10;

/** Opens the log, or bootstraps it. If the chain was left sealed, it is completed first. */
export async function openVirtualLog(options: VirtualLogOptions): Promise<VirtualLog> {
  const { metadata, key } = options;
  const known = metadata.known?.(key);
  if (known !== undefined) {
    try {
      // Does not wait for other nodes: they may need this node to form a quorum.
      return await startLog(options, decodeChain(key, known.version, known.value));
    } catch (error) {
      // The chain that this node knows may be outdated, and name segments that no longer exist.
      const chain = await load(options);
      if (chain === undefined || chain.version === known.version) throw error;
    }
  }
  return await startLog(options, (await load(options)) ?? (await createChain(options)));
}

async function startLog(options: VirtualLogOptions, chain: Chain): Promise<VirtualLog> {
  const log = new ChainedLog(options);
  await log.start(chain).catch(async (error: unknown) => {
    await log.close();
    throw error;
  });
  return log;
}

interface AppendRequest {
  /** Number of this call of `append`. */
  readonly number: number;
  readonly records: readonly Uint8Array[];
  readonly attempt: number;
}

class ChainedLog implements VirtualLog {
  readonly #options: VirtualLogOptions;
  #chain: Chain = { version: 0, segments: [] };
  #segments: OpenSegment[] = [];
  /** The announced successor, opened ahead of the switch. */
  #next: { readonly name: LogletName; readonly loglet: Loglet | undefined } | undefined;
  readonly #readers: Set<ChainReader> = new Set();
  readonly #replication: ChainReplication;
  /** Runs changes of the chain one at a time. */
  readonly #changes = new Serial();
  /** Appends are paused until this promise resolves. Undefined if they are not paused. */
  #pausing: Promise<void> | undefined;
  /** Appends that wait for the pause to end. */
  #paused: { readonly number: number; readonly go: () => void }[] = [];
  #appends = 0;
  #engineSwitches = 0;
  #watch: Subscription | undefined;
  #closed = false;

  constructor(options: VirtualLogOptions) {
    this.#options = options;
    this.#replication = new ChainReplication({
      members: options.members,
      segments: () => this.#segments,
      nextRead: () => Math.min(...[...this.#readers].map(({ next }) => next)),
      refresh: () => this.#changes.run(() => this.#refresh()),
    });
  }

  async start(chain: Chain): Promise<void> {
    await this.#changes.run(() => this.#adopt(chain));
    const { metadata, key } = this.#options;
    this.#watch = metadata.watch?.(() => {
      if ((metadata.known?.(key)?.version ?? 0) <= this.#chain.version) return;
      // This cannot wait for its turn: the change in progress may be waiting for the very segment.
      this.#noteSuccessor();
      // Callers that need the chain in the meantime retry.
      this.#changes.run(() => this.#follow()).catch(() => undefined);
    });
    // A replicated log may lack a quorum for a long time, or this node may lack a state: opening must not wait for it.
    // The first append or `tail` completes the chain.
    if (this.replication() === undefined) await this.finishSealedChain();
  }

  append(records: readonly Uint8Array[]): Promise<Appended> {
    return this.#append({ number: ++this.#appends, records, attempt: 1 });
  }

  async tail(): Promise<Tail> {
    for (let attempt = 0; attempt < attemptsMax; attempt++) {
      await this.#pausing;
      const last = this.#last();
      try {
        const tail = await last.tail();
        if (!tail.sealed) return tail;
      } catch (error) {
        if (this.#mayBeDropped(last, error)) {
          await this.#unlessDropped(last, error);
          continue;
        }
        // Only a segment without a successor can fail the request.
        if (this.#closed || (last === this.#last() && !last.isSuperseded)) throw error;
        await this.#changes.run(() => this.#follow());
        continue;
      }
      await this.#changes.run(() => this.#finish(last));
    }
    throw new QuipuError("OVERLOADED", `the log was sealed ${attemptsMax} times while its tail was being read`);
  }

  tailNow(): Tail | undefined {
    if (this.#pausing !== undefined) return undefined;
    const tail = this.#last().tailNow();
    return tail?.sealed === true ? undefined : tail;
  }

  read(from: Lsn, onDelivery: (delivery: LogDelivery) => void): Subscription {
    const reader = new ChainReader(
      () => this.#segments,
      from,
      onDelivery,
      (closed) => this.#readers.delete(closed),
    );
    this.#readers.add(reader);
    // `read` must return before the first delivery, and `follow` may deliver a gap at once.
    void Promise.resolve().then(() => reader.follow());
    return reader;
  }

  async trim(upTo: Lsn): Promise<void> {
    const { members } = this.#options;
    const agreed = members === undefined ? upTo : lsn(Math.min(upTo, members.agreed(upTo)));
    for (const segment of [...this.#segments]) {
      const trimmed = segment.trim(segment.replication === undefined ? agreed : upTo);
      await trimmed.catch((error: unknown) => this.#unlessDropped(segment, error));
    }
    // Best effort: the next trim retries.
    await this.dropTrimmed().catch(ignoring());
  }

  /**
   * Rethrows the error of a call unless a newer chain may have dropped the segment: then another node has discarded its
   * loglet, or this one has closed it.
   */
  async #unlessDropped(segment: OpenSegment, error: unknown): Promise<void> {
    if (!(error instanceof QuipuError)) throw error;
    if (!this.#segments.includes(segment) && ["LOG_CORRUPT", "SHUTTING_DOWN"].includes(error.code)) return;
    if (error.code !== "LOG_CORRUPT") throw error;
    const isKnown = await this.#changes.run(() => this.#refresh()).then(() => true, ignoring());
    if (isKnown === true && this.#segments.includes(segment)) throw error;
  }

  /**
   * True if `error` may only mean that another node has switched the log and dropped the segment. All nodes share one in
   * a datastore, so it goes before each has heard of that.
   */
  #mayBeDropped({ replication }: OpenSegment, error: unknown): error is QuipuError {
    const isShared = this.#options.members !== undefined && replication === undefined;
    return isShared && !this.#closed && hasCode(error, "LOG_CORRUPT");
  }

  /** Runs a step on the segments of `chain`. If they are missing because the chain is outdated, the error is temporary. */
  async #unlessOutdated<Result>(chain: Chain, step: Promise<Result>): Promise<Result> {
    try {
      return await step;
    } catch (cause) {
      const isMissing = this.#options.members !== undefined && hasCode(cause, "LOG_CORRUPT");
      if (!isMissing || (await load(this.#options))?.version === chain.version) throw cause;
      throw new QuipuError("OVERLOADED", "another node switched the log in the meantime; retry", { cause });
    }
  }

  replication(): LogReplication | undefined {
    const isShared = this.#options.members !== undefined || this.#last().replication !== undefined;
    return isShared ? this.#replication : undefined;
  }

  chain(): Chain {
    return this.#chain;
  }

  needsRollover(): boolean {
    return this.#last().needsRollover;
  }

  problem(): string | undefined {
    return this.#last().problem;
  }

  isLeaderless(): boolean {
    return this.#last().isLeaderless;
  }

  get engineSwitches(): number {
    return this.#engineSwitches;
  }

  async reconfigure(engine: string, instead?: LogletName, jumpsTo?: Lsn): Promise<Chain> {
    const target = this.#engine(engine);
    await this.#changes.run(() => this.#completeNewest());
    const last = this.#last();
    if (instead !== undefined && !last.is(instead)) return this.#chain;
    // Prepare before the seal, so that appends do not wait for it.
    const next = { engine, parameters: await target.prepare(), ...(jumpsTo !== undefined && { jumpsTo }) };
    await this.#changes.run(async () => {
      await this.#refresh();
      // A loglet prepared before another node's switch is never used after it: engines number their loglets in order.
      if (this.#last() === last && this.#chain.next === undefined) await this.#announce(next);
      else await target.discard(next.parameters);
      await this.#refresh();
      await this.#complete();
    });
    return this.#chain;
  }

  async finishSealedChain(): Promise<void> {
    const { metadata } = this.#options;
    await this.#changes.run(() => (metadata.known === undefined ? this.#refresh() : this.#follow()));
    const last = this.#last();
    if (this.#chain.next === undefined && (!last.isHere || !(await last.tail()).sealed)) return;
    await this.#changes.run(() => this.#finish(last));
  }

  async dropTrimmed(): Promise<void> {
    const { members } = this.#options;
    if (members !== undefined) for (const reader of [...this.#readers]) reader.checkProgress(members.storedElsewhere());
    const [first] = this.#segments;
    if (first?.isTrimmed !== true && first?.isNeededNoMore(members) !== true) return;
    await this.#changes.run(async () => {
      const needed = this.#segments.findIndex((segment) => !segment.isNeededNoMore(members));
      if (needed <= 0) return;
      const chain = without(this.#chain, needed);
      // The store fails if another node changed the chain or the placement first. The next trim retries.
      if (await this.#store(chain)) await this.#adopt(chain);
    });
  }

  async close(): Promise<void> {
    this.#closed = true;
    this.#watch?.close();
    this.#replication.close();
    for (const reader of this.#readers) reader.close();
    // Close the segments first, which ends everything that a change in progress waits for.
    await this.#closeSegments();
    await this.#changes.drained();
    await this.#closeSegments();
  }

  async #closeSegments(): Promise<void> {
    for (const segment of this.#segments) await segment.close();
    await this.#next?.loglet?.close();
  }

  // Appends

  #append(request: AppendRequest): Promise<Appended> {
    if (this.#closed) return Promise.reject(new QuipuError("SHUTTING_DOWN", "the log is closed"));
    if (this.#pausing !== undefined) return this.#appendLater(request);
    const segment = this.#last();
    segment.appendBegun();
    return segment.append(request.records).then(
      (appended) => {
        segment.appendEnded();
        return appended;
      },
      (error: unknown) => {
        const sealed = hasCode(error, "LOG_SEALED");
        // Pause before the segment counts as idle, so that no later append overtakes this one.
        const again = sealed && request.attempt < attemptsMax ? this.#appendToSuccessor(segment, request) : undefined;
        segment.appendEnded();
        if (this.#mayBeDropped(segment, error)) return this.#failAppend(segment, error);
        if (again === undefined) throw error;
        return again;
      },
    );
  }

  /** Rejects with `error` if the segment is damaged, and otherwise with a temporary error of the same outcome. */
  async #failAppend(segment: OpenSegment, error: QuipuError): Promise<never> {
    await this.#unlessDropped(segment, error);
    const code = error.outcome === "definite" ? "OVERLOADED" : "LOG_APPEND_UNKNOWN";
    throw new QuipuError(code, "another node may have switched the log; retry");
  }

  #appendToSuccessor(sealed: OpenSegment, request: AppendRequest): Promise<Appended> {
    if (this.#pausing === undefined && sealed === this.#last()) {
      // If this fails, the retried append does it again.
      this.#withAppendsPaused(() => this.#changes.run(() => this.#finish(sealed))).catch(() => undefined);
    }
    return this.#append({ ...request, attempt: request.attempt + 1 });
  }

  #appendLater(request: AppendRequest): Promise<Appended> {
    return new Promise((resolve, reject) => {
      this.#paused.push({
        number: request.number,
        go: () => {
          this.#append(request).then(resolve, reject);
        },
      });
    });
  }

  /**
   * Holds back new appends while `action` runs, then starts them in order within one turn. Nested calls share the outer
   * pause.
   */
  async #withAppendsPaused(action: () => Promise<void>): Promise<void> {
    if (this.#pausing !== undefined) return action();
    let release = (): void => undefined;
    this.#pausing = new Promise((resolve) => (release = resolve));
    try {
      await action();
    } finally {
      this.#pausing = undefined;
      // Sort by call order: an append that the old segment refused may have been queued after a later one.
      const paused = this.#paused.toSorted((left, right) => left.number - right.number);
      this.#paused = [];
      for (const { go } of paused) go();
      release();
    }
  }

  #last(): OpenSegment {
    const last = this.#segments.at(-1);
    invariant(last !== undefined, "V1: a virtual log has a segment");
    return last;
  }

  // Changes of the chain. The methods below run one at a time.

  /**
   * Moves on from `sealed`, which is sealed or about to be: adopts the chain of the node that sealed it, or completes
   * the switch.
   */
  async #finish(sealed: OpenSegment): Promise<void> {
    if (this.#last() !== sealed) return;
    await this.#refresh();
    const last = this.#last();
    if (last !== sealed) return;
    if (this.#chain.next === undefined) {
      if (!last.isHere || !(await last.tail()).sealed) return;
      const { engine } = last.name;
      await this.#announce({ engine, parameters: await this.#engine(engine).prepare() });
    }
    await this.#complete();
  }

  async #completeNewest(): Promise<void> {
    await this.#refresh();
    await this.#complete();
    if (this.#chain.next !== undefined)
      throw new QuipuError("OVERLOADED", "another node is completing a switch; retry");
  }

  /**
   * Announces `next` in the chain as the successor. If two nodes do so at once, one wins and the other adopts its
   * chain.
   */
  async #announce(next: LogletName): Promise<void> {
    const chain = announced(this.#chain, next);
    // If this throws, the chain may have been stored, so `next` is not discarded.
    if (await this.#store(chain)) {
      await this.#adopt(chain);
      return;
    }
    await this.#refresh();
    // A metadata store that skips its own change while it installs a snapshot reports it as another writer's. So check
    // the chain itself.
    if (!isNamed(this.#chain, next)) await this.#engine(next.engine).discard(next.parameters);
  }

  /** If a successor is announced, seals the last segment and extends the chain. */
  async #complete(): Promise<void> {
    const { next } = this.#chain;
    const last = this.#last();
    // Only nodes with a replica of the segment can complete it.
    if (next === undefined || !last.isHere) return;
    await this.#withAppendsPaused(async () => {
      const end = await this.#unlessOutdated(this.#chain, last.seal()).catch((error: unknown) => {
        if (this.#closed || !last.isSuperseded || !(error instanceof QuipuError)) throw error;
      });
      if (end === undefined) return this.#follow();
      const chain = extended(this.#chain, end);
      if (await this.#store(chain)) await this.#adopt(chain);
      else await this.#refresh();
    });
  }

  async #store(chain: Chain): Promise<boolean> {
    const { metadata, key, failpoint } = this.#options;
    const seen = failpoint === "chain-not-conditional" ? (await metadata.get(key))?.version : undefined;
    return metadata.compareAndSet(key, seen ?? chain.version - 1, encodeChain(chain));
  }

  /** Adopts the newest stored chain. */
  async #refresh(): Promise<void> {
    const stored = await load(this.#options);
    invariant(stored !== undefined, `V4: the chain ${this.#options.key} is missing`);
    if (stored.version > this.#chain.version) await this.#adopt(stored);
  }

  /** Adopts the newest chain that this node knows without asking others. */
  async #follow(): Promise<void> {
    const chain = this.#newerKnown();
    if (chain !== undefined) await this.#adopt(chain);
  }

  #newerKnown(): Chain | undefined {
    const { metadata, key } = this.#options;
    const known = metadata.known?.(key);
    return known === undefined || known.version <= this.#chain.version || this.#closed
      ? undefined
      : decodeStored(key, known);
  }

  /** Tells the last segment if this node knows of a successor, even if it has not adopted that chain yet. */
  #noteSuccessor(chain = this.#newerKnown()): void {
    const last = this.#segments.at(-1);
    const newest = chain?.segments.at(-1);
    if (last !== undefined && newest !== undefined && !last.is(newest)) last.supersede();
  }

  /** Opens the new segments of `chain`, then switches to it within one turn. */
  async #adopt(chain: Chain): Promise<void> {
    const before = this.#segments;
    this.#noteSuccessor(chain);
    const segments = await this.#unlessOutdated(chain, this.#openAll(chain));
    const switchOver = (): void => {
      chain.segments.forEach(({ end }, i) => {
        const segment = segments[i];
        if (segment !== undefined) segment.end = end;
      });
      this.#chain = chain;
      this.#segments = segments;
      if (segments.some((segment) => segment.name === this.#next?.name)) this.#next = undefined;
      for (const segment of segments) if (!before.includes(segment)) this.#replication.watch(segment);
      for (const reader of this.#readers) reader.follow();
      // A newer chain may have come while this one was being adopted.
      this.#noteSuccessor();
    };
    // If the last segment stays, appends continue without a pause.
    const last = before.at(-1);
    if (last !== undefined && last.name.engine !== segments.at(-1)?.name.engine) this.#engineSwitches += 1;
    if (last === undefined || last === segments.at(-1)) switchOver();
    else {
      await this.#withAppendsPaused(async () => {
        // Appends that the old last segment refuses must be queued before the new one gets any.
        await last.idle();
        switchOver();
      });
    }
    this.#options.onChain?.(chain);
    await this.#openNext();
    for (const segment of before) {
      if (segments.includes(segment)) continue;
      await segment.close();
      // If this fails, the loglet is in no chain any more, and the engine cleans it up later.
      await this.#engine(segment.name.engine)
        .discard(segment.name.parameters)
        .catch(() => undefined);
    }
  }

  /**
   * Opens the announced successor before the switch, so that this node takes part in it. On an error it is opened again
   * when the chain contains it.
   */
  async #openNext(): Promise<void> {
    const name = this.#chain.next;
    if (this.#next !== undefined && (name === undefined || nameOf(name) !== nameOf(this.#next.name))) {
      await this.#next.loglet?.close();
      this.#next = undefined;
    }
    if (name === undefined || this.#next !== undefined) return;
    try {
      this.#next = { name, loglet: await this.#engine(name.engine).open(name.parameters) };
    } catch (error) {
      if (!(error instanceof QuipuError)) throw error;
    }
  }

  async #openAll(chain: Chain): Promise<OpenSegment[]> {
    const segments: OpenSegment[] = [];
    try {
      for (const segment of chain.segments) segments.push(await this.#open(segment));
      return segments;
    } catch (error) {
      for (const segment of segments) if (!this.#segments.includes(segment)) await segment.close();
      throw error;
    }
  }

  async #open(segment: ChainSegment): Promise<OpenSegment> {
    // Match by name, not by base: an empty segment and its successor have the same base.
    const open = this.#segments.find((each) => each.is(segment));
    if (open !== undefined) return open;
    if (this.#next !== undefined && nameOf(this.#next.name) === nameOf(segment)) {
      return new OpenSegment(segment, this.#next.name, this.#next.loglet);
    }
    const { engine, parameters } = segment;
    return new OpenSegment(segment, { engine, parameters }, await this.#engine(engine).open(parameters));
  }

  #engine(name: string): LogletEngine {
    const engine = this.#options.engines[name];
    if (engine === undefined) throw new QuipuError("INVALID_CONFIGURATION", `there is no log engine "${name}"`);
    return engine;
  }
}

/** Loads the newest chain. Returns undefined if the log has not been bootstrapped yet. */
async function load({ metadata, key }: VirtualLogOptions): Promise<Chain | undefined> {
  const stored = await metadata.get(key);
  return stored === undefined ? undefined : decodeChain(key, stored.version, stored.value);
}

/** Creates the first chain of a log. If several nodes do, the first one wins. */
export async function createChain(options: VirtualLogOptions): Promise<Chain> {
  const { metadata, key, engines, initialEngine, bootstrap } = options;
  if (bootstrap === "waits") return decodeStored(key, await appears(metadata, key));
  const engine = engines[initialEngine];
  if (engine === undefined) throw new QuipuError("INVALID_CONFIGURATION", `there is no log engine "${initialEngine}"`);
  const first = bootstrap ?? { engine: initialEngine, parameters: await engine.prepare() };
  const chain = bootstrappedChain(lsn(1), first);
  if (await metadata.compareAndSet(key, 0, encodeChain(chain))) return chain;
  const stored = await load(options);
  invariant(stored !== undefined, `V4: the chain ${key} is missing`);
  // A metadata store may report its own change as another writer's. So check the chain itself.
  if (bootstrap === undefined && !isNamed(stored, first)) await engine.discard(first.parameters);
  return stored;
}

/** Resolves when other nodes have bootstrapped the log and this node knows its chain. */
function appears(metadata: MetadataStore, key: string): Promise<Register> {
  return new Promise((resolve) => {
    const check = (): void => {
      const known = metadata.known?.(key);
      if (known === undefined) return;
      subscription?.close();
      resolve(known);
    };
    const subscription = metadata.watch?.(check);
    check();
  });
}

function decodeStored(key: string, { version, value }: Register): Chain {
  return decodeChain(key, version, value);
}
