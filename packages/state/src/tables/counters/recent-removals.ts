/**
 * The names of recently removed keys, for watchers that missed the removal (docs/design/interfaces.md#events). This is
 * not part of the state: each replica remembers what it has applied since it started.
 */
import type { Lsn } from "@quipu/core";
import type { KeyName } from "../../common/keys.ts";

export interface Removal extends KeyName {
  readonly lsn: Lsn;
}

/** The fewest recent removals that are remembered. At most twice as many are. */
export const removalsRemembered = 4_096;

export class RecentRemovals {
  #removals: Removal[] = [];
  /** All removals after this position are remembered. */
  since = 0;

  add(removal: Removal): void {
    if (this.#removals.length === 2 * removalsRemembered) {
      this.since = Math.max(this.since, (this.#removals[removalsRemembered - 1] as Removal).lsn);
      this.#removals = this.#removals.slice(removalsRemembered);
    }
    this.#removals.push(removal);
  }

  /** Returns the removals after `lsn`, the oldest first. */
  after(lsn: number): readonly Removal[] {
    return this.#removals.filter((removal) => removal.lsn > lsn);
  }
}
