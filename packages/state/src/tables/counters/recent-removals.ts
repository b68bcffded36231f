/**
 * Names of the keys that were removed lately, for those who missed it (decision 0052). This is no part of the state: each replica remembers
 * what it has applied since it was started.
 */
import type { Lsn } from "@quipu/core";
import type { KeyName } from "../../common/keys.ts";

export interface Removal extends KeyName {
  readonly lsn: Lsn;
}

/** At least so many are remembered, and at most twice as many. */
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

  /** The oldest first. */
  after(lsn: number): readonly Removal[] {
    return this.#removals.filter((removal) => removal.lsn > lsn);
  }
}
