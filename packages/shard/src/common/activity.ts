/**
 * Tells a node's background work whether anything is going on, so that an idle node need not keep looking
 * (docs/design/ordinary-load.md#rest).
 *
 *              a round without a stir, here and on the other nodes
 *     awake ───────────────────────────────────────────────────────► resting: controllers look only every few seconds
 *           ◄───────────────────────────────────────────────────────
 *              a record, a message of a group, a change of the topology, any trouble
 */

/** A node is calm after this many whole rounds without a stir. */
const calmRounds = 1;

export class Activity {
  #roundsUnstirred = 0;
  #isResting = false;
  readonly #sleepers = new Set<() => void>();

  /** True if nothing has happened on this node lately. */
  get isCalm(): boolean {
    return this.#roundsUnstirred > calmRounds;
  }

  /** True if this node and all others are calm. */
  get isResting(): boolean {
    return this.#isResting;
  }

  /** Records that something has happened on this node, or is still in progress. It is cheap enough for every record. */
  readonly stir = (): void => {
    this.#roundsUnstirred = 0;
    if (this.#isResting) this.wake();
  };

  /** Ends the rest because something has happened on another node. */
  wake(): void {
    this.#isResting = false;
    const sleepers = [...this.#sleepers];
    this.#sleepers.clear();
    for (const sleeper of sleepers) sleeper();
  }

  /** Ends a round, which lasts from one report of the node to the next. */
  endRound(areOthersCalm: boolean): void {
    this.#roundsUnstirred += 1;
    if (this.isCalm && areOthersCalm) this.#isResting = true;
    else this.wake();
  }

  /** Calls `onWake` once, when the current rest ends. Returns a function that cancels this. */
  untilWoken(onWake: () => void): () => void {
    this.#sleepers.add(onWake);
    return () => void this.#sleepers.delete(onWake);
  }
}
