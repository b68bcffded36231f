/** The gauges of a node's health tell a sickness from distance, load and single accidents. */
import type { PeerStatus } from "@quipu/core";
import { ManualClock } from "@quipu/shard/testing";
import { describe, expect, test } from "vitest";
import { HealthWatch, type HealthWatchOptions } from "../src/health/health-watch.ts";
import { LinkDelays } from "../src/health/link-delays.ts";
import { ProcessPauses } from "../src/health/process-pauses.ts";
import type { NodeReport } from "../src/peers/node-report.ts";

describe("a process", () => {
  /** Returns the first reading with a lag, or the last. `resumesAt` gives the time at which a timer that is due really fires. */
  function readingOf(resumesAt: (dueMs: number) => number, cpuShare: number): ProcessPauses["reading"] {
    let [nowMs, next] = [0, { dueMs: 0, callback: (): void => undefined }];
    const setTimer = (delayMs: number, callback: () => void): (() => void) => {
      next = { dueMs: nowMs + delayMs, callback };
      return () => undefined;
    };
    const pauses = new ProcessPauses({ monotonicMs: () => nowMs, setTimer }, () => cpuShare * nowMs);
    while (nowMs < 20_000 && pauses.reading.lag === undefined) {
      nowMs = resumesAt(next.dueMs);
      next.callback();
    }
    return pauses.reading;
  }
  const isStarved = (...given: Parameters<typeof readingOf>): boolean => readingOf(...given).lag !== undefined;
  const runsFor = (runMs: number, periodMs: number) => (dueMs: number) =>
    dueMs % periodMs < runMs ? dueMs : Math.ceil(dueMs / periodMs) * periodMs;

  test.each([
    ["with a tenth of each 100 ms", runsFor(10, 100), 0.1, true],
    ["with a quarter of each second", runsFor(250, 1_000), 0.02, true],
    ["with a tenth of each 3 s", runsFor(300, 3_000), 0.02, true],
    [
      "with a third of each 1.5 s, which begins with a backlog",
      (dueMs: number) => runsFor(500, 1_500)(dueMs) + (dueMs % 1_500 <= 10 ? 30 : 0),
      0.02,
      true,
    ],
    ["that is busy with turns of 100 ms", runsFor(1, 100), 0.4, false],
    ["that is paused for a fifth of the time", runsFor(800, 1_000), 0, false],
    [
      "that is frozen once, and stutters afterwards",
      (dueMs: number) => (dueMs < 1_000 || dueMs > 6_200 ? dueMs : Math.max(6_000, dueMs + 20)),
      0,
      false,
    ],
    [
      "that is frozen once, and is slow for a second afterwards",
      (dueMs: number) => (dueMs < 1_000 || dueMs > 5_000 ? dueMs : Math.max(4_000, dueMs + 90)),
      0.05,
      false,
    ],
  ])("%s", (_, resumesAt, cpuShare, expected) => expect(isStarved(resumesAt, cpuShare)).toBe(expected));

  test("that gets only a little more than a starved one does not look far better off", () => {
    const [starved, other] = [readingOf(runsFor(10, 100), 0.1), readingOf(runsFor(10, 100), 0.16)];
    expect([starved.lag !== undefined, other.lag !== undefined]).toEqual([true, false]);
    expect(other.delayMs).toBeGreaterThan(starved.delayMs / 2);
  });

  test("that was paused once, and briefly, is soon left alone", () => {
    let timers = 0;
    isStarved((dueMs) => dueMs + (++timers === 1 ? 20 : 0), 0);
    expect(timers).toBeLessThanOrEqual(85);
  });
});

describe("a network", () => {
  function isBad(roundTripsMs: (nowMs: number) => readonly number[], pauseMs: number): boolean {
    const links = new LinkDelays();
    for (let nowMs = 0; nowMs < 20_000; nowMs += 500) {
      const peers = roundTripsMs(nowMs).map((roundTripMs, at) => ({ name: `n${at}`, roundTripMs }) as PeerStatus);
      links.sample(nowMs, peers, pauseMs);
      if (links.reading?.lag !== undefined) return true;
    }
    return false;
  }
  const both = (roundTripMs: number): readonly number[] => [roundTripMs, roundTripMs];

  test.each([
    ["that has become slow", (nowMs: number) => both(nowMs < 5_000 ? 1 : 100), 0, true],
    ["that stalls for half of the time", (nowMs: number) => both(nowMs % 2_000 < 1_000 ? 1 : 500), 0, true],
    ["that was always slower than any distance", () => both(900), 0, true],
    ["of a node in another region", () => both(150), 0, false],
    ["with one slow peer", (nowMs: number) => [1, nowMs < 5_000 ? 1 : 900], 0, false],
    ["that stalls once", (nowMs: number) => both(nowMs >= 5_000 && nowMs < 7_000 ? nowMs - 4_500 : 1), 0, false],
    ["of a busy process", (nowMs: number) => both(nowMs < 5_000 ? 1 : 200), 100, false],
  ])("%s", (_, roundTripsMs, pauseMs, expected) => expect(isBad(roundTripsMs, pauseMs)).toBe(expected));
});

describe("a connection to the datastore", () => {
  /** Returns true if it ever lags. The process is busy for each whole turn of its event loop. */
  async function isSlow(readMs: number, turnMs: number): Promise<boolean> {
    let [nowMs, timer] = [0, { dueMs: Infinity, callback: (): void => undefined }];
    const setTimer = (delayMs: number, callback: () => void): void =>
      void (timer = { dueMs: nowMs + delayMs, callback });
    const options = { clock: { monotonicMs: () => nowMs, setTimer }, machine: { cpuMs: () => nowMs } };
    const watch = new HealthWatch({ ...options, node: () => undefined } as unknown as HealthWatchOptions);
    watch.check({ peers: [], othersNow: [{} as NodeReport] });
    for (let end = (): void => undefined; nowMs < 8_000; nowMs += turnMs) {
      if (timer.dueMs <= nowMs) timer.callback();
      if (watch.report.lagMs !== undefined) return true;
      if (nowMs % readMs !== 0) continue;
      end();
      await Promise.resolve();
      void watch.datastoreReads.time(new Promise<void>((resolve) => (end = resolve)));
    }
    return false;
  }

  test.each([
    ["that is slow", 600, 10, true],
    ["of a busy process", 600, 200, false],
    ["of a very busy process", 1_200, 400, false],
    ["that hangs in a very busy process", 8_000, 1_000, true],
  ])("%s", async (_, readMs, turnMs, expected) => expect(await isSlow(readMs, turnMs)).toBe(expected));
});

test.each([
  [1, 100],
  [100, undefined],
])("commits of 100 ms are blamed on the disk only if the turns are short (%i ms)", async (turnMs, lagMs) => {
  const clock = new ManualClock();
  const options = { clock, machine: { cpuMs: () => clock.nowMs }, node: () => undefined };
  const watch = new HealthWatch(options as unknown as HealthWatchOptions);
  watch.check({ peers: [], othersNow: [{} as NodeReport] });
  for (let commits = 0; commits < 40; commits++) {
    const commit = watch.syncs.time(Promise.resolve());
    for (let ms = 0; ms < 100; ms += turnMs) clock.advance(turnMs);
    await commit;
  }
  expect(watch.report).toMatchObject({ delaysMs: { disk: 100 }, lagMs });
});

test.each([
  [true, "process"],
  [false, undefined],
])("a starved node reports it until it has loaded (in a datastore: %s)", (isInDatastore, part) => {
  let [nowMs, timer] = [0, { dueMs: 0, callback: (): void => undefined }];
  const setTimer = (delayMs: number, callback: () => void): void => void (timer = { dueMs: nowMs + delayMs, callback });
  const node = { isServing: false, topology: { isInDatastore } };
  const options = { clock: { monotonicMs: () => nowMs, setTimer }, machine: { cpuMs: () => nowMs / 20 } };
  const watch = new HealthWatch({ ...options, node: () => node } as unknown as HealthWatchOptions);
  const runUntil = (endMs: number, latenessMs: number): void => {
    while (nowMs < endMs) {
      watch.check({ peers: [], othersNow: [{} as NodeReport] });
      nowMs = timer.dueMs + latenessMs;
      timer.callback();
    }
  };
  runUntil(10_000, 90);
  runUntil(30_000, 0);
  expect([watch.report.sickness?.part, watch.startsSlowly]).toEqual([part, isInDatastore]);
  node.isServing = true;
  runUntil(31_000, 0);
  expect([watch.report.sickness, watch.startsSlowly]).toEqual([undefined, false]);
});
