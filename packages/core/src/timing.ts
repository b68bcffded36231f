/** Waits on a {@link Clock}, so that tests and the simulator control the time. */
import type { Clock } from "./ports.ts";

type Timers = Pick<Clock, "setTimer">;

/** Resolves after `ms`. */
export function sleep(clock: Timers, ms: number): Promise<void> {
  return new Promise((resolve) => void clock.setTimer(ms, resolve));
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

/**
 * Checks a condition at once and then every `pollMs`. Resolves to true when it holds, or to false if it does not hold
 * after `timeoutMs`.
 */
export async function waitUntil(
  clock: Pick<Clock, "setTimer" | "monotonicMs">,
  { timeoutMs, pollMs }: { readonly timeoutMs: number; readonly pollMs: number },
  holds: () => Promise<boolean> | boolean,
): Promise<boolean> {
  const endMs = clock.monotonicMs() + timeoutMs;
  while (!(await holds())) {
    if (clock.monotonicMs() >= endMs) return false;
    await sleep(clock, pollMs);
  }
  return true;
}

/** The latest time that a `Date` can represent. */
export const dateMsMax = 8.64e15;
