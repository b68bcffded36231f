/** Finds the counters that run out next, also while no page is open: rarely, a little at a time, and only if something has changed. */
import type { Clock } from "@quipu/core";
import { type RequestHandler, machinesOf } from "@quipu/shard";
import { type KeyName, LeastLeftSearch } from "@quipu/state";
import { SearchRound } from "./search-round.ts";

/** So many with the least left, and so many that have run out last. */
const eachMax = 10;
const everyMs = 60_000;
/** How long a search may take each time. The next time it goes on. */
const lookMsMax = 2;

export interface ScarceCountersOptions {
  readonly handler: RequestHandler;
  readonly clock: Pick<Clock, "monotonicMs">;
}

export class ScarceCounters {
  readonly #options: ScarceCountersOptions;
  readonly #round: SearchRound<LeastLeftSearch>;
  /** When the next search begins. */
  #nextAtMs = Number.NEGATIVE_INFINITY;
  /** The log positions of all shards together, before the last complete search began. */
  #searched = -1;
  /** The same, of the search that is in progress. */
  #searching: number | undefined;

  constructor(options: ScarceCountersOptions) {
    this.#options = options;
    this.#round = new SearchRound(
      options.clock,
      () => machinesOf(options.handler),
      () => new LeastLeftSearch(eachMax),
    );
  }

  /** Of the last complete search. */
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
