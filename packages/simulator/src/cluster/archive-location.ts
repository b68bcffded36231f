/**
 * The archive storage of a simulated cluster. It is slow and sometimes unavailable. At the end it must have every
 * record of every shard, so that any moment can be restored, unless a disk was lost and a node has reported the gap.
 * A merged shard may lack the end of its log, which nodes delete at a restart.
 */
import {
  type ArchivedPiece,
  type ArchiveReach,
  chunksOfPart,
  firstMissing,
  mergeRanges,
  type NodeArchiveOptions,
  recordsOf,
} from "@quipu/backup";
import { type Clock, QuipuError, type Random } from "@quipu/core";
import { firstEpoch } from "@quipu/routing";
import { type Files, locationOn } from "../blobs.ts";
import type { Effects } from "../effects.ts";
import { check } from "../failure.ts";
import type { RecordHistory } from "../model/record-history.ts";
import type { Scheduler } from "../scheduler.ts";
import { ClusterLink, type LinkedHost } from "./cluster-link.ts";

export interface ArchiveLocationOptions {
  readonly random: Random;
  readonly scheduler: Scheduler;
  /** The history of each shard, indexed by shard. */
  readonly histories: readonly RecordHistory[];
  readonly effects: Effects;
  readonly hosts: () => readonly LinkedHost[];
  readonly faulty: () => boolean;
  /** True if a node has lost its disk or stays dead. It may have had the last copy of some records. */
  readonly hasLostDisk: () => boolean;
  readonly guard: (action: () => void) => void;
}

/** The options that connect the archiver of one node to the archive. */
export type ArchiveAccess = Omit<NodeArchiveOptions, "source" | "isLeading" | "endMs">;

/** The archiver's timing. A leader waits longer than faults last, and a move waits longer than any outage. */
const times = { intervalMs: 300, gapMs: 25_000, handOverMs: 20_000 };
/** The delay before a failed base backup is made again. */
const retryMs = 1_000;
const latencyMsMax = 30;
const outageUsMax = 2_000_000;
/** One request in this many starts an outage. */
const requestsPerOutage = 100;

export class SimulatedArchive {
  readonly files: Files = new Map();
  readonly #options: ArchiveLocationOptions;
  readonly #pieces: (ArchivedPiece & { readonly shard: number; readonly positions: readonly number[] })[] = [];
  /** The archive progress that the nodes have reported, keyed by file and shard. */
  readonly #reaches = new Map<string, ArchiveReach>();
  #awayUntilUs = 0;

  constructor(options: ArchiveLocationOptions) {
    this.#options = options;
  }

  /** Connects one incarnation of a node, which runs on `clock`. */
  connect(node: number, clock: Clock): ArchiveAccess {
    const { guard, hasLostDisk, hosts, random } = this.#options;
    const location = locationOn(this.files, {
      ...{ clock, random },
      request: (action) => this.#request(clock, action),
      onPut: (name, bytes) => guard(() => this.#observe(name, bytes)),
    });
    const report = ({ shard, error }: Readonly<Record<string, unknown>>, message: string): void =>
      guard(() => {
        // Only unexpected errors are logged with their stack trace.
        const isBug = typeof error === "string" && error.includes("\n    at ") && !error.startsWith("DiskError");
        check(!isBug, "threw", () => `node ${node}: ${message}: ${String(error)}`);
        if (typeof shard !== "number") return;
        check(hasLostDisk(), "archive", () => `node ${node} reports a gap: ${this.#textOf(shard)}`);
      });
    const log = { info: () => undefined, warn: report, error: report };
    const others = new ClusterLink({ hosts: hosts(), random, clock });
    return { location, name: "the bucket", node, others, log, times, retryMs };
  }

  /** Reads a piece or a reach file that a node has stored. */
  #observe(name: string, bytes: Uint8Array): void {
    if (!name.startsWith("log/")) return;
    const chunks = [...chunksOfPart(name, bytes, undefined)];
    const [, shard, after, end] = /shard-(\d+)\/(\d+)-(\d+)$/.exec(name) ?? [];
    if (shard !== undefined) return this.#store(Number(shard), { after: Number(after), end: Number(end) }, chunks);
    const reaches = JSON.parse(Buffer.concat(chunks).toString()) as readonly ArchiveReach[];
    for (const reach of reaches) this.#reaches.set(`${name}/${reach.shard}`, reach);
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
    throw new QuipuError("CONNECTION_LOST", "the location of the archive is away");
  }

  #store(shard: number, piece: ArchivedPiece, chunks: readonly Uint8Array[]): void {
    const records = chunks.flatMap((chunk) => [...recordsOf(chunk)]);
    for (const [position, record] of records) this.#options.histories[shard]?.observeCopy(position, record);
    this.#pieces.push({ shard, ...piece, positions: records.map(([position]) => position) });
  }

  /** True if the nodes report that they have nothing more to store, and have made a base backup. */
  get isSettled(): boolean {
    if (![...this.files.keys()].some((name) => name.startsWith("backups/"))) return false;
    return this.#options.histories.every(({ lastLsn, frozenEpoch }, shard) => {
      if (frozenEpoch !== undefined) return true;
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
      (history, shard) => history.frozenEpoch === undefined && this.#isTorn(history, shard),
    );
    check(torn < 0 || hasLostDisk(), "archive", () => this.#textOf(torn));
    if (torn < 0 && histories.every((history, shard) => this.#hasLastSlots(history, shard)))
      effects.count("archive complete");
  }

  /** True if the archive has every record, also the last ones of merged shards. */
  get isWhole(): boolean {
    return !this.#options.histories.some((history, shard) => this.#isTorn(history, shard));
  }

  /** True if a node has stored the first piece of a new shard, and not yet the reach that ends its round. */
  get lacksReach(): boolean {
    const reached = new Set([...this.#reaches.values()].map(({ shard }) => shard));
    const isLive = (shard: number): boolean => this.#options.histories[shard]?.frozenEpoch === undefined;
    return this.#pieces.some(({ shard }) => isLive(shard) && !reached.has(shard));
  }

  #isTorn({ firstLsn, lastLsn }: RecordHistory, shard: number): boolean {
    return firstMissing(this.#rangesOf(shard), firstLsn).after < lastLsn;
  }

  /** False for a merged shard whose archive is not known to have its last split, or the last merge into it. */
  #hasLastSlots({ frozenEpoch = 0, firstLsn }: RecordHistory, shard: number): boolean {
    const end = firstMissing(this.#rangesOf(shard), firstLsn).after;
    const reaches = [...this.#reaches.values()].filter((reach) => reach.shard === shard && reach.position <= end);
    return Math.max(firstEpoch, ...reaches.map(({ epoch = 0 }) => epoch)) >= frozenEpoch - 1;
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
