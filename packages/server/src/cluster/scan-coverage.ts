/**
 * Decides which slots a master covers when a Redis Cluster client scans it (docs/design/sharding.md#redis-cluster).
 *
 * The client scans one master after another. A shard that goes meanwhile to a master that it has scanned, or does not
 * know, would be missed. So a master also covers the slots that it has lost since the client may have begun. Nothing links
 * the client's requests, so the nodes tell each other since when anybody has been scanning them.
 */
import type { Clock } from "@quipu/core";
import { SlotSet } from "@quipu/routing";
import type { Coverage, KeyListing } from "@quipu/shard";

/** The longest pause of a client between two pages of one master. */
const pagePauseMsMax = 60_000;
/** The longest pause of a client between two masters. */
const masterPauseMsMax = 5_000;
/** The time that the news of a scan or of a new leader takes to reach another node. */
const newsMs = 250;
/** The maximum number of unfinished scans, and of losses. Beyond it, keys that move can appear twice or be missed. */
const rememberedMax = 1_024;

export interface ScanCoverageOptions {
  readonly clock: Pick<Clock, "monotonicMs">;
  /** Returns the slots of which this node is announced as master. */
  readonly ownSlots: () => SlotSet;
  /** Returns the latest report of each other node that can be reached. A new report is a new object. */
  readonly reports: () => readonly { readonly scanAgeMs?: number | undefined }[];
  /** Called when {@link ScanCoverage.scanAgeMs} gets or loses its value. */
  readonly tellOthers: () => void;
}

/** A client's way through the keys of this node. */
interface Pass {
  readonly beganMs: number;
  /** It covers all slots that the node has had since this time. */
  readonly sinceMs: number;
}

export class ScanCoverage {
  readonly #options: ScanCoverageOptions;
  #own = SlotSet.of([]);
  /** The oldest first. */
  readonly #losses: { slots: SlotSet; readonly atMs: number }[] = [];
  /** The unfinished passes by their next cursor, which several clients may have. */
  readonly #open = new Map<number, Pass & { clients: number; readonly untilMs: number }>();
  /** By the second until which their clients may be busy with other masters: the earliest beginning of passes. */
  readonly #recent = new Map<number, number>();
  readonly #heardMs = new WeakMap<object, number>();
  #hasTold = false;

  constructor(options: ScanCoverageOptions) {
    this.#options = options;
  }

  /** The age of the oldest pass whose client may still be scanning, here or elsewhere. */
  get scanAgeMs(): number | undefined {
    const beganMs = Math.min(...this.#recent.values(), ...[...this.#open.values()].map((pass) => pass.beganMs));
    return beganMs === Infinity ? undefined : Math.ceil(this.#options.clock.monotonicMs() - beganMs);
  }

  /** Notes the node's slots, and forgets old passes. Call it a few times per second. */
  check(): void {
    const { clock, ownSlots, reports } = this.#options;
    const [own, nowMs] = [ownSlots(), clock.monotonicMs()];
    const lost = this.#own.without(own);
    this.#own = own;
    if (lost.size > 0) this.#losses.push({ slots: lost, atMs: nowMs });
    const [oldest, next] = this.#losses;
    if (this.#losses.length > rememberedMax && oldest !== undefined && next !== undefined) {
      next.slots = next.slots.with(oldest.slots);
      this.#losses.shift();
    }
    for (const report of reports()) if (!this.#heardMs.has(report)) this.#heardMs.set(report, nowMs);
    for (const [cursor, { untilMs }] of this.#open) if (untilMs < nowMs) this.#open.delete(cursor);
    for (const second of this.#recent.keys()) if (second * 1_000 < nowMs) this.#recent.delete(second);
    this.#tell();
  }

  coverageOf(operation: KeyListing): Coverage {
    this.check();
    const nowMs = this.#options.clock.monotonicMs();
    if (operation.type !== "scan" && operation.type !== "keys") return { slots: this.#slotsSince(nowMs - newsMs) };
    const cursor = operation.type === "scan" ? operation.cursor : 0;
    // A pass with an unknown cursor may have begun at any time, for example before the first split.
    const pass = this.#open.get(cursor) ?? {
      beganMs: nowMs,
      sinceMs: cursor === 0 ? this.#earliestMs(nowMs) : -Infinity,
    };
    this.#remember(pass, nowMs);
    return { slots: this.#slotsSince(pass.sinceMs), onPage: (next) => this.#advance(pass, cursor, next) };
  }

  /** Returns the earliest time at which a client that comes now may have begun at another master. */
  #earliestMs(nowMs: number): number {
    const ages = this.#options
      .reports()
      .map((report) => (report.scanAgeMs ?? -Infinity) + nowMs - (this.#heardMs.get(report) ?? nowMs));
    // Twice the age, because a short pass is forgotten while a long one after it goes on.
    return nowMs - 2 * Math.max(0, ...ages) - newsMs;
  }

  #slotsSince(sinceMs: number): SlotSet | undefined {
    // A replica covers all keys. Its client may still take it for the only master.
    if (this.#own.size === 0) return undefined;
    return this.#losses.reduce((all, { slots, atMs }) => (atMs >= sinceMs ? all.with(slots) : all), this.#own);
  }

  #advance(pass: Pass, cursor: number, next: number): void {
    const before = this.#open.get(cursor);
    if (before !== undefined && --before.clients === 0) this.#open.delete(cursor);
    if (next === 0 || this.#open.size >= rememberedMax) return;
    const other = this.#open.get(next) ?? { ...pass, clients: 0 };
    // The time is not renewed: an abandoned pass must end although later ones come by its cursor.
    const untilMs = this.#open.get(next)?.untilMs ?? this.#options.clock.monotonicMs() + pagePauseMsMax;
    const [beganMs, sinceMs] = [Math.min(pass.beganMs, other.beganMs), Math.min(pass.sinceMs, other.sinceMs)];
    this.#open.set(next, { beganMs, sinceMs, clients: other.clients + 1, untilMs });
  }

  /** Remembers a pass for as long as its client would need for the other masters at the same pace, up to an hour. */
  #remember({ beganMs }: Pass, nowMs: number): void {
    const othersMs = Math.min((nowMs - beganMs) * this.#options.reports().length, 3_600_000);
    const second = Math.ceil((nowMs + othersMs + masterPauseMsMax) / 1_000);
    this.#recent.set(second, Math.min(beganMs, this.#recent.get(second) ?? Infinity));
    this.#tell();
  }

  #tell(): void {
    const isScanned = this.#open.size + this.#recent.size > 0;
    if (isScanned === this.#hasTold) return;
    this.#hasTold = isScanned;
    this.#options.tellOthers();
  }
}
