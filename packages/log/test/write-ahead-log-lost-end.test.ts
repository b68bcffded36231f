/**
 * A disk that loses the end of the log after its sync, and returns zeros for it, in sectors of 512 or blocks of 4096
 * bytes.
 */
import type { SimulatedDisk } from "@quipu/simulator";
import { expect, test } from "vitest";
import type { TornTail } from "../src/mod.ts";
import { append, makeDisk, openLog, readAll, record, smallLimits, testClock } from "./wal-harness.ts";

const first = "wal/wal-000000000001";

function zeroLast(disk: SimulatedDisk, blockBytes: number): void {
  const last = disk.bytes(first).findLastIndex((byte) => byte !== 0);
  disk.overwrite(first, Math.floor(last / blockBytes) * blockBytes, new Uint8Array(blockBytes));
}

/** Lets what is in progress end: the disk answers in microtasks. */
async function settled(): Promise<void> {
  for (let turn = 0; turn < 100; turn++) await Promise.resolve();
}

const lengths = [100, 100, 3000, 700];

test.each([
  [512, /wal-000000000001 at offset \d+: .*lost acknowledged writes/u],
  // The first frames are lost too, which the later frames reveal.
  [4096, /wal-000000000001 at offset \d+: /u],
])("after an orderly end, %i bytes: refused, with file and offset", async (bytes, message) => {
  for (let count = 1; count <= lengths.length; count++) {
    const disk = makeDisk();
    const { wal } = await openLog(disk);
    for (let i = 1; i <= count; i++) await append(wal, 1, [record(i, lengths[i - 1])]);
    await wal.close();
    zeroLast(disk, bytes);
    await expect(openLog(disk)).rejects.toMatchObject({
      code: "LOG_CORRUPT",
      message: expect.stringMatching(message) as unknown,
    });
  }
});

test("an operator who accepts the loss deletes the end record, and gets the frames before", async () => {
  const disk = makeDisk();
  const { wal } = await openLog(disk);
  for (let i = 1; i <= 3; i++) await append(wal, 1, [record(i, 3000)]);
  await wal.close();
  zeroLast(disk, 512);
  await expect(openLog(disk)).rejects.toMatchObject({ code: "LOG_CORRUPT" });
  await disk.remove("wal/wal-synced");
  expect(await readAll((await openLog(disk)).wal, 1)).toHaveLength(2);
});

test("all segments are gone, or the last one and the one prepared behind it", async () => {
  const disk = makeDisk();
  const { wal } = await openLog(disk);
  for (let i = 1; i <= 20; i++) await append(wal, 1, [record(i, 9000)]);
  await wal.close();
  const segments = disk.paths().filter((path) => /\d$/u.test(path));
  expect(segments.length).toBeGreaterThan(2);
  for (const lost of [segments, segments.slice(-2)]) {
    const damaged = disk.clone();
    for (const path of lost) await damaged.remove(path);
    await expect(openLog(damaged)).rejects.toMatchObject({ code: "LOG_CORRUPT" });
  }
});

test("after a kill, a tenth of a second behind the commit: refused; a power cut too, once commits have paused", async () => {
  const disk = makeDisk();
  const { wal } = await openLog(disk);
  await append(wal, 1, [record(1)]);
  await append(wal, 1, [record(2)]);
  testClock.fire();
  await settled();
  // The page cache outlives the process.
  const killed = disk.clone();
  zeroLast(killed, 512);
  await expect(openLog(killed)).rejects.toMatchObject({ code: "LOG_CORRUPT" });
  testClock.fire();
  await settled();
  const cut = disk.crash("none");
  zeroLast(cut, 512);
  await expect(openLog(cut)).rejects.toMatchObject({ code: "LOG_CORRUPT" });
});

test("a frame that was being written when the power went is dropped, and told: where, and how many bytes", async () => {
  const disk = makeDisk();
  const { wal } = await openLog(disk);
  await append(wal, 1, [record(1)]);
  const offset = disk.bytes(first).findLastIndex((byte) => byte !== 0) + 1;
  let torn: SimulatedDisk | undefined;
  disk.fault = ({ type, path }) => {
    if (type === "sync" && path === first) torn ??= disk.clone();
    return undefined;
  };
  await append(wal, 1, [record(2, 2000)]);
  if (torn === undefined) throw new Error("nothing was synced");
  torn.overwrite(first, offset + 1024, new Uint8Array(512));
  const told: TornTail[] = [];
  const again = await openLog(torn, smallLimits, { onTornTail: (tail) => told.push(tail) });
  expect(await readAll(again.wal, 1)).toHaveLength(1);
  expect(told).toEqual([{ path: first, offset, bytes: 2560 }]);
  await again.wal.close();
  const third = await openLog(torn, smallLimits, { onTornTail: (tail) => told.push(tail) });
  expect(told).toHaveLength(1);
  await third.wal.close();
});

test("a damaged end record is ignored, and the log is complete without it", async () => {
  const disk = makeDisk();
  const { wal } = await openLog(disk);
  for (let i = 1; i <= 3; i++) await append(wal, 1, [record(i)]);
  await wal.close();
  const { length } = disk.bytes("wal/wal-synced");
  for (const bit of [5, 70, 130, 4096 * 8 + 70]) {
    const damaged = disk.clone();
    damaged.flipBit("wal/wal-synced", bit);
    const opened = await openLog(damaged);
    expect(await readAll(opened.wal, 1)).toHaveLength(3);
    await opened.wal.close();
  }
  disk.cut("wal/wal-synced", length / 2);
  const opened = await openLog(disk);
  expect(await readAll(opened.wal, 1)).toHaveLength(3);
  await opened.wal.close();
});

test("so is one that the disk cannot read", async () => {
  const disk = makeDisk();
  const { wal } = await openLog(disk);
  await append(wal, 1, [record(1)]);
  await wal.close();
  disk.fault = ({ type, path }) =>
    type === "read" && path === "wal/wal-synced" ? { type: "error", code: "EIO" } : undefined;
  const opened = await openLog(disk);
  expect(await readAll(opened.wal, 1)).toHaveLength(1);
  await opened.wal.close();
});
