/**
 * Invalidates what clients may still know of the changes that a recovered shard has lost
 * (docs/design/shard-recovery.md#the-new-state).
 */
import type { State } from "@quipu/tables/state";

/** Entries in one slice: about a millisecond. */
const sliceEntries = 5_000;

/**
 * Ends all sessions, and gives every key the state's position as its version, whether it exists or not. So no version
 * goes back, and a client that has seen a lost change finds the key changed. Pass it to {@link MachineView.search}.
 */
export class Invalidation {
  #id = 0;

  /** Does the next slice. Returns false after the last one. */
  scan(state: State): boolean {
    const { counters, sessions, lsn } = state;
    const end = Math.min(this.#id + sliceEntries, counters.idLimit);
    for (; this.#id < end; this.#id++) if (state.owns(this.#id)) counters.setVersion(this.#id, lsn, 0);
    if (this.#id < counters.idLimit) return true;
    counters.removals.addAll(lsn, 0);
    sessions.revokeAll();
    return false;
  }
}
