/** A damaged segment is deleted only after checkpoints of a majority, which resting nodes put off. */
import { Activity } from "@quipu/shard";
import { EventClock } from "@quipu/simulator/testing";
import { expect, onTestFinished, test } from "vitest";
import { LogScrub, type LogScrubOptions } from "../src/controllers/log-scrub.ts";

test.each([
  { damage: [], isResting: true },
  { damage: ["a frame is damaged"], isResting: false },
])("with the damage $damage in its log, a node rests: $isResting", async ({ damage, isResting }) => {
  const clock = new EventClock();
  const activity = new Activity(0);
  activity.endRound(true);
  const scrubber = { otherDamaged: 0, isBusy: false, intervalMsFor: () => 1_000, run: () => Promise.resolve([]) };
  const fatal: unknown[] = [];
  const scrub = new LogScrub({
    wal: { retireDamaged: () => damage, sizeBytes: 0 },
    metadata: {},
    scrubber,
    clock,
    monitor: { activity },
    onFatal: (error: unknown) => fatal.push(error),
  } as unknown as LogScrubOptions);
  onTestFinished(() => scrub.close());
  clock.advance(2_000);
  await clock.settle();
  expect([scrubber.otherDamaged, fatal]).toEqual([damage.length, []]);
  expect(activity.isResting).toBe(isResting);
});
