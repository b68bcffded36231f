/**
 * Decides which slots a master covers when a Redis Cluster client scans it (docs/design/sharding.md#redis-cluster).
 *
 * A master leaves a shard to another node only if that node reports that it is the master, and the client knows it. A
 * client may keep its first list of masters for ever, so it need not know one that is newer than its connection.
 *
 * The client scans one master after another. A shard that goes meanwhile to a master that it has scanned would be missed.
 * So a master covers all that it would have covered at any time since the client may have begun. Nothing links the
 * client's requests, so the nodes tell each other since when anybody has been scanning them.
 */
import type { ScanReport } from "@quipu/cluster";
import type { Clock } from "@quipu/core";
import { SlotSet } from "@quipu/routing";
import type { CallerClient, Coverage, KeyListing } from "@quipu/shard";
import { Scanners } from "./scanners.ts";

/** The longest pause of a client between two pages of one master. */
const pagePauseMsMax = 60_000;
/** The longest pause of a client between two masters. */
const masterPauseMsMax = 5_000;
/** The time that the news of a scan or of a new leader takes to reach another node. */
const newsMs = 250;
/** The age that a client's list of masters may have when it connects. */
const listAgeMsMax = 1_000;
/** The maximum number of unfinished scans, and of losses. Beyond it, keys that move can appear twice or be missed. */
const rememberedMax = 1_024;

const noSlots = SlotSet.of([]);

export interface MasteredShard {
  readonly shard: number;
  readonly slots: SlotSet;
  readonly master: string | undefined;
}

export interface ScanCoverageOptions {
  readonly clock: Pick<Clock, "monotonicMs">;
  /** The name of this node. */
  readonly self: string;
  /** Returns all shards, with the masters that this node announces. */
  readonly shards: () => readonly MasteredShard[];
  /** Returns the latest report of each other node that can be reached, by name. A new report is a new object. */
  readonly reports: () => ReadonlyMap<string, ScanReport>;
  /** Called when {@link ScanCoverage.report} has changed, other than by getting older. */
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
  /** The masters by name, and since when they have been masters. */
  #masters = new Map<string, { readonly slots: SlotSet; readonly sinceMs: number }>();
  /** The slots that no other node reports as its own, or not the one that this node announces. */
  #unconfirmed = noSlots;
  #ownShards: readonly number[] = [];
  readonly #scanners = new Scanners();
  #scannerCounts: ScanReport["scanners"] = [];
  /** The oldest first. */
  readonly #losses: { master: string; slots: SlotSet; readonly atMs: number }[] = [];
  /** The unfinished passes by their next cursor, which several clients may have. */
  readonly #open = new Map<number, Pass & { clients: number; readonly untilMs: number }>();
  /** By the second until which their clients may be busy with other masters: the earliest beginning of passes. */
  readonly #recent = new Map<number, number>();
  readonly #heardMs = new WeakMap<object, number>();
  #told = "";

  constructor(options: ScanCoverageOptions) {
    this.#options = options;
  }

  get report(): ScanReport {
    // The oldest pass whose client may still be scanning, here or elsewhere.
    const beganMs = Math.min(...this.#recent.values(), ...[...this.#open.values()].map((pass) => pass.beganMs));
    const ageMs = beganMs === Infinity ? undefined : Math.ceil(this.#options.clock.monotonicMs() - beganMs);
    return { ageMs, shards: this.#ownShards, scanners: this.#scannerCounts };
  }

  /** Notes the masters, and forgets old passes and connections. Call it a few times per second. */
  check(): void {
    const nowMs = this.#options.clock.monotonicMs();
    this.#scannerCounts = this.#scanners.count(nowMs);
    this.#update(nowMs);
  }

  #update(nowMs: number): void {
    const reports = this.#options.reports();
    this.#noteMasters(reports, nowMs);
    for (const report of reports.values()) if (!this.#heardMs.has(report)) this.#heardMs.set(report, nowMs);
    for (const [cursor, { untilMs }] of this.#open) if (untilMs < nowMs) this.#open.delete(cursor);
    for (const second of this.#recent.keys()) if (second * 1_000 < nowMs) this.#recent.delete(second);
    this.#tell();
  }

  #noteMasters(reports: ReadonlyMap<string, ScanReport>, nowMs: number): void {
    const { self } = this.#options;
    const [shards, before] = [this.#options.shards(), this.#masters];
    this.#ownShards = shards.filter(({ master }) => master === self).map(({ shard }) => shard);
    const unconfirmed = shards.filter(
      ({ shard, master = self }) => reports.get(master)?.shards.includes(shard) !== true,
    );
    this.#unconfirmed = SlotSet.of(unconfirmed.flatMap(({ slots }) => slots.ranges));
    this.#masters = new Map();
    for (const { slots, master } of shards) {
      if (master === undefined) continue;
      const sinceMs = before.get(master)?.sinceMs ?? nowMs;
      this.#masters.set(master, { slots: this.#masters.get(master)?.slots.with(slots) ?? slots, sinceMs });
    }
    for (const [master, { slots }] of before) {
      const lost = slots.without(this.#masters.get(master)?.slots ?? noSlots);
      if (lost.size > 0) this.#losses.push({ master, slots: lost, atMs: nowMs });
      const [oldest, next] = this.#losses;
      if (this.#losses.length > rememberedMax && oldest !== undefined && next !== undefined) {
        [next.master, next.slots] = [self, next.slots.with(oldest.slots)];
        this.#losses.shift();
      }
    }
  }

  coverageOf(operation: KeyListing, client: CallerClient | undefined): Coverage {
    if (client === undefined) return { slots: undefined };
    const nowMs = this.#options.clock.monotonicMs();
    this.#update(nowMs);
    this.#scanners.note(client, operation);
    if (operation.type !== "scan" && operation.type !== "keys")
      return { slots: this.#slotsSince(nowMs - newsMs, client) };
    const cursor = operation.type === "scan" ? operation.cursor : 0;
    // A pass with an unknown cursor may have begun at any time, for example before the first split.
    const pass = this.#open.get(cursor) ?? {
      beganMs: nowMs,
      sinceMs: cursor === 0 ? this.#earliestMs(nowMs) : -Infinity,
    };
    this.#remember(pass, nowMs);
    return { slots: this.#slotsSince(pass.sinceMs, client), onPage: (next) => this.#advance(pass, cursor, next) };
  }

  /** Returns the earliest time at which a client that comes now may have begun at another master. */
  #earliestMs(nowMs: number): number {
    const ages = [...this.#options.reports().values()].map(
      (report) => (report.ageMs ?? -Infinity) + nowMs - (this.#heardMs.get(report) ?? nowMs),
    );
    // Twice the age, because a short pass is forgotten while a long one after it goes on.
    return nowMs - 2 * Math.max(0, ...ages) - newsMs;
  }

  #slotsSince(sinceMs: number, client: CallerClient): SlotSet | undefined {
    // A replica covers all keys. Its client may still take it for the only master.
    if (this.#ownShards.length === 0) return undefined;
    const isVisited = this.#scanners.visitedBy(client);
    const known = new Set<string>();
    for (const [name, report] of this.#options.reports()) {
      const master = this.#masters.get(name);
      if (master === undefined) continue;
      if (master.sinceMs <= client.connectedAtMs - listAgeMsMax || isVisited(report)) known.add(name);
    }
    const present = [...this.#masters].map(([master, { slots }]) => ({ master, slots }));
    const all = [...present, ...this.#losses.filter(({ atMs }) => atMs >= sinceMs)];
    return SlotSet.of(all.flatMap(({ master, slots }) => (known.has(master) ? [] : slots.ranges))).with(
      this.#unconfirmed,
    );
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
    const othersMs = Math.min((nowMs - beganMs) * this.#options.reports().size, 3_600_000);
    const second = Math.ceil((nowMs + othersMs + masterPauseMsMax) / 1_000);
    this.#recent.set(second, Math.min(beganMs, this.#recent.get(second) ?? Infinity));
    this.#tell();
  }

  #tell(): void {
    const isScanned = this.#open.size + this.#recent.size > 0;
    const news = JSON.stringify([isScanned, this.#ownShards, this.#scannerCounts]);
    if (news === this.#told) return;
    this.#told = news;
    this.#options.tellOthers();
  }
}
