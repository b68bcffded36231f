/**
 * Archives the logs of the shards that this node leads, a few seconds after they are written (decision 0045).
 *
 * Every node keeps the log of the last minute, also where another one leads, so that it can go on if it becomes the leader. It does not know
 * how far the last leader came: pieces may overlap, and each says what it covers.
 */
import { type Clock, type Lsn, lsn, QuipuError } from "@quipu/core";
import type { VirtualLog } from "@quipu/log";
import type { NodeShards } from "../cell/node-shards.ts";
import type { Replica } from "../replica.ts";
import { ChunkBuilder } from "./content.ts";
import { type LogPiece, readSome } from "./log-reader.ts";

/** The records above `after`, up to `end`. */
export interface ArchivedPiece {
  readonly after: number;
  readonly end: number;
}

/**
 * The archive has all records of the shard that were written before `untilMs`, by the clock of the node. The last one is at `position`.
 */
export interface ArchiveReach {
  readonly shard: number;
  readonly position: number;
  readonly untilMs: number;
  /** True if the log time of the shard has passed `untilMs`. Then it does not matter if clocks differ. */
  readonly isPassed?: boolean | undefined;
}

/** Rejects if the place cannot be reached; it is tried again. */
export interface ArchiveSink {
  write(shard: number, piece: ArchivedPiece, chunks: readonly Uint8Array[]): Promise<void>;
  /** Of the shards that this node leads. What it has said of others before stays true. */
  reaches(reaches: readonly ArchiveReach[]): Promise<void>;
  /**
   * The last record of the shard that any node has archived; less than `enough` only if there is none up to there. Undefined: there is nothing of the
   * shard. Absent: nobody else has archived anything.
   */
  endOf?(shard: number, enough: number): Promise<number | undefined>;
}

export interface LogArchiverOptions {
  readonly shards: NodeShards;
  readonly logOf: (shard: number) => VirtualLog;
  readonly leads: (shard: number) => boolean;
  /** Resolves when this node has applied everything that was acknowledged before the call, as a quorum confirms. */
  readonly catchUp: (shard: number) => Promise<unknown>;
  readonly sink: ArchiveSink;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly intervalMs?: number;
  /** Gets every error, also unexpected ones: an archive that fails must not end a server that counts. */
  readonly onFailure: (error: unknown) => void;
  /** Records were trimmed before they were archived: only a new backup goes beyond this. */
  readonly onGap: (shard: number) => void;
  /** The archive begins in the middle of a log: only a backup from now on leads to what it has. */
  readonly onLateBeginning?: (shard: number) => void;
}

/** What can be lost with the whole cell, and how often a store is asked. */
const intervalMsDefault = 5_000;
/** Longer than a leader is away before another one has taken over, and has archived something. */
const keptMs = 60_000;
/** The last changes are archived in milliseconds, unless the place does not answer. Supervisors kill a server that stops for too long. */
const closeMsMax = 5_000;
/** A leader that has its quorum needs one round trip. */
const confirmMsMax = 1_000;
/** Records in memory at a time. */
const pieceBytesMax = 8 * 1024 * 1024;
/** The log is kept from this position on. 0: from the oldest that it has. */
interface Mark {
  readonly atMs: number;
  readonly position: number;
  readonly release: () => void;
}

export class LogArchiver {
  readonly #options: LogArchiverOptions;
  /** Of each shard, the oldest first; at least one. */
  readonly #marks = new Map<number, Mark[]>();
  /** Shards that this node has archived without a break: nobody else has since. */
  readonly #led = new Set<number>();
  /** By shard: everything that was acknowledged before this time is applied here. */
  readonly #confirmedMs = new Map<number, number>();
  #cancelTimer: (() => void) | undefined;
  #running: Promise<void> = Promise.resolve();
  #isClosed = false;
  #isGivenUp = false;
  /** Everything that was acknowledged here before is archived. */
  #archivedMs: number;
  gaps = 0;

  constructor(options: LogArchiverOptions) {
    this.#options = options;
    this.#archivedMs = options.clock.monotonicMs();
    options.shards.keepNewLogs();
    // Before the first checkpoint trims what was not archived in the last life of the process.
    for (const [shard] of options.shards.entries()) this.#marksOf(shard);
    this.#tickLater();
  }

  /** How much would be lost with the cell now. */
  get lagMs(): number {
    return this.#options.clock.monotonicMs() - this.#archivedMs;
  }

  /** Archives what was written until now. Resolves also if the place cannot be reached. */
  async archiveNow(): Promise<void> {
    const running = this.#running.then(() => (this.#isClosed ? undefined : this.#archive()));
    this.#running = running;
    await running;
  }

  /** Archives what was written last. If the place cannot be reached, the log stays, and the next start does it. */
  async close(): Promise<void> {
    this.#isClosed = true;
    this.#cancelTimer?.();
    let cancel = (): void => undefined;
    const late = new Promise<void>((resolve) => (cancel = this.#options.clock.setTimer(closeMsMax, resolve)));
    await Promise.race([this.#running.then(() => this.#archive()), late]);
    cancel();
    this.#isGivenUp = true;
  }

  #tickLater(): void {
    this.#cancelTimer = this.#options.clock.setTimer(this.#options.intervalMs ?? intervalMsDefault, () => {
      void this.archiveNow().then(() => {
        if (!this.#isClosed) this.#tickLater();
      });
    });
  }

  async #archive(): Promise<void> {
    const { shards, clock, sink, leads, onFailure } = this.#options;
    const beganMs = clock.monotonicMs();
    try {
      const unconfirmed = await this.#confirmAll();
      const reaches: ArchiveReach[] = [];
      for (const [shard] of shards.entries()) {
        if (this.#isGivenUp) return;
        const machine = this.#serving(shard)?.machine;
        if (machine === undefined) continue;
        const confirmedMs = this.#confirmedMs.get(shard);
        const untilMs = Math.max(confirmedMs ?? 0, machine.logTimeMs);
        const end = machine.appliedLsn;
        if (leads(shard)) {
          await this.#archiveShard(shard, end);
          // Otherwise what was said of the shard before may be later.
          if (confirmedMs !== undefined) reaches.push({ shard, position: end, untilMs });
        } else {
          this.#led.delete(shard);
          this.#mark(shard, end);
        }
      }
      await sink.reaches(reaches);
      if (unconfirmed === 0) this.#archivedMs = beganMs;
    } catch (error) {
      onFailure(error);
    }
  }

  #serving(shard: number): Replica | undefined {
    const { shards } = this.#options;
    const found = shards.hasReplica(shard) ? shards.find(shard) : undefined;
    return found?.isServing === true ? found.parts.replica : undefined;
  }

  /**
   * A node that was paused or cut off may believe that it leads, while another one has acknowledged changes. So it says that the archive is
   * complete up to now only if a quorum confirms that. Resolves to the number of shards that have no confirmation.
   */
  async #confirmAll(): Promise<number> {
    const { shards, leads, catchUp, clock } = this.#options;
    const led = [...shards.entries()].flatMap(([shard]) => {
      const replica = leads(shard) ? this.#serving(shard) : undefined;
      return replica === undefined ? [] : [{ shard, nowMs: replica.stampNowMs() }];
    });
    let unconfirmed = led.length;
    const confirmed = led.map(async ({ shard, nowMs }) => {
      await catchUp(shard);
      this.#confirmedMs.set(shard, Math.max(nowMs, this.#confirmedMs.get(shard) ?? 0));
      unconfirmed -= 1;
    });
    let cancel = (): void => undefined;
    const late = new Promise<void>((resolve) => (cancel = clock.setTimer(confirmMsMax, resolve)));
    await Promise.race([Promise.allSettled(confirmed), late]);
    cancel();
    return unconfirmed;
  }

  #marksOf(shard: number): Mark[] {
    const marks = this.#marks.get(shard) ?? [];
    this.#marks.set(shard, marks);
    if (marks.length === 0) this.#mark(shard, 0);
    return marks;
  }

  /** `isArchived`: nothing before the position is needed any more. */
  #mark(shard: number, position: number, isArchived: boolean = false): void {
    const marks = this.#marks.get(shard) ?? [];
    const atMs = this.#options.clock.monotonicMs();
    marks.push({
      atMs,
      position,
      release: this.#options.shards?.keepLog(shard, position) ?? ((): void => undefined),
    });
    const isOld = (next: Mark): boolean => isArchived || atMs - next.atMs >= keptMs;
    for (let next = marks[1]; next !== undefined && isOld(next); next = marks[1]) marks.shift()?.release();
    this.#marks.set(shard, marks);
  }

  async #archiveShard(shard: number, end: Lsn): Promise<void> {
    const { shards, logOf, sink } = this.#options;
    for (let after = await this.#beginAfter(shard); after < end;) {
      const { deliveries, trimmedUpTo } = await readSome(logOf(shard), after + 1, end, pieceBytesMax);
      if (trimmedUpTo !== undefined) {
        await this.#noteTrimmed(shard, after, trimmedUpTo);
        after = trimmedUpTo;
        continue;
      }
      const { last, chunks } = chunksOf(deliveries, end, (at, record) => shards.markVoided(shard, at, record));
      await sink.write(shard, { after, end: last }, chunks);
      if (this.#isGivenUp) throw new QuipuError("SHUTTING_DOWN", "the server is stopping");
      this.#mark(shard, last, true);
      after = last;
    }
    this.#led.add(shard);
  }

  /** If another node has archived the shard until now, it may have come less far than this one has kept of the log. */
  async #beginAfter(shard: number): Promise<number> {
    const kept = this.#marksOf(shard)[0]?.position ?? 0;
    if (kept === 0 || this.#led.has(shard)) return kept;
    return Math.min(kept, (await this.#options.sink.endOf?.(shard, kept)) ?? kept);
  }

  /** The log begins after `trimmedUpTo`. `after`: what is archived, 0 if that is not known since the start of the process. */
  async #noteTrimmed(shard: number, after: number, trimmedUpTo: number): Promise<void> {
    const { sink, onGap, onLateBeginning } = this.#options;
    const archived = after > 0 || sink.endOf === undefined ? after : await sink.endOf(shard, trimmedUpTo);
    if (archived === undefined) onLateBeginning?.(shard);
    else if (archived > 0 && archived < trimmedUpTo) {
      this.gaps += 1;
      onGap(shard);
    }
  }
}

function chunksOf(
  deliveries: LogPiece["deliveries"],
  end: Lsn,
  markVoided: (position: number, record: Uint8Array) => Uint8Array,
): { readonly last: number; readonly chunks: readonly Uint8Array[] } {
  const chunks: Uint8Array[] = [];
  const chunk = new ChunkBuilder();
  let last = 0;
  for (const { first, records } of deliveries) {
    for (const [index, record] of records.entries()) {
      if (first + index > end) break;
      last = first + index;
      chunk.record(lsn(last), markVoided(last, record));
      if (chunk.isFull) chunks.push(chunk.take());
    }
  }
  if (!chunk.isEmpty) chunks.push(chunk.take());
  return { last, chunks };
}
