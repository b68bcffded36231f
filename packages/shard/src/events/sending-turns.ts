/**
 * Spreads the sending of events over turns of the event loop. One record can give a thousand readers a thousand events
 * each, and the node must answer other clients meanwhile.
 */
import type { Clock } from "@quipu/core";

/** The number of events after which the node does other work: some ten milliseconds. */
const eventsPerTurn = 2_000;

export class SendingTurns {
  readonly #clock: Pick<Clock, "setTimer">;
  /** The senders that wait, oldest first, each with the number of its events. */
  readonly #waiting = new Map<() => void, number>();
  /** The number of events since the last pause. */
  #events = 0;

  constructor(clock: Pick<Clock, "setTimer">) {
    this.#clock = clock;
  }

  /**
   * Calls `send`, which sends about `events` events: at once, or in a later turn if others have sent many. A function that
   * is waiting already is called only once.
   */
  run(send: () => void, events: number): void {
    if (this.#waiting.size > 0 || this.#events >= eventsPerTurn) return this.runLater(send, events);
    this.#events += events;
    send();
  }

  /** Like {@link SendingTurns.run}, but never in this turn. Without `events`, the call ends its turn. */
  runLater(send: () => void, events: number = eventsPerTurn): void {
    if (this.#waiting.size === 0) this.#clock.setTimer(1, () => this.#nextTurn());
    this.#waiting.set(send, events + (this.#waiting.get(send) ?? 0));
  }

  #nextTurn(): void {
    const waiting = [...this.#waiting];
    this.#waiting.clear();
    this.#events = 0;
    const due: (() => void)[] = [];
    for (const [send, events] of waiting) {
      if (this.#events >= eventsPerTurn) this.runLater(send, events);
      else {
        this.#events += events;
        due.push(send);
      }
    }
    for (const send of due) send();
  }
}
