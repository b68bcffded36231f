/** Only commits count towards the health of a disk. */
import type { Disk, DiskFile } from "@quipu/core";
import { ManualClock } from "@quipu/shard/testing";
import { expect, onTestFinished, test, vi } from "vitest";
import { CallTimes } from "../src/health/call-times.ts";
import { timedDisk } from "../src/health/timed-disk.ts";

test.each([
  ["wal/wal-unfinished", undefined],
  ["wal/wal-000001", 4_000],
])("a write to %s that hangs", async (path, delayMs) => {
  const clock = new ManualClock();
  const times = new CallTimes(clock, "a sync");
  const hanging: Pick<DiskFile, "writeAndSync"> = { writeAndSync: () => new Promise(() => undefined) };
  const disk: Pick<Disk, "open"> = { open: () => Promise.resolve(hanging as DiskFile) };
  const file = await timedDisk(disk as Disk, times).open(path, { create: "new" });
  void file.writeAndSync(new Uint8Array(1), 0);
  clock.advance(4_000);
  expect(times.reading?.delayMs).toBe(delayMs);
});

test("a call that hangs is seen in an application that has replaced the global Promise", () => {
  const clock = new ManualClock();
  const times = new CallTimes(clock, "a sync");
  const hanging = new Promise(() => undefined);
  vi.stubGlobal("Promise", class extends Promise<unknown> {});
  onTestFinished(() => void vi.unstubAllGlobals());
  void times.time(hanging);
  clock.advance(4_000);
  expect(times.reading?.delayMs).toBe(4_000);
});

test("one slow call is no series, because the whole process may have been frozen", async () => {
  const clock = new ManualClock();
  const times = new CallTimes(clock, "a sync");
  const call = times.time(Promise.resolve());
  clock.advance(4_000);
  await call;
  expect(times.reading).toEqual({ delayMs: 4_000, lag: undefined });
});
