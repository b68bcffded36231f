/** How fast a node reads its state for a backup. Clients wait for each page, so while they send commands, pages are short and have pauses between them. */
import type { Clock } from "@quipu/core";

/** An entry takes 2 to 6 µs of the event loop. With 128 entries, the p99 of clients is more than twice what it is without a backup. */
const busyPageLength = 32;
const idlePageLength = 500;
const pauseMs = 3;
/** A node is busy if it has answered more commands than these in so long. A few would not notice a pause, and must not make a backup slow. */
const idleCommandsMax = 5;
const busyMs = 50;

export class Pace {
  readonly #clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly #commandsAnswered: () => number;
  #answered: number;
  #lookedMs: number;
  #isBusy = true;

  /** `commandsAnswered`: by the node so far. */
  constructor(clock: Pick<Clock, "setTimer" | "monotonicMs">, commandsAnswered: () => number) {
    this.#clock = clock;
    this.#commandsAnswered = commandsAnswered;
    this.#answered = commandsAnswered();
    this.#lookedMs = clock.monotonicMs();
  }

  get pageLength(): number {
    return this.#isBusy ? busyPageLength : idlePageLength;
  }

  async afterPage(): Promise<void> {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - this.#lookedMs >= busyMs) {
      const answered = this.#commandsAnswered();
      this.#isBusy = answered - this.#answered > idleCommandsMax;
      this.#answered = answered;
      this.#lookedMs = nowMs;
    }
    if (this.#isBusy) await new Promise<void>((resolve) => void this.#clock.setTimer(pauseMs, resolve));
  }
}
