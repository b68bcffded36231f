/**
 * Finds the counters that will run out next, even while no page is open. It searches rarely, in short slices, and only
 * if something has changed.
 */
import type { Clock } from "@quipu/core";
import { type RequestHandler, machinesOf } from "@quipu/shard";
import { type KeyName, LeastLeftSearch } from "@quipu/state";
import { SearchRound } from "./search-round.ts";

/** The length of both lists: the counters with the least left, and those that ran out most recently. */
const eachMax = 10;
const everyMs = 60_000;
/** The time limit of one slice of the search. The next slice continues where it stopped. */
const lookMsMax = 2;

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

  look(): void {
    const { clock, handler } = this.#options;
    const nowMs = clock.monotonicMs();
    if (this.#searching === undefined) {
      const positions = machinesOf(handler).reduce((sum, { appliedLsn }) => sum + appliedLsn, 0);
      if (nowMs < this.#nextAtMs || positions === this.#searched) return;
      this.#searching = positions;
      this.#nextAtMs = nowMs + everyMs;
    }
    const before = this.#round.found;
    this.#round.look(nowMs + lookMsMax);
    if (this.#round.found === before) return;
    this.#searched = this.#searching;
    this.#searching = undefined;
  }
}
