/** Work after changes: soon, however many come, and never twice at once. */
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { gather } from "../src/gather.ts";

beforeEach(() => void vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] }));
afterEach(() => void vi.useRealTimers());

/** Never returns to the event loop. There, timers that earlier files of this worker have left would run, and go on with the fake time. */
async function advance(ms: number): Promise<void> {
  await Promise.resolve();
  vi.advanceTimersByTime(ms);
  await Promise.resolve();
}

test("changes that never pause are shown all the same", async () => {
  let runs = 0;
  const { changed, end } = gather(200, () => {
    runs++;
    return Promise.resolve();
  });
  for (let ms = 0; ms < 2_000; ms += 50) {
    changed();
    await advance(50);
  }
  expect(runs).toBe(10);
  changed();
  end();
  await advance(1_000);
  expect(runs).toBe(10);
});

test("a change while the work is under way is worth another run, after it", async () => {
  const ends: (() => void)[] = [];
  const { changed } = gather(200, () => new Promise((resolve) => ends.push(resolve)));
  changed();
  await advance(200);
  changed();
  changed();
  await advance(1_000);
  expect(ends).toHaveLength(1);
  ends[0]?.();
  await advance(200);
  expect(ends).toHaveLength(2);
  ends[1]?.();
  await advance(1_000);
  expect(ends).toHaveLength(2);
});
