/**
 * The one budget of a node for what it sends without a request: events, messages, and the sections of its web page. One
 * record can give thousands of clients thousands of events each, and the node must answer other clients meanwhile.
 */
import type { Clock } from "@quipu/core";

/** The steps after which the node does other work: some ten milliseconds. */
export const stepsPerTurn = 100_000;
/** A sender that expects at least this many steps waits apart from those with little work. */
const longStepsMin = 5_000;
/** The steps for calling a sender, so that every turn ends. */
const callSteps = 10;

/** The senders that wait, oldest first, each with the steps that it expects. */
type Lane = Map<() => void, number>;

export class SendingTurns {
  readonly #clock: Pick<Clock, "setTimer">;
  /**
   * Each user has a lane for short work and one for long work. Lanes take turns, so a burst delays neither other users
   * nor the clients that have no part in it.
   */
  readonly #lanes = new Map<string, Lane>();
  /** The steps since the last pause. */
  #steps = 0;
  #isScheduled = false;

  constructor(clock: Pick<Clock, "setTimer">) {
    this.#clock = clock;
  }

  /**
   * Calls `send`, which causes about `steps` besides those that it spends itself: at once, or in a later turn if others have
   * done much. A function that is waiting already is called only once. `isLong` is for a sender that will spend much itself.
   */
  run(send: () => void, steps: number, owner?: string, isLong: boolean = steps >= longStepsMin): void {
    if (this.#isScheduled || this.isOver) return this.#wait(send, steps, owner, isLong);
    this.#steps += callSteps + steps;
    send();
  }

  /** Calls a sender again that has stopped with work left. Others go first. */
  resume(send: () => void, owner: string | undefined): void {
    this.#wait(send, 0, owner, true);
  }

  /** Notes work that a sender has done. */
  spend(steps: number): void {
    this.#steps += steps;
  }

  /** True if the running sender has to stop, and to {@link SendingTurns.resume}. */
  get isOver(): boolean {
    return this.#steps >= stepsPerTurn;
  }

  #wait(send: () => void, steps: number, owner: string | undefined, isLong: boolean): void {
    const name = `${isLong} ${owner ?? ""}`;
    const lane = this.#lanes.get(name) ?? new Map<() => void, number>();
    this.#lanes.set(name, lane.set(send, steps + (lane.get(send) ?? 0)));
    if (!this.#isScheduled) this.#schedule();
  }

  #schedule(): void {
    this.#isScheduled = true;
    this.#clock.setTimer(1, () => this.#nextTurn());
  }

  #nextTurn(): void {
    this.#steps = 0;
    for (const [name, lane] of this.#lanes) {
      for (const [send, steps] of lane) {
        lane.delete(send);
        this.#steps += callSteps + steps;
        send();
        if (this.isOver) break;
      }
      this.#lanes.delete(name);
      if (lane.size > 0) this.#lanes.set(name, lane);
      if (this.isOver) break;
    }
    this.#isScheduled = false;
    if (this.#lanes.size > 0) this.#schedule();
  }
}
