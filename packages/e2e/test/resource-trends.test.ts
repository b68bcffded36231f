/** The verdict of an endurance run on a resource. */
import { liveMemory, problemOf, trendsOf } from "@quipu/testkit/chaos/resources";
import { expect, test } from "vitest";

const verdictOn = (amountAt: (at: number) => number): boolean | undefined =>
  trendsOf(Array.from({ length: 90 }, (_, at) => ({ memory: amountAt(at) })))[0]?.isLevel;

test("steady growth is a leak, but a warm-up and short peaks are not", () => {
  expect(verdictOn((at) => 200 + at)).toBe(false);
  expect(verdictOn((at) => 100 + 5 * Math.min(at, 25))).toBe(true);
  expect(verdictOn((at) => (at > 80 ? 900 : 200))).toBe(true);
});

test("live memory may not even grow slowly", () => {
  const samples = (step: number) =>
    Array.from({ length: 90 }, (_, at) => ({ memory: 60 + step * at, [liveMemory]: 60 + step * at }));
  expect(trendsOf(samples(0.12)).map(({ isLevel }) => isLevel)).toEqual([true, false]);
  expect(trendsOf(samples(0.02)).map(({ isLevel }) => isLevel)).toEqual([true, true]);
});

test("a resource without samples in one of the thirds does not pass", () => {
  expect(trendsOf([{ [liveMemory]: 1 }, {}, { [liveMemory]: 1 }])).toMatchObject([{ isLevel: false }]);
  const trends = trendsOf([{ disk: 1 }, { disk: 1 }, {}]);
  expect(trends).toMatchObject([{ resource: "disk", isLevel: false }]);
  expect(trends.map(problemOf)).toEqual(["disk has too few samples; run for longer"]);
});
