/** Serves backups from a node: the state of a replica as its store has it, and the log above it. */
import { type ClusterNode, type NodeShards, toStoredMap } from "@quipu/cluster";
import { type Clock, lsn, type Lsn, QuipuError, waitUntil, withTimeout } from "@quipu/core";
import type { VirtualLog } from "@quipu/log";
import { type Replica, replicaStopped } from "@quipu/shard";
import { checkpointOf, damagedFilesOf, filesOf, type StateFile, type StateStore } from "@quipu/store";
import { LogArchiver, type LogArchiverOptions } from "../archive/archiver.ts";
import { prepareEndHash, readSome } from "../archive/log-reader.ts";
import { ancestorsOf, ChunkBuilder, type FollowedCluster, type OpenedState } from "../format/backup.ts";

/** The interval at which a replica's progress is polled. */
const checkIntervalMs = 10;
/** The same while the end of its log is being asked for. */
const tailCheckMs = 250;
/** The timeout for a log that makes no progress. It is longer than an election. */
const timeoutMs = 10_000;
/** The interval of the ticks in a shard whose time is far behind. They only ask the other nodes for their time. */
const laggingTickMs = 5_000;
/** The maximum size of the records that are buffered for a reader that is slower than the log. */
const aheadBytesMax = 4 * 1024 * 1024;
/** How long a log is kept for a backup that has taken the whole state, and may have died since. */
const logAwaitedMs = 30_000;

export interface NodeBackupOptions {
  readonly cluster: string;
  readonly shards: NodeShards;
  readonly logOf: (shard: number) => VirtualLog;
  /** True if this node leads the log of the shard, and so archives it. */
  readonly leads: (shard: number) => boolean;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
}

export class NodeBackupSource implements FollowedCluster {
  readonly #options: NodeBackupOptions;

  constructor(options: NodeBackupOptions) {
    this.#options = options;
  }

  /** Returns undefined until the node has opened its shards. */
  static of(node: ClusterNode, cluster: string, clock: NodeBackupOptions["clock"]): NodeBackupSource | undefined {
    const shards = node.openShards;
    const logOf = (shard: number): VirtualLog => node.logOf(shard).log;
    return shards && new NodeBackupSource({ cluster, shards, logOf, leads: (shard) => node.leads(shard), clock });
  }

  get clusterId(): string {
    return this.#options.cluster;
  }

  /** The numbers of all shards of the cluster, also of those on other nodes. */
  get shards(): readonly number[] {
    return this.#options.shards.map.shards;
  }

  /** Starts an archiver, which runs until it is closed. */
  archive(options: Omit<LogArchiverOptions, keyof NodeBackupOptions | "catchUp">): LogArchiver {
    const catchUp = (shard: number): Promise<void> => this.#appliedTail(shard, () => this.#anyReplica(shard));
    return new LogArchiver({ ...this.#options, ...options, catchUp });
  }

  /** Has no effect while the shard has no replica here. */
  writeEmptyRecord(shard: number): void {
    this.#options.shards.find(shard)?.parts.replica?.moveTime();
  }

  /** True if this node has a replica of the shard. */
  has(shard: number): boolean {
    return this.#options.shards.hasReplica(shard);
  }

  cluster(): ReturnType<FollowedCluster["cluster"]> {
    const { cluster, shards } = this.#options;
    if (shards.aside !== undefined) return Promise.reject(shards.aside);
    return Promise.resolve({ cluster, ancestors: ancestorsOf(shards.of(0).machine), map: toStoredMap(shards.map) });
  }

  async openState(shard: number, known: readonly string[]): Promise<OpenedState> {
    const { shards, clock } = this.#options;
    this.#requireWell();
    await this.#appliedTail(shard);
    const replica = this.#replica(shard);
    const { checkpointer } = shards.of(shard).parts;
    if (checkpointer === undefined) throw notServing(shard);
    const release = shards.keepLog(shard, checkpointer.statistics.checkpointedUpTo, "backup");
    try {
      const pinned = await checkpointer.pinState();
      const sent = filesOf(pinned.manifest).filter(({ name }) => !known.includes(name));
      if (damagedFilesOf(replica.machine).some(({ file }) => sent.some(({ name }) => name === file.name))) {
        pinned.release();
        // With this code, the caller tries another node.
        throw new QuipuError("OVERLOADED", shards.find(shard)?.damage ?? notServing(shard).message);
      }
      const state = checkpointOf(pinned.manifest);
      // A small state fits into the buffers of a socket, so it is gone before the backup asks for the log.
      const patience = countdown(clock, logAwaitedMs);
      const releaseLog = shards.keepLog(shard, state.position, "backup", patience.isOver);
      release();
      const chunks = chunksOf(pinned.store, sent, () => {
        pinned.release();
        patience.start();
      });
      const { logTimeMs, epoch, databases, rules } = replica.machine;
      const keys = databases.reduce((sum, database) => sum + database.keys, 0);
      const hasOnlyUp = rules.list.rules.some(({ onlyUp }) => onlyUp === true);
      return { ...state, keys, hasOnlyUp, logTimeMs, epoch, sent, chunks, releaseLog };
    } catch (error) {
      release();
      // This is the node's own trouble. With another code, a standby would give up, or a backup blame its own store.
      if (!(error instanceof QuipuError) || error.code === "OVERLOADED") throw error;
      throw new QuipuError("OVERLOADED", `the node cannot write a checkpoint of shard ${shard}: ${error.message}`);
    }
  }

  async *readLog(shard: number, after: number, pastMs: number): AsyncIterableIterator<Uint8Array> {
    await this.#passTime(shard, pastMs);
    await this.#appliedTail(shard);
    await prepareEndHash(this.#options.shards.find(shard));
    yield* this.#records(shard, after, (trimmedUpTo, damage) => {
      const fate = damage === undefined ? "trimmed" : `damaged (${damage})`;
      const text = `the log was ${fate} up to position ${trimmedUpTo} before the backup had read it; start it again`;
      return new QuipuError("OVERLOADED", text);
    });
  }

  async *readApplied(shard: number, after: number): AsyncIterableIterator<Uint8Array> {
    this.#replica(shard);
    this.#options.shards.expectAgain(shard, after);
    yield* this.#records(shard, after, (trimmedUpTo) => {
      return new QuipuError("NOT_FOUND", `the log of shard ${shard} starts after position ${trimmedUpTo}`);
    });
  }

  /** Yields the records above position `after` that the replica has applied, the last one with the hash of its state. */
  async *#records(
    shard: number,
    after: number,
    trimmed: (upTo: Lsn, damage?: string) => QuipuError,
  ): AsyncIterableIterator<Uint8Array> {
    const replica = this.#replica(shard);
    const chunk = new ChunkBuilder();
    const end = replica.machine.appliedLsn;
    const endHash = end > after ? replica.endHash() : undefined;
    for (let next = after + 1; next <= end;) {
      const { logOf, clock } = this.#options;
      const read = await readSome(logOf(shard), next, end, aheadBytesMax, { clock, msMax: timeoutMs });
      if (read === undefined) throw stalled(shard);
      const { deliveries, trimmedUpTo, damage } = read;
      if (trimmedUpTo !== undefined) throw trimmed(trimmedUpTo, damage);
      for (const { first, records } of deliveries) {
        for (const [index, record] of records.entries()) {
          if (first + index > end) break;
          chunk.record(lsn(first + index), this.#options.shards.markVoided(shard, first + index, record), endHash);
          if (chunk.isFull) yield chunk.take();
        }
        next = first + records.length;
      }
    }
    if (!chunk.isEmpty) yield chunk.take();
  }

  #requirePresent(shard: number): void {
    if (this.#options.shards.map.hasEnded(shard))
      throw new QuipuError("NOT_FOUND", `shard ${shard} was merged into another shard`);
  }

  /** The replica of a node that stands aside may be stuck, so its readers have to turn to another one. */
  #requireWell(): void {
    const { aside } = this.#options.shards;
    if (aside !== undefined) throw aside;
  }

  #replica(shard: number): Replica {
    this.#requireWell();
    return this.#anyReplica(shard);
  }

  #anyReplica(shard: number): Replica {
    this.#requirePresent(shard);
    const { shards } = this.#options;
    const found = shards.hasReplica(shard) ? shards.find(shard) : undefined;
    const replica = found?.parts.replica;
    if (replica !== undefined) return replica;
    // Backups and standby clusters react to OVERLOADED by waiting or by trying another node.
    throw found?.failure === undefined
      ? notServing(shard)
      : new QuipuError("OVERLOADED", replicaStopped(found.failure).message);
  }

  /** Waits until this node has applied everything that was acknowledged before the call. */
  async #appliedTail(shard: number, replica = (): Replica => this.#replica(shard)): Promise<void> {
    this.#requirePresent(shard);
    const { logOf, clock } = this.#options;
    const asked = logOf(shard)
      .tail()
      .catch((error: unknown) => Promise.reject(unreadable(shard, error)));
    // A hung disk can hold up the answer too.
    while ((await withTimeout(clock, tailCheckMs, asked)) === undefined) replica();
    const { tail } = await asked;
    const hasAll = (): boolean => replica().nextPosition >= tail;
    if (!(await waitUntil(clock, { timeoutMs, pollMs: checkIntervalMs }, hasAll))) throw stalled(shard);
  }

  /** Writes ticks until the shard's log time is after `pastMs`. Rejects with OVERLOADED if that takes too long. */
  async #passTime(shard: number, pastMs: number): Promise<void> {
    const { clock } = this.#options;
    let tickedMs = -Infinity;
    let behindMs = 0;
    const hasPassed = await waitUntil(clock, { timeoutMs, pollMs: checkIntervalMs }, () => {
      const replica = this.#replica(shard);
      if (replica.machine.logTimeMs > pastMs) return true;
      behindMs = pastMs - replica.stampNowMs();
      if (behindMs > laggingTickMs && clock.monotonicMs() - tickedMs < laggingTickMs) return false;
      tickedMs = clock.monotonicMs();
      replica.moveTime();
      return false;
    });
    if (hasPassed) return;
    if (behindMs <= 0) throw stalled(shard);
    const what = `the log time of shard ${shard} is ${Math.ceil(behindMs / 1_000)} s behind that of another shard`;
    throw new QuipuError(
      "OVERLOADED",
      `${what}, after a restart or a clock error. It will catch up automatically; retry`,
    );
  }
}

/** Needs no timer, which would keep a process alive after its node has closed. */
function countdown(clock: Pick<Clock, "monotonicMs">, ms: number): { start: () => void; isOver: () => boolean } {
  let endMs = Infinity;
  return { start: () => void (endMs = clock.monotonicMs() + ms), isOver: () => clock.monotonicMs() > endMs };
}

/** Whatever ails the log is this node's trouble. With most other codes, a reader would give up, or blame its own store. */
function unreadable(shard: number, cause: unknown): Error {
  if (!(cause instanceof QuipuError)) return cause as Error;
  const code = cause.code === "NOQUORUM" ? cause.code : "OVERLOADED";
  return new QuipuError(code, `shard ${shard}: ${cause.message}`, { cause });
}

function stalled(shard: number): QuipuError {
  return new QuipuError("OVERLOADED", `the log of shard ${shard} is making no progress; retry`);
}

/**
 * Reads files, and calls `done` when they are read to the end or closed. A plain generator would not notice that it is
 * closed before its first read.
 */
function chunksOf(store: StateStore, files: readonly StateFile[], done: () => void): AsyncIterableIterator<Uint8Array> {
  async function* read(): AsyncGenerator<Uint8Array, void> {
    try {
      for (const file of files) yield* store.chunksOf(file);
    } finally {
      done();
    }
  }
  const inner = read();
  const chunks: AsyncIterableIterator<Uint8Array> = {
    next: () => inner.next(),
    return: () => inner.return().finally(done),
    [Symbol.asyncIterator]: () => chunks,
  };
  return chunks;
}

function notServing(shard: number): QuipuError {
  return new QuipuError("OVERLOADED", `this node is not serving shard ${shard} yet; quipu status says why`);
}
