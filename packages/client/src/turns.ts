/**
 * Gives callers their replies as if all calls went through one connection: in order, and those of a turn together.
 * Callers that were answered together call again together. Otherwise each reply would be divided among all lanes, again
 * and again, until the batches are tiny. No batch is sent later for this.
 */
import type { Clock } from "@quipu/core";

/** The batches of one turn of the event loop, at most one of each lane. */
export interface Turn {
  /** The lanes. In a turn of transactions, which all have one lane, their batches. */
  readonly lanes: Set<object>;
  /** For each batch that has ended, the function that tells its callers. */
  readonly answers: (() => void)[];
  /** True once its batches no longer wait for each other. */
  isReleased: boolean;
}

/**
 * Replies stop waiting for those of other lanes when the oldest turn has got none for this long. So a leader that hangs
 * delays other keys by no more than this, while many busy leaders may take longer together.
 */
const waitMsMax = 25;

export class Turns {
  readonly #clock: Pick<Clock, "endOfTurn" | "setTimer">;
  /** The turns whose callers wait, oldest first. */
  readonly #waiting: Turn[] = [];
  #present: Turn | undefined = undefined;
  #ofTransactions: Turn | undefined = undefined;
  /** The number of answers in `#waiting`. The timer runs while there are any. */
  #held = 0;
  #cancelTimer: (() => void) | undefined = undefined;

  constructor(clock: Pick<Clock, "endOfTurn" | "setTimer">) {
    this.#clock = clock;
  }

  /** Returns the turn of a new batch. One that `isAlone` may take long, so earlier ones do not wait for it. */
  join(lane: object, isAlone: boolean): Turn {
    let turn = this.#present;
    if (turn === undefined && !isAlone) this.#clock.endOfTurn(() => (this.#present = undefined));
    if (turn === undefined || isAlone || turn.lanes.has(lane) || turn.answers.length > 0) {
      turn = { lanes: new Set(), answers: [], isReleased: false };
      this.#waiting.push(turn);
    }
    turn.lanes.add(lane);
    this.#present = isAlone ? undefined : turn;
    return turn;
  }

  /** Returns the turn of a transaction on several slots. It shares it with those that were called right before it. */
  joinTransactions(batch: object): Turn {
    const turn = this.#ofTransactions;
    if (turn !== undefined && turn === this.#waiting.at(-1) && turn.answers.length === 0) {
      turn.lanes.add(batch);
      return turn;
    }
    this.#clock.endOfTurn(() => (this.#ofTransactions = undefined));
    return (this.#ofTransactions = this.join(batch, true));
  }

  /** Called once for each batch. */
  ended(turn: Turn, answer: () => void): void {
    if (turn.isReleased) return answer();
    turn.answers.push(answer);
    this.#held++;
    if (turn === this.#waiting[0]) this.#stopTimer();
    const open = this.#waiting.findIndex(({ answers, lanes }) => answers.length < lanes.size);
    this.#release(open < 0 ? this.#waiting.length : open);
    if (this.#held > 0)
      this.#cancelTimer ??= this.#clock.setTimer(waitMsMax, () => this.#release(this.#waiting.length));
  }

  /** Gives the answers of the oldest `count` turns. */
  #release(count: number): void {
    for (const turn of this.#waiting.splice(0, count)) {
      turn.isReleased = true;
      this.#held -= turn.answers.length;
      for (const answer of turn.answers) answer();
    }
    if (this.#held === 0) this.#stopTimer();
  }

  #stopTimer(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
  }
}
