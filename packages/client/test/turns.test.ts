/** How long the replies of a turn wait for each other. */
import { expect, onTestFinished, test, vi } from "vitest";
import { Turns } from "../src/turns.ts";

test("replies stay together while more keep coming, and wait 25 ms for a leader that hangs", () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const turns = new Turns({
    endOfTurn: () => undefined,
    setTimer: (delayMs, callback) => {
      const timer = setTimeout(callback, delayMs);
      return () => clearTimeout(timer);
    },
  });
  let answers = 0;
  const batches = Array.from({ length: 4 }, () => turns.join({}, false));
  for (const turn of batches.slice(1)) {
    turns.ended(turn, () => answers++);
    vi.advanceTimersByTime(24);
  }
  expect(answers).toBe(0);
  vi.advanceTimersByTime(1);
  expect(answers).toBe(3);
});
