/** The window of a connection adapts to the time that its requests take, independently of the log's latency. */
import { expect, test } from "vitest";
import { StepWindow } from "../src/resp/base/step-window.ts";

/** Fills the window `rounds` times, and returns how many requests it took each time. */
function sizes(window: StepWindow, rounds: number, logMs: number, requestMs: number): readonly number[] {
  return Array.from({ length: rounds }, () => {
    let count = 0;
    for (; !window.isFull; count++) window.add(1, 0, 0);
    window.drained(logMs + count * requestMs);
    return count;
  });
}

test.each([1, 200])("grows for short scripts, and shrinks for long ones, on a log of %i ms", (logMs) => {
  const window = new StepWindow();
  expect(sizes(window, 8, logMs, 0.02)).toEqual([1, 2, 4, 8, 16, 32, 64, 64]);
  const [, ...later] = sizes(window, 20, logMs, 60);
  expect(Math.max(...later)).toBeLessThanOrEqual(2);
});

test("grows again after the log has become slower for good", () => {
  const window = new StepWindow();
  sizes(window, 8, 1, 0.02);
  expect(sizes(window, 20, 300, 0.02).at(-1)).toBe(64);
});
