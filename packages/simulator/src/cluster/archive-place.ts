/**
 * The archive storage of a simulated cluster. It is slow and sometimes unavailable. At the end it must have every
 * record of every shard, so that any moment can be restored, unless a disk was lost and a node has reported the gap.
 */
import {
  type ArchivedPiece,
  type ArchiveReach,
  firstMissing,
  type LogArchiverOptions,
  mergeRanges,
  recordsOf,
} from "@quipu/backup";
import { type Clock, QuipuError, type Random } from "@quipu/core";
import type { Effects } from "../effects.ts";
import { check } from "../failure.ts";
import type { RecordHistory } from "../model/record-history.ts";
import type { Scheduler } from "../scheduler.ts";

export interface ArchivePlaceOptions {
  readonly random: Random;
  readonly scheduler: Scheduler;
  /** The history of each shard, indexed by shard. */
  readonly histories: readonly RecordHistory[];
  readonly effects: Effects;
  readonly faulty: () => boolean;
  /** True if a node has lost its disk or stays dead. It may have had the last copy of some records. */
  readonly hasLostDisk: () => boolean;
  readonly guard: (action: () => void) => void;
}

/** The options that connect the archiver of one node to the archive. */
export type ArchiveAccess = Pick<LogArchiverOptions, "sink" | "times" | "onFailure" | "onGap">;

/** The archiver's timing. A leader waits longer than faults last, and a move waits longer than any outage. */
const times = { intervalMs: 300, gapMs: 25_000, handOverMs: 20_000 };
const latencyMsMax = 30;
const outageUsMax = 2_000_000;
/** One request in this many starts an outage. */
const requestsPerOutage = 100;

export class SimulatedArchive {
  readonly #options: ArchivePlaceOptions;
  readonly #pieces: (ArchivedPiece & { readonly shard: number; readonly positions: readonly number[] })[] = [];
  /** The archive progress that the nodes have reported, keyed by node and shard. */
  readonly #reaches = new Map<string, ArchiveReach>();
  #awayUntilUs = 0;

  constructor(options: ArchivePlaceOptions) {
    this.#options = options;
  }

  /** Connects one incarnation of a node, which runs on `clock`. */
  connect(node: number, clock: Pick<Clock, "setTimer">): ArchiveAccess {
    const { guard, hasLostDisk } = this.#options;
    return {
      times,
      sink: {
        write: (shard, piece, chunks) => this.#request(clock, () => guard(() => this.#store(shard, piece, chunks))),
        reaches: (reaches) =>
          this.#request(clock, () => reaches.forEach((reach) => this.#reaches.set(`${node}/${reach.shard}`, reach))),
        readReaches: () => this.#request(clock, () => [...this.#reaches.values()]),
      },
      onFailure: (error) =>
        guard(() => {
          if (!(error instanceof QuipuError)) throw error;
        }),
      onGap: (shard) =>
        guard(() => check(hasLostDisk(), "archive", () => `node ${node} reports a gap: ${this.#textOf(shard)}`)),
    };
  }

  /** Runs `action` as a request with latency and outages. A request that fails may have taken effect. */
  async #request<Result>(clock: Pick<Clock, "setTimer">, action: () => Result): Promise<Result> {
    const { random, scheduler, faulty } = this.#options;
    await new Promise<void>((resolve) => void clock.setTimer(random.below(latencyMsMax), resolve));
    if (!faulty()) return action();
    if (scheduler.nowUs >= this.#awayUntilUs) {
      const result = action();
      if (!random.chance(1, requestsPerOutage)) return result;
      this.#awayUntilUs = scheduler.nowUs + random.below(outageUsMax);
    }
    throw new QuipuError("CONNECTION_LOST", "the place of the archive is away");
  }

  #store(shard: number, piece: ArchivedPiece, chunks: readonly Uint8Array[]): void {
    const records = chunks.flatMap((chunk) => [...recordsOf(chunk)]);
    for (const [position, record] of records) this.#options.histories[shard]?.observe(position, record);
    this.#pieces.push({ shard, ...piece, positions: records.map(([position]) => position) });
  }

  /** True if the nodes report that they have nothing more to store. */
  get isSettled(): boolean {
    return this.#options.histories.every(({ lastLsn }, shard) => {
      const said = [...this.#reaches.values()].flatMap((reach) => (reach.shard === shard ? (reach.ranges ?? []) : []));
      return firstMissing(mergeRanges(said), 0).after >= lastLsn;
    });
  }

  /**
   * Checks that each piece has all records of its range, and that the pieces of each shard cover its log without a gap.
   * Call it once {@link isSettled} is true.
   */
  checkComplete(): void {
    const { histories, hasLostDisk, effects } = this.#options;
    for (const { shard, after, end, positions } of this.#pieces) {
      const expected = histories[shard]?.positions.filter((position) => position > after && position <= end);
      const text = (): string => `the piece ${after}-${end} of shard ${shard} has the records ${positions.join()}`;
      check(positions.join() === expected?.join(), "archive", text);
    }
    const torn = histories.findIndex(
      ({ firstLsn, lastLsn }, shard) => firstMissing(this.#rangesOf(shard), firstLsn).after < lastLsn,
    );
    check(torn < 0 || hasLostDisk(), "archive", () => this.#textOf(torn));
    if (torn < 0) effects.count("archive complete");
  }

  #rangesOf(shard: number): readonly ArchivedPiece[] {
    return mergeRanges(this.#pieces.filter((piece) => piece.shard === shard));
  }

  #textOf(shard: number): string {
    const { firstLsn, lastLsn } = this.#options.histories[shard] as RecordHistory;
    const ranges = this.#rangesOf(shard).map(({ after, end }) => `${after}-${end}`);
    return `the log of shard ${shard} is ${firstLsn}-${lastLsn}, and the archive has ${ranges.join(", ") || "nothing"}`;
  }
}
