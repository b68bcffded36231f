/** `gather` runs the work soon after changes, however many come, and never twice at once. */
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { gather } from "../src/gather.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

test("changes that never pause are shown all the same", async () => {
  let runs = 0;
  const { changed, end } = gather(200, () => {
    runs++;
    return Promise.resolve();
  });
  for (let ms = 0; ms < 2_000; ms += 50) {
    changed();
    await vi.advanceTimersByTimeAsync(50);
  }
  expect(runs).toBe(10);
  changed();
  end();
  await vi.advanceTimersByTimeAsync(1_000);
  expect(runs).toBe(10);
});

test("a change while the work is in progress is worth another run, after it", async () => {
  const ends: (() => void)[] = [];
  const { changed } = gather(200, () => new Promise((resolve) => ends.push(resolve)));
  changed();
  await vi.advanceTimersByTimeAsync(200);
  changed();
  changed();
  await vi.advanceTimersByTimeAsync(1_000);
  expect(ends).toHaveLength(1);
  ends[0]?.();
  await vi.advanceTimersByTimeAsync(200);
  expect(ends).toHaveLength(2);
  ends[1]?.();
  await vi.advanceTimersByTimeAsync(1_000);
  expect(ends).toHaveLength(2);
});
