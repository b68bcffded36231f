/** The time and the timers of the web platform. */
import type { Clock } from "@quipu/core";
import { setTimer } from "../timer.ts";

export const webClock: Omit<Clock, "endOfTurn"> = {
  monotonicMs: () => performance.now(),
  wallMs: () => Date.now(),
  setTimer,
};

/** Returns a function that tells the time since now. It errs upward: the monotonic clock stops while a machine sleeps. */
export function stopwatch(): () => number {
  const monotonicMs = webClock.monotonicMs();
  const wallMs = webClock.wallMs();
  return () => Math.max(webClock.monotonicMs() - monotonicMs, webClock.wallMs() - wallMs);
}
