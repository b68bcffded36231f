/** The scrub of a log that is mostly unused space, as on an idle node. */
import { setImmediate } from "node:timers/promises";
import { expect, test } from "vitest";
import { makeDisk, openLog, smallLimits } from "./wal-harness.ts";

const segmentBytes = 8 * 1024 * 1024;

test("it reads unused space in few steps, and still finds damage in the first and the last", async () => {
  const disk = makeDisk();
  const { wal } = await openLog(disk, { ...smallLimits, segmentBytes });
  await setImmediate();
  const reads: number[] = [];
  const scrub = (): Promise<readonly string[]> => wal.scrub((bytes) => Promise.resolve(void reads.push(bytes)));
  expect(await scrub()).toEqual([]);
  expect(reads.reduce((sum, bytes) => sum + bytes)).toBeGreaterThanOrEqual(segmentBytes);
  expect(reads.length).toBeLessThanOrEqual(10);

  for (const offset of [100_000, segmentBytes - 1]) disk.flipBit("wal/wal-000000000001", 8 * offset);
  expect(await scrub()).toHaveLength(2);
  expect(await scrub()).toEqual([]);
});
