/** Tracks the holds that a flush has outdated. */
import { databaseCount } from "../common/codec-fields.ts";
import { Int32Column } from "../storage/columns.ts";
import { skipCost } from "../storage/copied-entries.ts";
import type { HoldContent } from "./hold.ts";

/** The methods of the hold table that {@link LostNames} uses. */
interface Holds {
  database(id: number): number;
  /** Stores the outdated hold without its names. */
  rewrite(id: number): void;
}

/**
 * Tracks the holds that have reserved under names (held-counters.ts), and those among them that FLUSHDB has outdated
 * (docs/design/state-machine.md#flush).
 *
 * FLUSHDB deletes all counters, so these holds lose their amounts, as other holds do. There may be millions, so a flush
 * only increments a generation number. A reader of an outdated hold gets it without the names, and each replica
 * rewrites such holds at its own pace.
 */
export class LostNames {
  /** The number of outdated holds. */
  count = 0;
  readonly #holds: Holds;
  /** The generation of each database. It begins at 1, and grows with each flush. */
  readonly #generations = new Int32Array(databaseCount).fill(1);
  /** By database: the number of holds that have reserved under names in the current generation. */
  readonly #named = new Int32Array(databaseCount);
  /** By hold: the generation in which it reserved under names, or 0 if it did not. */
  readonly #takenIn = new Int32Column();
  /** No id below it is outdated. */
  #sweptBelow = 0;

  constructor(holds: Holds) {
    this.#holds = holds;
  }

  /** Registers the new content of a hold. */
  add(id: number, { amounts }: HoldContent): void {
    if (
      amounts.every(({ mark, stream }) => mark !== null && (stream?.later.every((each) => each.mark !== null) ?? true))
    )
      return;
    const database = this.#holds.database(id);
    this.#takenIn.ensure(id);
    this.#takenIn.set(id, this.#generations[database] as number);
    this.#named[database] = (this.#named[database] as number) + 1;
  }

  /** Unregisters a hold whose content is dropped. */
  delete(id: number): void {
    if (this.#takenIn.get(id) === 0) return;
    const database = this.#holds.database(id);
    if (this.has(id)) this.count--;
    else this.#named[database] = (this.#named[database] as number) - 1;
    this.#takenIn.set(id, 0);
  }

  flush(database: number): void {
    if (this.#named[database] === 0) return;
    this.count += this.#named[database] as number;
    this.#named[database] = 0;
    this.#generations[database] = (this.#generations[database] as number) + 1;
    this.#sweptBelow = 0;
  }

  /** True if the hold is outdated. */
  has(id: number): boolean {
    const generation = this.count === 0 ? 0 : this.#takenIn.get(id);
    return generation !== 0 && generation !== this.#generations[this.#holds.database(id)];
  }

  /** Rewrites up to `count` outdated holds. Returns how many of `count` are left. */
  sweep(count: number): number {
    let left = count;
    for (; left > 0 && this.count > 0; this.#sweptBelow++) {
      const isOutdated = this.has(this.#sweptBelow);
      if (isOutdated) this.#holds.rewrite(this.#sweptBelow);
      left -= isOutdated ? 1 : skipCost;
    }
    return Math.max(0, left);
  }
}
