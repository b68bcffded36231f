/** The number of nodes that the autoscaler wants, and the reasons that it gives. */
import { describe, expect, test } from "vitest";
import {
  type AutoscaleMemory,
  type NodeLoad,
  usefulNodes,
  recommend,
  type Recommendation,
} from "../../src/autoscaler/autoscaler.ts";
import { expectedUntil, learn, noShape, slotsPerDay } from "../../src/autoscaler/day-shape.ts";

const minuteMs = 60_000;
const limits = { min: 3, max: 9 };

const nodes = (count: number, busyShare: number, memoryShare: number = 0): readonly NodeLoad[] =>
  Array.from({ length: count }, () => ({ busyShare, memoryShare }));

/** Runs the autoscaler with a constant load for some minutes. */
function after(
  minutes: number,
  memory: AutoscaleMemory | undefined,
  load: readonly NodeLoad[],
  fromMs = 0,
): Recommendation {
  let last = recommend(memory, fromMs, load, limits);
  for (let minute = 1; minute <= minutes; minute++) last = recommend(last, fromMs + minute * minuteMs, load, limits);
  return last;
}

describe("more nodes", () => {
  test("are wanted at once if the present ones are too busy", () => {
    expect(recommend(undefined, 0, nodes(3, 0.9), limits)).toMatchObject({
      wanted: 5,
      reason: "the nodes are busy 90% of the time, and the target is 60%",
    });
  });

  test("are wanted if the memory fills up", () => {
    expect(recommend(undefined, 0, nodes(3, 0.1, 0.9), limits)).toMatchObject({
      wanted: 4,
      reason: "the nodes should use at most 70% of their memory",
    });
  });

  test("are not wanted beyond the limit, and it says so", () => {
    const { wanted, reason } = recommend(undefined, 0, nodes(9, 0.9), limits);
    expect(wanted).toBe(9);
    expect(reason).toMatch(/; that needs 14 nodes, but the maximum is 9$/);
  });

  test.each([
    { shards: 1, load: { busyShare: 0.2, memoryShare: 0.75 }, most: 3 },
    { shards: 1, load: { busyShare: 0.65, memoryShare: 0.1 }, most: 3 },
    { shards: 3, load: { busyShare: 0.2, memoryShare: 0.75 }, most: 6 },
    { shards: 12, load: { busyShare: 0.65, memoryShare: 0.1 }, most: 9 },
  ])("are not wanted if $shards shards give more than $most nothing to do", ({ shards, load, most }) => {
    const useful = { ...limits, useful: usefulNodes(shards, 3) };
    let last: Recommendation | undefined;
    // The worst case: each node has as much to do as before, however many there are.
    for (let minute = 0; minute < 120; minute++) {
      last = recommend(
        last,
        minute * minuteMs,
        Array.from({ length: last?.wanted ?? 3 }, () => load),
        useful,
      );
    }
    expect(last?.wanted).toBe(most);
    if (most < limits.max) expect(last?.reason).toContain(`too few shards to use more than ${most}`);
  });

  test("that have nothing to do are given back after some time, but not below the limit", () => {
    const load = nodes(6, 0.2, 0.75);
    const before = after(0, undefined, load);
    const wanted = (minutes: number, min: number): number => {
      let last: Recommendation = before;
      for (let minute = 1; minute <= minutes; minute++) {
        last = recommend(last, minute * minuteMs, load, { min, max: 9, useful: 3 });
      }
      return last.wanted;
    };
    expect([wanted(10, 3), wanted(30, 3), wanted(30, 5)]).toEqual([7, 3, 5]);
  });
});

describe("fewer nodes", () => {
  const busy = after(0, undefined, nodes(6, 0.55));

  test("are wanted only after fewer would have done for some time", () => {
    const early = after(20, busy, nodes(6, 0.3));
    expect(early).toMatchObject({ wanted: 6, reason: "5 would be enough; scaling down in 60 s" });
    expect(after(1, early, nodes(6, 0.3), 20 * minuteMs).wanted).toBe(5);
  });

  test("are as many as the busiest moment of that time took", () => {
    const before = after(10, busy, nodes(6, 0.2));
    const peak = after(3, before, nodes(6, 0.45), 10 * minuteMs);
    expect(after(10, peak, nodes(6, 0.2), 13 * minuteMs).wanted).toBe(5);
  });

  test("are never below the limit", () => {
    const idle = after(30, busy, nodes(6, 0.01));
    expect(idle.wanted).toBe(3);
    expect(idle.reason).toMatch(/; the minimum is 3$/);
  });
});

describe("the shape of the day", () => {
  const dayMs = 24 * 60 * minuteMs;
  /** Busy from 8 to 18 o'clock. */
  const demandAt = (nowMs: number): number =>
    (nowMs % dayMs) / dayMs > 1 / 3 && (nowMs % dayMs) / dayMs < 3 / 4 ? 6 : 1;

  test("is learned, and says what comes next; before it is known, it says nothing", () => {
    let shape = noShape;
    expect(expectedUntil(shape, 0, minuteMs)).toBeUndefined();
    for (let nowMs = 0; nowMs < 3 * dayMs; nowMs += 5 * minuteMs) shape = learn(shape, nowMs, demandAt(nowMs));
    expect(shape.averages).toHaveLength(slotsPerDay);
    expect(expectedUntil(shape, 3 * dayMs + 7 * 60 * minuteMs, 3 * dayMs + 7.5 * 60 * minuteMs)).toBeCloseTo(1, 0);
    expect(expectedUntil(shape, 3 * dayMs + 7.9 * 60 * minuteMs, 3 * dayMs + 8.4 * 60 * minuteMs)).toBeGreaterThan(4);
  });

  test("makes the autoscaler want nodes before the load is there, and it says why", () => {
    let memory: Recommendation | undefined;
    const load = (nowMs: number): readonly NodeLoad[] => [{ busyShare: 0.6 * demandAt(nowMs), memoryShare: 0 }];
    for (let nowMs = 0; nowMs < 3.32 * dayMs; nowMs += 5 * minuteMs)
      memory = recommend(memory, nowMs, load(nowMs), limits);
    expect(memory?.wanted).toBeGreaterThanOrEqual(5);
    expect(memory?.reason).toBe("at this time of day the load usually rises within 30 minutes");
  });

  test("survives a clock that is set back, and a pause of a day", () => {
    let shape = noShape;
    for (const nowMs of [5 * dayMs, 0, 3 * dayMs, 3 * dayMs + 1, 2.5 * dayMs]) shape = learn(shape, nowMs, 2);
    expect(shape.averages.every((each) => each === null || each === 2)).toBe(true);
    expect(shape.level).toBeCloseTo(1);
  });
});
