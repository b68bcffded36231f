/** How fast a node reads its state for a backup. Clients wait for each page, so while they send commands, pages are short and have pauses between them. */
import type { Clock } from "@quipu/core";

/** An entry takes 2 to 6 µs of the event loop. */
const busyPageLength = 32;
const idlePageLength = 500;
const pauseMs = 3;
/**
 * A node is idle after it has answered no more commands than these in so long. The rate is low, because long pages slow clients down: with a
 * higher one, a busy node would look idle for that very reason. And a whole batch of the SDK counts as one command.
 */
const idleCommandsMax = 10;
const idleMs = 500;

export class Pace {
  readonly #clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly #commandsAnswered: () => number;
  /** Commands answered until `#sinceMs`. */
  #answered: number;
  #sinceMs: number;
  #isBusy = true;

  /** `commandsAnswered`: by the node so far. */
  constructor(clock: Pick<Clock, "setTimer" | "monotonicMs">, commandsAnswered: () => number) {
    this.#clock = clock;
    this.#commandsAnswered = commandsAnswered;
    this.#answered = commandsAnswered();
    this.#sinceMs = clock.monotonicMs();
  }

  get pageLength(): number {
    return this.#isBusy ? busyPageLength : idlePageLength;
  }

  async afterPage(): Promise<void> {
    const nowMs = this.#clock.monotonicMs();
    const answered = this.#commandsAnswered();
    const hasMany = answered - this.#answered > idleCommandsMax;
    if (hasMany || nowMs - this.#sinceMs >= idleMs) {
      this.#isBusy = hasMany;
      this.#answered = answered;
      this.#sinceMs = nowMs;
    }
    if (this.#isBusy) await new Promise<void>((resolve) => void this.#clock.setTimer(pauseMs, resolve));
  }
}
