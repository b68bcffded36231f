/** The points of the charts on a page that stays open. */
import { expect, test } from "vitest";
import { joinPoints, type Point, readAfter } from "../src/points.ts";

const stepMs = 10_000;
const dayMs = 86_400_000;

/** As a node has them. */
function pointsOf(nowMs: number): readonly Point[] {
  const fineMs = nowMs - 180 * stepMs;
  const coarse = Array.from({ length: 360 }, (_, index) => [fineMs - (360 - index) * 240_000, 1]);
  return [...coarse, ...Array.from({ length: 180 }, (_, index) => [fineMs + (index + 1) * stepMs, 2])];
}

test("a page that is open for hours still shows the whole day, with one small answer at a time", () => {
  let present: readonly Point[] = [];
  let sent = 0;
  const beginMs = 1_800_000_000_000;
  for (let nowMs = beginMs; nowMs < beginMs + dayMs / 4; nowMs += stepMs) {
    const afterMs = readAfter(present);
    const found = pointsOf(nowMs).filter(([atMs]) => (atMs ?? 0) > afterMs);
    sent += found.length;
    present = joinPoints(present, found, afterMs);
    expect(present.at(-1)?.[0]).toBe(nowMs);
    expect(nowMs - (present[0]?.[0] ?? 0)).toBeGreaterThan(0.95 * dayMs);
    expect(present.length).toBeLessThanOrEqual(600);
  }
  expect(sent / (dayMs / 4 / stepMs)).toBeLessThan(15);
});

test("answers that come in another order add nothing twice", () => {
  const present = [[10, 1]];
  const later = joinPoints(
    present,
    [
      [20, 2],
      [30, 3],
    ],
    10,
  );
  expect(joinPoints(later, [[20, 2]], 10)).toEqual([
    [10, 1],
    [20, 2],
    [30, 3],
  ]);
});
