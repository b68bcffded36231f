/**
 * Searches the counters or holds of a node in slices. A complete search starts over, so that the result stays fresh.
 */
import type { Clock } from "@quipu/core";
import type { CounterMachine, LeastLeftSearch, OldestHoldsSearch } from "@quipu/state";

export class SearchRound<Search extends LeastLeftSearch | OldestHoldsSearch> {
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #machines: () => readonly CounterMachine[];
  readonly #begin: () => Search;
  /** The state machines that the current search has yet to cover. */
  #left: readonly CounterMachine[] = [];
  #search: Search | undefined;
  /** The last complete search. */
  found: Search | undefined;
  /** The time at which the result was last requested. */
  wantedAtMs: number;
  /** The time of the last slice. */
  advancedAtMs: number = Number.NEGATIVE_INFINITY;

  constructor(clock: Pick<Clock, "monotonicMs">, machines: () => readonly CounterMachine[], begin: () => Search) {
    this.#clock = clock;
    this.#machines = machines;
    this.#begin = begin;
    this.wantedAtMs = clock.monotonicMs();
  }

  /** Continues the search until it is complete, or until `endMs`. */
  advance(endMs: number): void {
    this.advancedAtMs = this.#clock.monotonicMs();
    if (this.#search === undefined) {
      this.#search = this.#begin();
      this.#left = this.#machines();
    }
    for (let [machine] = this.#left; machine !== undefined; [machine] = this.#left) {
      if (machine.isDiscarded || !machine.search(this.#search)) {
        this.#left = this.#left.slice(1);
        this.#search.rewind();
      }
      if (this.#left.length > 0 && this.#clock.monotonicMs() >= endMs) return;
    }
    this.found = this.#search;
    this.#search = undefined;
  }
}
