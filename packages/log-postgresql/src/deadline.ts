/** A deadline that moves with every statement, without a new timer each time. */
import type { Clock } from "@quipu/core";

export class Deadline {
  readonly #clock: Clock;
  #due: { readonly atMs: number; readonly action: () => void } | undefined;
  /** Fires no later than `#due`. */
  #timer: { readonly atMs: number; readonly cancel: () => void } | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Calls `action` at the monotonic time `atMs`, instead of what was set before. */
  set(atMs: number, action: () => void): void {
    this.#due = { atMs, action };
    if (this.#timer !== undefined && this.#timer.atMs <= atMs) return;
    this.#timer?.cancel();
    this.#timer = { atMs, cancel: this.#clock.setTimer(atMs - this.#clock.monotonicMs(), () => this.#fire(atMs)) };
  }

  cancel(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
    this.#due = undefined;
  }

  #fire(firedAtMs: number): void {
    const due = this.#due;
    this.#timer = undefined;
    if (due === undefined) return;
    if (due.atMs > firedAtMs) this.set(due.atMs, due.action);
    else due.action();
  }
}
