/** Waits on a {@link Clock}, so that tests and the simulator control the time. */
import type { Clock } from "./ports.ts";

type Timers = Pick<Clock, "setTimer">;

/** The part of an `AbortSignal` that ends a wait. */
export interface WakeSignal {
  readonly aborted: boolean;
  addEventListener(type: "abort", listener: () => void): void;
  removeEventListener(type: "abort", listener: () => void): void;
}

/** Resolves after `ms`, or as soon as `signal` aborts. Never rejects, and leaves no timer or listener behind. */
export function sleep(clock: Timers, ms: number, signal?: WakeSignal): Promise<void> {
  return new Promise((resolve) => {
    if (signal?.aborted === true) return resolve();
    const wake = (): void => {
      cancel();
      signal?.removeEventListener("abort", wake);
      resolve();
    };
    const cancel = clock.setTimer(ms, wake);
    signal?.addEventListener("abort", wake);
  });
}

/**
 * Settles like `promise`, or resolves to undefined if that takes longer than `ms`. The work behind `promise` continues,
 * and a later failure of it is ignored.
 */
export function withTimeout<Result>(clock: Timers, ms: number, promise: Promise<Result>): Promise<Result | undefined> {
  let cancel: () => void;
  const late = new Promise<undefined>((resolve) => (cancel = clock.setTimer(ms, () => resolve(undefined))));
  return Promise.race([promise, late]).finally(() => cancel());
}
