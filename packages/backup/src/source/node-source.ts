/** Serves backups from a node: the state of a replica as its store has it, and the log above it. */
import { type NodeShards, toStoredMap } from "@quipu/cluster";
import { type Clock, lsn, type Lsn, QuipuError, sleep, waitUntil } from "@quipu/core";
import type { VirtualLog } from "@quipu/log";
import { notYet, type Replica, replicaStopped } from "@quipu/shard";
import { LogArchiver, type LogArchiverOptions } from "../archive/archiver.ts";
import { readSome } from "../archive/log-reader.ts";
import { ancestorsOf, ChunkBuilder, type FollowedCluster, type OpenedState } from "../format/backup.ts";

/** The interval at which a replica's progress is polled. */
const checkIntervalMs = 10;
/** The timeout for a log that makes no progress. It is longer than an election. */
const timeoutMs = 10_000;
/** The interval of the ticks in a shard whose time is far behind. They only ask the other nodes for their time. */
const laggingTickMs = 5_000;
/** The maximum size of the records that are buffered for a reader that is slower than the log. */
const aheadBytesMax = 4 * 1024 * 1024;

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

  get clusterId(): string {
    return this.#options.cluster;
  }

  /** The numbers of all shards of the cluster, also of those on other nodes. */
  get shards(): readonly number[] {
    return this.#options.shards.map.shards;
  }

  /** Starts an archiver, which runs until it is closed. */
  archive(options: Omit<LogArchiverOptions, keyof NodeBackupOptions | "catchUp">): LogArchiver {
    return new LogArchiver({ ...this.#options, ...options, catchUp: (shard) => this.#appliedTail(shard) });
  }

  /** True if this node has a replica of the shard. */
  has(shard: number): boolean {
    return this.#options.shards.hasReplica(shard);
  }

  cluster(): ReturnType<FollowedCluster["cluster"]> {
    const { cluster, shards } = this.#options;
    return Promise.resolve({ cluster, ancestors: ancestorsOf(shards.of(0).machine), map: toStoredMap(shards.map) });
  }

  async openState(shard: number): Promise<OpenedState> {
    const { shards, clock } = this.#options;
    await this.#appliedTail(shard);
    const replica = this.#replica(shard);
    const { checkpointer } = shards.of(shard).parts;
    if (checkpointer === undefined) throw notYet();
    const release = shards.keepLog(shard, checkpointer.statistics.checkpointedUpTo, "backup");
    // Count the commands of all shards, because they share one event loop.
    const pace = new Pace(clock, () => [...shards.commandsAnswered.values()].reduce((sum, count) => sum + count, 0));
    try {
      const { position, stateHash, pages } = await checkpointer.openState(() => pace.pageLength);
      const chunks = chunksOf(pages, pace, release);
      const { logTimeMs, epoch, statistics } = replica.machine;
      // The other tables are small.
      const entries =
        statistics.keys + statistics.idempotencyEntries + statistics.sessions + statistics.openHolds + statistics.locks;
      const keys = replica.machine.databases.reduce((sum, database) => sum + database.keys, 0);
      return { position, stateHash, keys, logTimeMs, epoch, entries, chunks };
    } catch (error) {
      release();
      throw error;
    }
  }

  async *readLog(shard: number, after: number, pastMs: number): AsyncIterableIterator<Uint8Array> {
    await this.#passTime(shard, pastMs);
    const end = await this.#appliedTail(shard);
    yield* this.#records(shard, after, end, (trimmedUpTo) => {
      const text = `the log was trimmed up to position ${trimmedUpTo} before the backup had read it; start it again`;
      return new QuipuError("OVERLOADED", text);
    });
  }

  async *readApplied(shard: number, after: number): AsyncIterableIterator<Uint8Array> {
    const end = this.#replica(shard).machine.appliedLsn;
    this.#options.shards.expectAgain(shard, after);
    yield* this.#records(shard, after, end, (trimmedUpTo) => {
      return new QuipuError("NOT_FOUND", `the log of shard ${shard} begins after position ${trimmedUpTo}`);
    });
  }

  async *#records(
    shard: number,
    after: number,
    end: Lsn,
    trimmed: (upTo: Lsn) => QuipuError,
  ): AsyncIterableIterator<Uint8Array> {
    const chunk = new ChunkBuilder();
    for (let next = after + 1; next <= end;) {
      const { logOf, clock } = this.#options;
      const read = await readSome(logOf(shard), next, end, aheadBytesMax, { clock, msMax: timeoutMs });
      if (read === undefined) throw stalled(shard);
      const { deliveries, trimmedUpTo } = read;
      if (trimmedUpTo !== undefined) throw trimmed(trimmedUpTo);
      for (const { first, records } of deliveries) {
        for (const [index, record] of records.entries()) {
          if (first + index > end) break;
          chunk.record(lsn(first + index), this.#options.shards.markVoided(shard, first + index, record));
          if (chunk.isFull) yield chunk.take();
        }
        next = first + records.length;
      }
    }
    if (!chunk.isEmpty) yield chunk.take();
  }

  #replica(shard: number): Replica {
    const { shards } = this.#options;
    const found = shards.hasReplica(shard) ? shards.find(shard) : undefined;
    const replica = found?.parts.replica;
    if (replica !== undefined) return replica;
    // Backups and standby clusters react to OVERLOADED by waiting or by trying another node.
    throw found?.failure === undefined ? notYet() : new QuipuError("OVERLOADED", replicaStopped(found.failure).message);
  }

  /**
   * Waits until this node has applied everything that was acknowledged before the call, and returns the applied
   * position.
   */
  async #appliedTail(shard: number): Promise<Lsn> {
    const { tail } = await this.#options.logOf(shard).tail();
    const hasAll = (): boolean => this.#replica(shard).nextPosition >= tail;
    if (!(await waitUntil(this.#options.clock, { timeoutMs, pollMs: checkIntervalMs }, hasAll))) throw stalled(shard);
    return this.#replica(shard).machine.appliedLsn;
  }

  /** Writes ticks until the shard's log time is after `pastMs`. Rejects with OVERLOADED if that takes too long. */
  async #passTime(shard: number, pastMs: number): Promise<void> {
    const { clock } = this.#options;
    let [tickedMs, behindMs] = [-Infinity, 0];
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
    throw new QuipuError("OVERLOADED", `${what}, after a start or a wrong clock. It catches up by itself; retry`);
  }
}

function stalled(shard: number): QuipuError {
  return new QuipuError("OVERLOADED", `the log of shard ${shard} makes no progress; retry`);
}

type Pages = AsyncIterableIterator<readonly (readonly [Uint8Array, Uint8Array])[]>;

/**
 * Turns pages into chunks, and calls `done` when they are read to the end or closed. A plain generator would not notice
 * that it is closed before its first read.
 */
function chunksOf(pages: Pages, pace: Pace, done: () => void): AsyncIterableIterator<Uint8Array> {
  const chunks = inChunks(pages, pace);
  const close = async (): Promise<{ readonly done: true; readonly value: undefined }> => {
    done();
    await pages.return?.();
    return { done: true, value: undefined };
  };
  return {
    next: async () => {
      const next = await chunks.next();
      return next.done === true ? await close() : next;
    },
    return: close,
    [Symbol.asyncIterator]() {
      return this;
    },
  };
}

async function* inChunks(pages: Pages, pace: Pace): AsyncIterableIterator<Uint8Array> {
  const chunk = new ChunkBuilder();
  for await (const page of pages) {
    for (const [key, value] of page) {
      chunk.entry(key, value);
      if (chunk.isFull) yield chunk.take();
    }
    await pace.afterPage();
  }
  if (!chunk.isEmpty) yield chunk.take();
}

/** The number of entries in a page while clients are active. An entry takes 2 to 6 µs of the event loop. */
const busyPageLength = 32;
const idlePageLength = 500;
const pauseMs = 3;
/**
 * A node is idle if it has answered at most this many commands in `idleMs`. The threshold is low because long pages
 * slow clients down, which could make a busy node look idle. Also, a whole batch of the SDK counts as one command.
 */
const idleCommandsMax = 10;
const idleMs = 500;

/**
 * Throttles a node's reading of its state for a backup. Each page blocks clients, so while they send commands, pages
 * are short and have pauses between them.
 *
 * Both depend on how busy the node is.
 */
export class Pace {
  readonly #clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly #commandsAnswered: () => number;
  /** The number of commands that were answered up to `#sinceMs`. */
  #answered: number;
  #sinceMs: number;
  #isBusy = true;

  /** `commandsAnswered` returns the number of commands that the node has answered so far. */
  constructor(clock: Pick<Clock, "setTimer" | "monotonicMs">, commandsAnswered: () => number) {
    this.#clock = clock;
    this.#commandsAnswered = commandsAnswered;
    this.#answered = commandsAnswered();
    this.#sinceMs = clock.monotonicMs();
  }

  get pageLength(): number {
    return this.#isBusy ? busyPageLength : idlePageLength;
  }

  async afterPage(): Promise<void> {
    const nowMs = this.#clock.monotonicMs();
    const answered = this.#commandsAnswered();
    const hasMany = answered - this.#answered > idleCommandsMax;
    if (hasMany || nowMs - this.#sinceMs >= idleMs) {
      this.#isBusy = hasMany;
      this.#answered = answered;
      this.#sinceMs = nowMs;
    }
    if (this.#isBusy) await sleep(this.#clock, pauseMs);
  }
}
