/**
 * Throttles a node's reading of its state for a backup. Each page blocks clients, so while they send commands, pages
 * are short and have pauses between them.
 */
import type { Clock } from "@quipu/core";

/** The number of entries in a page while clients are active. An entry takes 2 to 6 µs of the event loop. */
const busyPageLength = 32;
const idlePageLength = 500;
const pauseMs = 3;
/**
 * A node is idle if it has answered at most this many commands in `idleMs`. The threshold is low because long pages
 * slow clients down, which could make a busy node look idle. Also, a whole batch of the SDK counts as one command.
 */
const idleCommandsMax = 10;
const idleMs = 500;

/** Chooses the page length and the pauses for reading a state, from how busy the node is. */
export class Pace {
  readonly #clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly #commandsAnswered: () => number;
  /** The number of commands that were answered up to `#sinceMs`. */
  #answered: number;
  #sinceMs: number;
  #isBusy = true;

  /** `commandsAnswered` returns the number of commands that the node has answered so far. */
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
