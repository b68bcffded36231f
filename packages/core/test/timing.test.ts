/** Waits on a clock end at the right moment, and leave no timer behind. */
import { type Clock, sleep, withTimeout } from "@quipu/core";
import { expect, test } from "vitest";

function manualClock(): Pick<Clock, "setTimer"> & { readonly timers: Set<() => void> } {
  const timers = new Set<() => void>();
  const setTimer: Clock["setTimer"] = (_ms, callback) => {
    timers.add(callback);
    return () => void timers.delete(callback);
  };
  return { timers, setTimer };
}

test("sleep ends with its timer", async () => {
  const clock = manualClock();
  const sleeping = sleep(clock, 5).then(() => "woke");
  expect(await Promise.race([sleeping, Promise.resolve("asleep")])).toBe("asleep");
  for (const fire of clock.timers) fire();
  expect(await sleeping).toBe("woke");
});

test("withTimeout settles like its promise, or resolves to undefined when the timer fires first", async () => {
  const clock = manualClock();
  expect(await withTimeout(clock, 5, Promise.resolve(7))).toBe(7);
  await expect(withTimeout(clock, 5, Promise.reject(new Error("failed")))).rejects.toThrow("failed");
  expect(clock.timers.size).toBe(0);
  const late = withTimeout(clock, 5, new Promise(() => undefined));
  for (const fire of clock.timers) fire();
  expect(await late).toBeUndefined();
});
