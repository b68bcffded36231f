/** The log that a node keeps for a standby or a backup has a limit. */
import { ShardMap } from "@quipu/routing";
import { defaultSnapshotSettings } from "@quipu/shard";
import { ManualClock } from "@quipu/shard/testing";
import { expect, test } from "vitest";
import { KeptLogs } from "../src/shards/kept-logs.ts";

function setUp(isNearlyFull = (): boolean => false): [KeptLogs, ManualClock] {
  const clock = new ManualClock();
  return [new KeptLogs({ clock, isArchived: () => false, isNearlyFull }), clock];
}

test("a standby that asks for the same position for ever gets no new allowance, until it makes progress", () => {
  const [kept, clock] = setUp();
  const limits = [7, 7, 7, 7, 7, 7, 7, 8].map((position, round) => {
    const recordBytes = (round * defaultSnapshotSettings.heldLogBytesMax) / 4;
    clock.advance(31_000);
    kept.expectAgain(0, position, recordBytes);
    return kept.limitOf(0, { position: 9, recordBytes });
  });
  expect(limits).toEqual([7, 7, 7, 7, 7, Infinity, Infinity, 8]);
});

test("a reader may have a lower limit", () => {
  const [kept] = setUp();
  kept.add(0, { position: 7, recordBytesBefore: 100, bytesMax: 50 });
  expect([150, 151].map((recordBytes) => kept.limitOf(0, { position: 9, recordBytes }))).toEqual([7, Infinity]);
});

test("a nearly full datastore keeps the log of a stuck standby for a minute, and again once it makes progress", () => {
  const [kept, clock] = setUp(() => true);
  const limits = [7, 7, 7, 7, 8].map((position) => {
    clock.advance(31_000);
    kept.expectAgain(0, position, 0);
    return kept.limitOf(0, { position: 9, recordBytes: 0 });
  });
  expect(limits).toEqual([7, 7, Infinity, Infinity, 8]);
});

test("a nearly full datastore waits a minute for the archiver to name a position", () => {
  const clock = new ManualClock();
  const kept = new KeptLogs({ clock, isArchived: () => true, isNearlyFull: () => true });
  const limits = [0, 59_000, 1_000].map((ms) => {
    clock.advance(ms);
    return kept.limitOf(0, { position: 9, recordBytes: 0 });
  });
  expect(limits).toEqual([0, 0, Infinity]);
});

test.each([
  { name: "a backup", isFixed: true, position: 9, fullMs: Infinity },
  { name: "a reader that has all records", isFixed: false, position: 7, fullMs: Infinity },
  { name: "a reader that blocks only briefly", isFixed: false, position: 9, fullMs: 20_000 },
])("a nearly full datastore keeps the log of $name", ({ isFixed, position, fullMs }) => {
  let elapsedMs = 0;
  const [kept, clock] = setUp(() => elapsedMs < fullMs);
  kept.add(0, { position: 7, recordBytesBefore: 0, isFixed });
  for (; elapsedMs < 120_000; elapsedMs += 10_000) {
    expect(kept.limitOf(0, { position, recordBytes: 0 })).toBe(7);
    clock.advance(10_000);
  }
});

test("a nearly full datastore keeps the log of an archiver through a long round, until it stores nothing for a minute", () => {
  const [kept, clock] = setUp(() => true);
  let progressMs = 0;
  kept.add(0, { position: 7, recordBytesBefore: 0, progressMs: () => progressMs });
  const limits = [true, true, true, true, false, false].map((hasStored) => {
    clock.advance(31_000);
    if (hasStored) progressMs = clock.monotonicMs();
    return kept.limitOf(0, { position: 9, recordBytes: 0 });
  });
  expect(limits).toEqual([7, 7, 7, 7, 7, Infinity]);
});

test("only the positions of forgotten shards are dropped", () => {
  const [kept] = setUp();
  for (const shard of [0, 1, 2]) kept.add(shard, { position: 7, recordBytesBefore: 0 });
  const map = ShardMap.even(1);
  kept.forget(new ShardMap(map.epoch, map.ranges, { nextShard: 2, forgotten: { merges: 1, below: 2 } }));
  expect([0, 1, 2].map((shard) => kept.limitOf(shard, { position: 9, recordBytes: 0 }))).toEqual([7, Infinity, 7]);
});
