/** The copy that a clean stop leaves replaces a damaged log, but only if it has everything that was acknowledged. */
import type { SimulatedDisk } from "@quipu/simulator";
import { expect, test } from "vitest";
import { readStoredLog, type WriteAheadLog } from "../src/mod.ts";
import type { GroupWrite } from "../src/write-ahead-log/format.ts";
import { append, makeDisk, openLog, readAll, record, smallLimits, trim } from "./wal-harness.ts";

const [first, second, copy] = ["wal/wal-000000000001", "wal/wal-000000000002", "wal/wal-000000000003.copy"];
const corrupt = { code: "LOG_CORRUPT", message: expect.stringContaining(`${first} at offset`) as unknown };

function write(wal: WriteAheadLog, group: number, content: GroupWrite): Promise<unknown> {
  return new Promise((resolve) => wal.write(group, content, resolve));
}

async function contentOf(wal: WriteAheadLog): Promise<unknown> {
  const groups = wal.groups().map(async (group) => {
    const records = (await readAll(wal, group)).map((each) => Buffer.from(each).toString("base64"));
    return { group, hardState: wal.hardState(group), from: wal.firstIndex(group), to: wal.nextIndex(group), records };
  });
  return await Promise.all(groups);
}

/** Two segments, with trimmed and replaced records, and groups without any. */
const stopped = makeDisk();
const { wal: written } = await openLog(stopped);
for (let number = 1; number <= 16; number++) await append(written, 1, [record(number, 10_000)]);
await trim(written, 1, 7);
await write(written, 1, { hardState: record(1), truncateFrom: 16, records: [record(99), new Uint8Array(2_000)] });
await write(written, 2, { hardState: record(2), restartAt: 50 });
await write(written, 3, { hardState: record(3) });
const content = await contentOf(written);
await written.closeWithCopy();

function damaged(from: SimulatedDisk = stopped): SimulatedDisk {
  const disk = from.clone().crash("none");
  disk.flipBit(first, 8 * 100_000);
  return disk;
}

test.each<[string, (disk: SimulatedDisk) => unknown]>([
  ["a bad bit in a trimmed record", (disk) => disk.flipBit(first, 8 * 1_000)],
  ["a bad bit in a needed record", (disk) => disk.flipBit(first, 8 * 100_000)],
  ["a lost head", (disk) => disk.overwrite(second, 0, new Uint8Array(4_096))],
  ["a missing segment", (disk) => disk.remove(second)],
])("%s costs nothing, and the log goes on", async (_, damage) => {
  const [disk, reports] = [stopped.clone().crash("none"), [] as string[]];
  await damage(disk);
  expect((await readStoredLog(disk, "wal")).hardState(3)).toEqual(record(3));
  const { wal } = await openLog(disk, smallLimits, { onRestored: (text) => reports.push(text) });
  expect(reports).toEqual([expect.stringContaining("at offset")]);
  expect(await contentOf(wal)).toEqual(content);
  expect(wal.durableFrames).toBeGreaterThan(written.durableFrames);
  expect(await append(wal, 2, [record(50)])).toBe(50);
  expect(await contentOf((await openLog(disk.clone().crash("none"))).wal)).toEqual(await contentOf(wal));
});

test("the power may fail at any moment of the repair", async () => {
  const [disk, moments] = [damaged(), [] as SimulatedDisk[]];
  disk.fault = ({ type }) => void (type !== "read" && moments.push(disk.clone()));
  await openLog(disk);
  for (const moment of [...moments])
    for (const left of [moment.clone().crash("none"), moment])
      expect(await contentOf((await openLog(left)).wal)).toEqual(content);
});

test("a damaged copy is not used, even if it looks like a torn tail", async () => {
  for (const start of [0, 4_096, stopped.bytes(copy).length - 512]) {
    const disk = damaged();
    disk.overwrite(copy, start, new Uint8Array(512));
    const paths = disk.paths();
    await expect(openLog(disk)).rejects.toMatchObject(corrupt);
    expect(disk.paths()).toEqual(paths);
  }
});

test("a start deletes the copy durably, and an outdated one that is put back is not used", async () => {
  const disk = stopped.clone();
  const { wal } = await openLog(disk);
  expect(disk.clone().crash("none").paths()).not.toContain(copy);
  await write(wal, 3, { hardState: record(4) });
  await wal.close();
  const later = damaged(disk);
  await (await later.open(copy, { create: "new" })).write(stopped.bytes(copy), 0);
  await expect(openLog(later)).rejects.toMatchObject(corrupt);
});

test("a full disk, or more records than a segment holds, leave no copy and do not disturb the stop", async () => {
  for (const isFull of [true, false]) {
    const disk = stopped.clone();
    const { wal } = await openLog(disk);
    if (!isFull) await append(wal, 2, [record(1, 50_000)]);
    else
      disk.fault = ({ type, path }) =>
        type === "write" && path.endsWith(".copy") ? { type: "error", code: "ENOSPC" } : undefined;
    await wal.closeWithCopy();
    expect(disk.paths().filter((path) => path.endsWith(".copy"))).toEqual([]);
  }
});
