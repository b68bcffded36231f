/**
 * The values of some counters in the last day: of the busiest, of those that run out next, and of those whose page was opened. When somebody
 * opens a page, the values from before the node followed the counter come from the archive, if there is one.
 */
import type { Clock } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import type { WatchedShards } from "@quipu/shard";
import type { KeyName } from "@quipu/state";
import type { HistoryReader } from "../history/history-reader.ts";
import { archivedCurve, dayMs, type KnownCurve } from "./archived-curve.ts";
import { Curve, type Point } from "./curve.ts";
import { ScarceCounters, type ScarceCountersOptions } from "./scarce-counters.ts";

/** Each has some 20 kB. The one that was looked for, busy or scarce the longest ago is forgotten. */
const countersMax = 200;
/** Those are followed before somebody looks for them. */
const busiestMax = 20;
/** After the archive could not be read. */
const retryMs = 60_000;

export interface FollowedCountersOptions extends ScarceCountersOptions {
  readonly watched: () => WatchedShards | undefined;
  /** Undefined: the node has no archive. */
  readonly history?: (Pick<HistoryReader, "read"> & { readonly isOff?: boolean }) | undefined;
  readonly clock: Pick<Clock, "monotonicMs" | "wallMs">;
}

interface FollowedCounter extends KeyName {
  known: KnownCurve;
  /** Whether the archive has been read for it. */
  archive: "unread" | "reading" | "read";
  /** Not before then. */
  readAtMs: number;
}

export interface CounterCurve {
  readonly points: readonly Point[];
  /** The node knows the values from then on. */
  readonly sinceMs: number;
  /** Earlier values will come from the archive. */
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

  /** From now on the node follows the counter, unless it does already. */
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
    // The last in the map was wanted last.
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
    // A chart has fewer digits than a double.
    if (value?.type === "integer") known.curve.add(atMs, [[Number(value.value), 1]]);
  }

  /** Once for each counter, and not if the node has followed it for a day. */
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
        // The page says from when on the curve is whole, and the history below it says what is wrong with the archive.
        counter.archive = "unread";
        counter.readAtMs = clock.monotonicMs() + retryMs;
      },
    );
  }
}

/** What the archive had until `untilMs`, and what the node has seen since, while the archive was being read. */
function joined({ curve, sinceMs }: KnownCurve, seen: KnownCurve, untilMs: number): KnownCurve {
  for (const [atMs, value] of seen.curve.points) {
    // A point has the time at which its step ends.
    if (atMs > untilMs && typeof value === "number") curve.add(atMs - 1, [[value, 1]]);
  }
  return { curve, sinceMs };
}
