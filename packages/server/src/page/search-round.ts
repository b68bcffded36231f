/** A search over the counters or holds of a node, in slices. When it is complete, it begins again, so that its result stays new. */
import type { Clock } from "@quipu/core";
import type { CounterMachine, LeastLeftSearch, OldestHoldsSearch } from "@quipu/state";

export class SearchRound<Search extends LeastLeftSearch | OldestHoldsSearch> {
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #machines: () => readonly CounterMachine[];
  readonly #begin: () => Search;
  /** Those that the present search has yet to look at. */
  #left: readonly CounterMachine[] = [];
  #search: Search | undefined;
  /** The last complete one. */
  found: Search | undefined;
  /** When somebody wanted to see it last. */
  wantedAtMs: number;
  /** When it went on last. */
  lookedAtMs: number = Number.NEGATIVE_INFINITY;

  constructor(clock: Pick<Clock, "monotonicMs">, machines: () => readonly CounterMachine[], begin: () => Search) {
    this.#clock = clock;
    this.#machines = machines;
    this.#begin = begin;
    this.wantedAtMs = clock.monotonicMs();
  }

  /** Goes on until the search is complete, or it is `endMs`. */
  look(endMs: number): void {
    this.lookedAtMs = this.#clock.monotonicMs();
    if (this.#search === undefined) {
      this.#search = this.#begin();
      this.#left = this.#machines();
    }
    for (let [machine] = this.#left; machine !== undefined; [machine] = this.#left) {
      if (!machine.search(this.#search)) {
        this.#left = this.#left.slice(1);
        this.#search.rewind();
      }
      if (this.#left.length > 0 && this.#clock.monotonicMs() >= endMs) return;
    }
    this.found = this.#search;
    this.#search = undefined;
  }
}
