/** Only commits count towards the health of a disk. */
import type { Disk, DiskFile } from "@quipu/core";
import { ManualClock } from "@quipu/shard/testing";
import { expect, test } from "vitest";
import { SyncTimes } from "../src/health/sync-times.ts";

test.each([
  ["wal/wal-unfinished", 0],
  ["wal/wal-000001", 4_000],
])("a write to %s that hangs", async (path, runningMs) => {
  const clock = new ManualClock();
  const times = new SyncTimes(clock);
  const hanging: Pick<DiskFile, "writeAndSync"> = { writeAndSync: () => new Promise(() => undefined) };
  const disk: Pick<Disk, "open"> = { open: () => Promise.resolve(hanging as DiskFile) };
  const file = await times.watch(disk as Disk).open(path, { create: "new" });
  void file.writeAndSync(new Uint8Array(1), 0);
  clock.advance(4_000);
  expect(times.runningMs).toBe(runningMs);
});
