/**
 * Shows that the forecast pays off. On recorded days, the autoscaler asks for nodes earlier with it, so the cluster is
 * short of nodes for less time, and uses no more of them over the day (docs/design/sharding.md#autoscaler).
 */
import { readFileSync } from "node:fs";
import path from "node:path";
import { describe, expect, test } from "vitest";
import { type AutoscaleMemory, defaultAutoscaleSettings, recommend } from "../../src/autoscaler/autoscaler.ts";

const stepMs = 600_000;
const stepsPerDay = 144;
const learningDays = 7;
/** The number of steps from asking for a node until it is ready. */
const readyAfterSteps = 2;
const minNodes = 3;

function recorded(name: string): readonly number[] {
  const text = readFileSync(path.join(import.meta.dirname, "recorded", name), "utf8");
  return text.trim().split(/\s+/).map(Number);
}

interface Days {
  readonly wanted: readonly number[];
  readonly nodeHours: number;
  readonly minutesShort: number;
  readonly changes: number;
}

/** Replays a series whose busiest ten minutes need `peak` nodes. All results are per day. */
function live(series: readonly number[], peak: number, usesForecast: boolean): Days {
  const busiest = Math.max(...series);
  const settings = { ...defaultAutoscaleSettings, usesForecast };
  const wanted: number[] = [];
  let memory: AutoscaleMemory | undefined;
  let smooth = series[0] as number;
  for (const [step, load] of series.entries()) {
    smooth = (smooth + load) / 2;
    const busyShare = (smooth / busiest) * peak * settings.busyShareAim;
    memory = recommend(memory, step * stepMs, [{ busyShare, memoryShare: 0 }], { min: minNodes, max: 100 }, settings);
    wanted.push(memory.wanted);
  }
  const steps = series.map((_, step) => step).slice(learningDays * stepsPerDay);
  const days = steps.length / stepsPerDay;
  const ready = (step: number): number => Math.min(...wanted.slice(step - readyAfterSteps, step + 1));
  // The cluster is short of nodes above three quarters busy, because one failure would then overload the others.
  const isShort = (step: number): boolean => ((series[step] as number) / busiest) * peak > 1.25 * ready(step);
  return {
    wanted,
    nodeHours: steps.reduce((sum, step) => sum + (wanted[step] as number), 0) / 6 / days,
    minutesShort: (10 * steps.filter(isShort).length) / days,
    changes: steps.filter((step) => wanted[step] !== wanted[step - 1]).length / days,
  };
}

/** Returns by how many minutes the second run asks for the same number of nodes earlier in the day. */
function earlierBy(first: Days, second: Days, peak: number): number {
  const gains: number[] = [];
  for (let from = learningDays * stepsPerDay; from < first.wanted.length; from += stepsPerDay) {
    for (let nodes = minNodes + 1; nodes <= peak; nodes++) {
      const [without, withIt] = [first, second].map(({ wanted }) =>
        wanted.slice(from, from + stepsPerDay).findIndex((each) => each >= nodes),
      );
      if (without !== undefined && withIt !== undefined && without >= 0 && withIt >= 0) gains.push(without - withIt);
    }
  }
  return (10 * gains.reduce((sum, gain) => sum + gain, 0)) / gains.length;
}

const peaks = [4, 5, 6, 7, 8, 9, 10, 11, 12, 14];
const average = (values: readonly number[]): number => values.reduce((sum, each) => sum + each, 0) / values.length;

function compare(series: readonly number[]): {
  readonly without: Days;
  readonly with: Days;
  readonly earlierBy: number;
} {
  const pairs = peaks.map((peak) => [live(series, peak, false), live(series, peak, true)] as const);
  const mean = (of: 0 | 1): Days => ({
    wanted: [],
    nodeHours: average(pairs.map((pair) => pair[of].nodeHours)),
    minutesShort: average(pairs.map((pair) => pair[of].minutesShort)),
    changes: average(pairs.map((pair) => pair[of].changes)),
  });
  const earlier = average(pairs.map(([first, second], index) => earlierBy(first, second, peaks[index] as number)));
  return { without: mean(0), with: mean(1), earlierBy: earlier };
}

describe("the forecast", () => {
  test("on days with a shape: nodes come earlier, the cluster is short of them for half the time or less, and has no more", () => {
    const found = compare(recorded("departures.txt"));
    expect(found.earlierBy).toBeGreaterThan(10);
    expect(found.with.minutesShort).toBeLessThan(0.5 * found.without.minutesShort);
    expect(found.with.nodeHours).toBeLessThanOrEqual(found.without.nodeHours);
    expect(found.with.changes).toBeLessThan(found.without.changes);
  });

  test("on days without a shape, it does no harm", () => {
    const twoDays = recorded("web-server.txt").flatMap((hits) => Array.from({ length: 6 }, () => hits / 6));
    const found = compare(Array.from({ length: 7 }, () => twoDays).flat());
    expect(found.with.nodeHours).toBeLessThanOrEqual(1.001 * found.without.nodeHours);
    expect(found.with.changes).toBeLessThanOrEqual(found.without.changes);
  });
});
