/**
 * Tells a node's background work whether the cluster is changing, so that it need not keep looking
 * (docs/design/ordinary-load.md#rest).
 *
 *              this node and all others have been calm
 *     awake ───────────────────────────────────────────────────────► resting: controllers look only every few seconds
 *           ◄───────────────────────────────────────────────────────
 *              a change of the topology, of a leader, of users, settings or rules; any trouble
 *
 * Work for clients does not end the rest. It is a {@link Stimulus}, which wakes only the controllers that name it.
 */

export type Stimulus =
  /** Any record or answered command. */
  | "traffic"
  /** Enough traffic to matter to the planner, or to fill the memory soon. */
  | "load"
  /** A transaction or a hold over shards that another node may have to end. */
  | "transactions"
  /** A client that lists keys. */
  | "scans";

/** Half a minute: longer than controllers wait before they trust a node that has returned, or a new leader. */
const alertRoundsDefault = 60;
/** The current round, and one whole round. */
const roundsMin = 2;

export class Activity {
  readonly #alertRounds: number;
  /** The number of rounds that must end before the node is calm. */
  #roundsLeft: number;
  #isResting = false;
  /** The stimuli that last, each with the number of rounds that it has left. */
  readonly #stimuli = new Map<Stimulus, number>();
  readonly #sleepers = new Map<() => void, Stimulus | undefined>();

  constructor(alertRounds: number = alertRoundsDefault) {
    this.#roundsLeft = this.#alertRounds = alertRounds;
  }

  /** True if this node has seen no change of the cluster and no trouble lately. */
  get isCalm(): boolean {
    return this.#roundsLeft === 0;
  }

  /** True if this node and all others are calm, whatever their clients do. */
  get isResting(): boolean {
    return this.#isResting;
  }

  /** True if work that follows from `stimulus` can rest too. */
  restsFrom(stimulus: Stimulus | undefined): boolean {
    return this.#isResting && (stimulus === undefined || !this.#stimuli.has(stimulus));
  }

  /** Records work for clients. It is cheap enough for every record. */
  stir(stimulus: Stimulus): void {
    const roundsLeft = this.#stimuli.get(stimulus);
    if (roundsLeft === roundsMin) return;
    this.#stimuli.set(stimulus, roundsMin);
    if (roundsLeft === undefined) this.#wakeSleepers((awaited) => awaited === stimulus);
  }

  /** Records a change of the cluster, or trouble. The node stays awake for the steps that follow it after a wait. */
  alert(): void {
    this.#roundsLeft = this.#alertRounds;
    this.alertBriefly();
  }

  /** Records what may be the beginning of trouble, and leaves nothing to do once it has passed. */
  alertBriefly(): void {
    this.#roundsLeft = Math.max(this.#roundsLeft, roundsMin);
    this.wake();
  }

  /** Ends the rest because something has happened on another node. */
  wake(): void {
    this.#isResting = false;
    this.#wakeSleepers(() => true);
  }

  /** Ends a round, which lasts from one report of the node to the next. */
  endRound(areOthersCalm: boolean): void {
    for (const [stimulus, roundsLeft] of this.#stimuli) {
      if (roundsLeft > 1) this.#stimuli.set(stimulus, roundsLeft - 1);
      else this.#stimuli.delete(stimulus);
    }
    this.#roundsLeft = Math.max(0, this.#roundsLeft - 1);
    if (this.isCalm && areOthersCalm) this.#isResting = true;
    else this.wake();
  }

  /** Calls `onWake` once, when the current rest ends or `stimulus` begins. Returns a function that cancels this. */
  untilWoken(onWake: () => void, stimulus?: Stimulus): () => void {
    this.#sleepers.set(onWake, stimulus);
    return () => void this.#sleepers.delete(onWake);
  }

  #wakeSleepers(isWoken: (awaited: Stimulus | undefined) => boolean): void {
    for (const [sleeper, awaited] of [...this.#sleepers]) {
      if (isWoken(awaited) && this.#sleepers.delete(sleeper)) sleeper();
    }
  }
}
