/** The own bounds of counters, which override their rules, by counter id. Few counters have any. */
import type { Int64 } from "@quipu/core";
import { type BoundEnd, maximumEnd, minimumEnd } from "../common/counter-entry.ts";
import { Float64Column, IdMap } from "../storage/columns.ts";

export class OwnBounds {
  /** The bounds as doubles. NaN means that the bound is in #bigs. */
  readonly #bounds = new Float64Column(2);
  readonly #bigs = new IdMap<bigint>();

  /** Returns the bound. The counter must have one at this end. */
  get(id: number, end: BoundEnd): Int64 {
    const bound = this.#bounds.get(id, end);
    return Number.isNaN(bound) ? (this.#bigs.get(id * 2 + end) as bigint) : bound;
  }

  set(id: number, end: BoundEnd, bound: Int64 | null): void {
    this.#bigs.delete(id * 2 + end);
    if (bound === null) return;
    this.#bounds.ensure(id);
    this.#bounds.set(id, typeof bound === "number" ? bound : Number.NaN, end);
    if (typeof bound === "bigint") this.#bigs.set(id * 2 + end, bound);
  }

  forget(id: number): void {
    if (this.#bigs.size === 0) return;
    this.#bigs.delete(id * 2 + minimumEnd);
    this.#bigs.delete(id * 2 + maximumEnd);
  }
}
