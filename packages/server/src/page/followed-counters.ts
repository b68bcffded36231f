/**
 * Samples the values of some counters over the last day: the busiest, those that will run out next, and those whose
 * page was opened. When a page is opened, earlier values are read from the archive, if there is one.
 */
import type { Clock } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import type { WatchedShards } from "@quipu/shard";
import type { KeyName } from "@quipu/state";
import type { HistoryReader } from "../history/history-reader.ts";
import { archivedCurve, dayMs, type KnownCurve } from "./archived-curve.ts";
import { Curve, type Point } from "./curve.ts";
import { ScarceCounters, type ScarceCountersOptions } from "./scarce-counters.ts";

/**
 * The maximum number of sampled counters, at about 20 kB each. The one that was least recently viewed, busy or scarce
 * is dropped.
 */
const countersMax = 200;
/** The number of busiest counters that are sampled before anyone views them. */
const busiestMax = 20;
/** The delay before a retry after the archive could not be read. */
const retryMs = 60_000;

export interface FollowedCountersOptions extends ScarceCountersOptions {
  readonly watched: () => WatchedShards | undefined;
  /** Undefined if the node has no archive. */
  readonly history?: (Pick<HistoryReader, "read"> & { readonly isOff?: boolean }) | undefined;
  readonly clock: Pick<Clock, "monotonicMs" | "wallMs">;
}

interface FollowedCounter extends KeyName {
  known: KnownCurve;
  /** The progress of reading this counter's earlier values from the archive. */
  archive: "unread" | "reading" | "read";
  /** The monotonic time before which the archive is not read again. */
  readAtMs: number;
}

export interface CounterCurve {
  readonly points: readonly Point[];
  /** The time from which the node knows the values. */
  readonly sinceMs: number;
  /** True while earlier values are being read from the archive. */
  readonly isReading: boolean;
}

export class FollowedCounters {
  readonly #options: FollowedCountersOptions;
  readonly #scarce: ScarceCounters;
  readonly #counters = new Map<string, FollowedCounter>();

  constructor(options: FollowedCountersOptions) {
    this.#options = options;
    this.#scarce = new ScarceCounters(options);
  }

  look(atMs: number): void {
    this.#scarce.look();
    const busiest = this.#options.watched()?.busiestKeys?.(busiestMax) ?? [];
    for (const wanted of [...this.#scarce.found, ...busiest]) this.#counter(wanted);
    for (const counter of this.#counters.values()) this.#follow(counter, atMs);
  }

  /** Returns the curve of a counter, and starts sampling it if necessary. */
  curveOf(name: KeyName): CounterCurve {
    const counter = this.#counter(name);
    this.#readArchive(counter);
    const { known, archive } = counter;
    return { points: known.curve.points, sinceMs: known.sinceMs, isReading: archive === "reading" };
  }

  #counter({ database, key }: KeyName): FollowedCounter {
    const text = `${database}:${Buffer.from(key).toString("latin1")}`;
    const known = this.#counters.get(text) ?? {
      ...{ database, key: key.slice(), archive: "unread", readAtMs: Number.NEGATIVE_INFINITY },
      known: { curve: new Curve(), sinceMs: this.#options.clock.wallMs() },
    };
    // Move the entry to the end, so that the map is ordered by last use.
    this.#counters.delete(text);
    this.#counters.set(text, known);
    const [first] = this.#counters.keys();
    if (this.#counters.size > countersMax && first !== undefined) this.#counters.delete(first);
    return known;
  }

  #follow({ database, key, known }: FollowedCounter, atMs: number): void {
    const watched = this.#options.watched();
    const machine = watched?.machineOf(watched.map.shardOf(keySlot(key)));
    const outcome = machine?.read({ type: "describe", database, key });
    const value = outcome?.type === "array" ? outcome.items[0] : undefined;
    // Converting to a double is precise enough for a chart.
    if (value?.type === "integer") known.curve.add(atMs, [[Number(value.value), 1]]);
  }

  /** Reads earlier values from the archive, once for each counter, unless the node has already sampled it for a day. */
  #readArchive(counter: FollowedCounter): void {
    const { history, clock } = this.#options;
    const [nowMs, wallMs] = [clock.monotonicMs(), clock.wallMs()];
    if (history === undefined || history.isOff === true || counter.archive !== "unread" || nowMs < counter.readAtMs)
      return;
    if (wallMs - counter.known.sinceMs >= dayMs) return;
    counter.archive = "reading";
    const { database, key } = counter;
    archivedCurve(history, { database, key }, wallMs).then(
      (archived) => {
        counter.archive = "read";
        if (archived.sinceMs < counter.known.sinceMs) counter.known = joined(archived, counter.known, wallMs);
      },
      () => {
        // No need to report this: the page shows where the curve begins, and its history section shows the archive's
        // problem.
        counter.archive = "unread";
        counter.readAtMs = clock.monotonicMs() + retryMs;
      },
    );
  }
}

/**
 * Extends the archived curve, which ends at `untilMs`, with the points that the node sampled while the archive was
 * being read.
 */
function joined({ curve, sinceMs }: KnownCurve, seen: KnownCurve, untilMs: number): KnownCurve {
  for (const [atMs, value] of seen.curve.points) {
    // A point carries the end time of its step.
    if (atMs > untilMs && typeof value === "number") curve.add(atMs - 1, [[value, 1]]);
  }
  return { curve, sinceMs };
}
