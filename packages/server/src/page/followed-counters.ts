/**
 * Samples the values of some counters over the last day: the busiest, those that will run out next, and those whose
 * page was opened. When a page is opened, earlier values are read from the archive, if there is one.
 */
import type { Clock } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { machinesOf, type RequestHandler, type WatchedShards } from "@quipu/shard";
import { type KeyName, LeastLeftSearch } from "@quipu/state";
import { changesMax } from "../common/limits.ts";
import { describedInteger } from "../common/outcome-values.ts";
import type { HistoryDocument } from "../history/history-document.ts";
import type { HistoryReader } from "../history/history-reader.ts";
import { Curve, fineStepMs, type Point } from "./curve.ts";
import { SearchRound } from "./search-round.ts";

/**
 * The maximum number of sampled counters, at under 20 kB each. The one that was least recently viewed, busy or scarce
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
  /** The value at the last sample. Undefined if it is no number. */
  value?: number | undefined;
  /** The sum of the shards' log positions at that time. */
  positions?: number;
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

  /** Yields between small steps. */
  *sample(atMs: number): Generator<void> {
    yield* this.#scarce.advance();
    const busiest = this.#options.watched()?.busiestKeys?.(busiestMax) ?? [];
    for (const wanted of [...this.#scarce.found, ...busiest.filter(({ isCustomer }) => !isCustomer)])
      this.#counter(wanted);
    const positions = positionsOf(this.#options.handler);
    for (const counter of [...this.#counters.values()]) {
      if (counter.positions !== positions) {
        yield;
        [counter.value, counter.positions] = [this.#valueOf(counter), positions];
      }
      if (counter.value !== undefined) counter.known.curve.add(atMs, [[counter.value, 1]]);
    }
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

  #valueOf({ database, key }: KeyName): number | undefined {
    const watched = this.#options.watched();
    const machine = watched?.machineOf(watched.map.shardOf(keySlot(key)));
    const value = describedInteger(machine?.read({ type: "describe", database, key }));
    // Converting to a double is precise enough for a chart.
    return value === undefined ? undefined : Number(value);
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

/** Returns a number that changes whenever one of the node's shards does. */
function positionsOf(handler: RequestHandler): number {
  return machinesOf(handler).reduce((sum, { appliedLsn }) => sum + (appliedLsn % 2 ** 32), 0);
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

// Builds the last day's curve of a counter from its history in the archive, for a counter that the node has not been
// sampling.

export const dayMs = 86_400_000;

/**
 * The owner of all history requests for curves. Any user can ask for curves, so together they get the share of one
 * user. No real user can have this name.
 */
const curvesOwner = "the dashboard";

export interface KnownCurve {
  readonly curve: Curve;
  /** The time from which the curve is complete. */
  readonly sinceMs: number;
}

/**
 * Returns the curve of the day before `nowMs`, in the same steps as if the node had sampled the counter. Rejects with
 * the errors of the history reader.
 */
async function archivedCurve(history: Pick<HistoryReader, "read">, name: KeyName, nowMs: number): Promise<KnownCurve> {
  // The last change of each step is enough, so those of a whole day fit into one answer, however busy the counter is.
  const question = { ...name, sinceMs: nowMs - dayMs, limit: changesMax, stepMs: fineStepMs };
  return curveOf(await history.read(question, curvesOwner), nowMs);
}

function curveOf({ from, before, changes, omitted }: HistoryDocument, nowMs: number): KnownCurve {
  // Start after the last gap in the archive, since earlier values do not connect to later ones.
  const gap = changes.findLastIndex(({ operation }) => operation === "unknown");
  const whole = changes.slice(Math.max(gap, 0)).map(({ at, value }) => ({ atMs: Date.parse(at), value }));
  const isCut = gap >= 0 || omitted > 0;
  const sinceMs = Math.max(nowMs - dayMs, Date.parse(from), isCut ? (whole[0]?.atMs ?? 0) : 0);
  const curve = new Curve();
  let value = isCut ? null : before;
  let next = 0;
  for (let endMs = stepEnd(sinceMs); endMs < nowMs + fineStepMs; endMs += fineStepMs) {
    for (let change = whole[next]; change !== undefined && change.atMs < endMs; change = whole[++next]) {
      value = change.value;
    }
    // There is nothing to draw while the key did not exist, or held text.
    if (value !== null && /^-?\d+$/.test(value)) curve.add(Math.min(endMs - 1, nowMs), [[Number(value), 1]]);
  }
  return { curve, sinceMs };
}

const stepEnd = (atMs: number): number => (Math.floor(atMs / fineStepMs) + 1) * fineStepMs;

// Finds the counters that will run out next, even while no page is open. It searches rarely, in short slices, and only
// if something has changed.

/** The length of both lists: the counters with the least left, and those that ran out most recently. */
const eachMax = 10;
const everyMs = 60_000;
/** The time limit of one slice of the search. The next slice continues where it stopped. */
const sliceMsMax = 2;

export interface ScarceCountersOptions {
  readonly handler: RequestHandler;
  readonly clock: Pick<Clock, "monotonicMs">;
}

export class ScarceCounters {
  readonly #options: ScarceCountersOptions;
  readonly #round: SearchRound<LeastLeftSearch>;
  /** The earliest time at which the next search begins. */
  #nextAtMs = Number.NEGATIVE_INFINITY;
  /** The sum of all shards' log positions at the start of the last complete search. */
  #searched = -1;
  /** The sum of all shards' log positions at the start of the search in progress, if there is one. */
  #searching: number | undefined;

  constructor(options: ScarceCountersOptions) {
    this.#options = options;
    this.#round = new SearchRound(
      options.clock,
      () => machinesOf(options.handler),
      () => new LeastLeftSearch(eachMax),
    );
  }

  /** The counters that the last complete search found. */
  get found(): readonly KeyName[] {
    const { scarce = [], empty = [] } = this.#round.found ?? {};
    return [...empty, ...scarce];
  }

  /** Searches for `sliceMsMax`, and yields after each slice of the search. */
  *advance(): Generator<void> {
    const { clock, handler } = this.#options;
    const nowMs = clock.monotonicMs();
    if (this.#searching === undefined) {
      const positions = positionsOf(handler);
      if (nowMs < this.#nextAtMs || positions === this.#searched) return;
      this.#searching = positions;
      this.#nextAtMs = nowMs + everyMs;
    }
    const before = this.#round.found;
    for (let spentMs = 0; spentMs < sliceMsMax && this.#round.found === before; yield) {
      const startMs = clock.monotonicMs();
      this.#round.advance(startMs);
      spentMs += clock.monotonicMs() - startMs;
    }
    if (this.#round.found === before) return;
    this.#searched = this.#searching;
    this.#searching = undefined;
  }
}
