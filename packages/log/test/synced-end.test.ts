/** The end of the log is recorded promptly, at little cost. */
import { EventClock } from "@quipu/simulator/testing";
import { expect, test, vi } from "vitest";
import { readSyncedEnd, SyncedEndFile } from "../src/write-ahead-log/synced-end.ts";
import { makeDisk } from "./wal-harness.ts";

test.each([
  { perSecond: 5, writesMax: 5, timersMax: 0 },
  { perSecond: 200, writesMax: 24, timersMax: 10 },
])("at $perSecond commits a second, a kill loses 100 ms at most, and a power cut a second", async (limits) => {
  const disk = makeDisk();
  const clock = new EventClock();
  await disk.makeDirectory("wal");
  await disk.syncDirectory(".");
  const file = await SyncedEndFile.open(disk, "wal", clock);
  const operations: string[] = [];
  disk.fault = ({ type }) => void operations.push(type);
  const timers = vi.spyOn(clock, "setTimer");
  const gapMs = 1_000 / limits.perSecond;
  const committedUntil = (ms: number): number => Math.floor(ms / gapMs);

  for (let ms = 5; ms <= 4_000; ms += 5) {
    clock.advance(5);
    if (ms % gapMs === 0) file?.advance(committedUntil(ms), 7);
    await clock.settle();
    const afterKill = await readSyncedEnd(disk.clone(), "wal");
    expect(afterKill?.frameNumber ?? 0).toBeGreaterThanOrEqual(committedUntil(ms - 100));
    const afterCut = await readSyncedEnd(disk.clone().crash("none"), "wal");
    expect(afterCut?.frameNumber ?? 0).toBeGreaterThanOrEqual(committedUntil(ms - 1_200));
  }

  expect(operations.filter((type) => type === "sync").length).toBeLessThanOrEqual(4);
  expect(operations.filter((type) => type === "write").length).toBeLessThanOrEqual(4 * limits.writesMax);
  // The others share the node's beat.
  expect(timers.mock.calls.filter(([delayMs]) => delayMs !== 250).length).toBeLessThanOrEqual(4 * limits.timersMax);
});

test("the last commit of a burst is synced, whenever the burst ends", async () => {
  for (let endMs = 900; endMs <= 1_200; endMs += 30) {
    const disk = makeDisk();
    const clock = new EventClock();
    await disk.makeDirectory("wal");
    await disk.syncDirectory(".");
    const file = await SyncedEndFile.open(disk, "wal", clock);
    for (let ms = 0; ms <= endMs + 1_000; ms += 10) {
      if (ms <= endMs && ms % 30 === 0) file?.advance(ms + 1, 7);
      clock.advance(10);
      await clock.settle();
    }
    expect((await readSyncedEnd(disk.crash("none"), "wal"))?.frameNumber).toBe(endMs + 1);
  }
});
