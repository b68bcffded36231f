/**
 * Tells a node's background work whether anything is going on, so that an idle node need not keep looking
 * (docs/design/ordinary-load.md#rest).
 *
 *              this node and all others have been calm
 *     awake ───────────────────────────────────────────────────────► resting: controllers look only every few seconds
 *           ◄───────────────────────────────────────────────────────
 *              a record, a message of a group, a change of the topology, any trouble
 */

/** Half a minute: longer than controllers wait before they trust a node that has returned, or a new leader. */
const alertRoundsDefault = 60;
/** The current round, and one whole round. */
const stirRounds = 2;

export class Activity {
  readonly #alertRounds: number;
  /** The number of rounds that must end before the node is calm. */
  #roundsLeft: number;
  #isResting = false;
  readonly #sleepers = new Set<() => void>();

  constructor(alertRounds: number = alertRoundsDefault) {
    this.#roundsLeft = this.#alertRounds = alertRounds;
  }

  /** True if nothing has happened on this node lately. */
  get isCalm(): boolean {
    return this.#roundsLeft === 0;
  }

  /** True if this node and all others are calm. */
  get isResting(): boolean {
    return this.#isResting;
  }

  /** Records work for clients. It is cheap enough for every record. */
  readonly stir = (): void => {
    if (this.#roundsLeft < stirRounds) this.#roundsLeft = stirRounds;
    if (this.#isResting) this.wake();
  };

  /** Records a change of the cluster, or trouble. The node stays awake for the steps that follow it after a wait. */
  alert(): void {
    this.#roundsLeft = this.#alertRounds;
    this.stir();
  }

  /** Ends the rest because something has happened on another node. */
  wake(): void {
    this.#isResting = false;
    const sleepers = [...this.#sleepers];
    this.#sleepers.clear();
    for (const sleeper of sleepers) sleeper();
  }

  /** Ends a round, which lasts from one report of the node to the next. */
  endRound(areOthersCalm: boolean): void {
    this.#roundsLeft = Math.max(0, this.#roundsLeft - 1);
    if (this.isCalm && areOthersCalm) this.#isResting = true;
    else this.wake();
  }

  /** Calls `onWake` once, when the current rest ends. Returns a function that cancels this. */
  untilWoken(onWake: () => void): () => void {
    this.#sleepers.add(onWake);
    return () => void this.#sleepers.delete(onWake);
  }
}
