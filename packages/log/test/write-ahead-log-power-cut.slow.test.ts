/**
 * The power fails at any operation, also soon after a process was killed and restarted. The file with the synced end
 * may survive or not, independently of the log. A power cut is never mistaken for damage, and loses nothing
 * acknowledged.
 */
import { effort, stride } from "@quipu/processes/testing";
import type { SimulatedDisk } from "@quipu/simulator";
import { expect, test } from "vitest";
import { append, beforeLastSync, makeDisk, openLog, readAll, record, testClock, trim } from "./wal-harness.ts";

const limits = { segmentBytes: 32 * 1024, frameBytesMax: 8 * 1024, hardStateBytesMax: 8, groupsMax: 4 };
const note = "wal/wal-synced";

/** The next index that a start or an acknowledgement has reported, on which the state machine relies. */
interface Told {
  next: number;
}

/** Opens the log, fills segments and trims them, while the clock runs. */
async function work(disk: SimulatedDisk, told: Told, appends: number): Promise<void> {
  const { wal } = await openLog(disk, limits);
  told.next = Math.max(told.next, wal.nextIndex(1));
  for (let i = 0; i < appends; i++) {
    const index = await append(wal, 1, [record(i, 3_000)]);
    told.next = index + 1;
    if (i % 8 === 7) await trim(wal, 1, index - 2);
  }
  // Commits pause: the synced end is written, then synced.
  for (let i = 0; i < 3; i++) {
    testClock.fire();
    for (let turn = 0; turn < 20; turn++) await Promise.resolve();
  }
  await wal.close();
}

/**
 * Runs `action` on the disk as it is before operation `at`, and stops there. Returns false if the work ended earlier.
 */
async function interrupt(
  disk: SimulatedDisk,
  at: number,
  run: () => Promise<void>,
): Promise<SimulatedDisk | undefined> {
  let left: SimulatedDisk | undefined;
  const stopped = new Promise<void>((resolve) => {
    disk.fault = ({ number }) => {
      if (number !== at) return undefined;
      left = disk.clone();
      // The process stops: its disk no longer answers.
      disk.crash("none");
      resolve();
      return undefined;
    };
  });
  await Promise.race([run(), stopped]);
  return left;
}

/** Loses everything unsynced except the writes to the synced end. */
function keepOnlyNote(disk: SimulatedDisk): SimulatedDisk {
  const bytes = disk.paths().includes(note) ? disk.bytes(note) : undefined;
  const after = disk.crash("none");
  if (bytes !== undefined && after.paths().includes(note)) after.overwrite(note, 0, bytes);
  return after;
}

async function check(cut: SimulatedDisk, told: Told, where: string): Promise<void> {
  const { wal } = await openLog(cut, limits).catch((error: unknown) => {
    throw new Error(`${where}: ${String(error)}`);
  });
  expect(wal.nextIndex(1), where).toBeGreaterThanOrEqual(told.next);
  expect(await readAll(wal, 1)).toHaveLength(wal.nextIndex(1) - wal.firstIndex(1));
  await wal.close();
}

const cuts = [keepOnlyNote, (disk: SimulatedDisk) => disk.crash("none"), (disk: SimulatedDisk) => disk.crash("random")];

test("the power fails at every operation", async () => {
  for (let at = 0; ; at += stride()) {
    const told = { next: 1 };
    const disk = makeDisk(at + 1);
    const left = await interrupt(disk, at, () => work(disk, told, 24));
    if (left === undefined) break;
    for (const cut of cuts) await check(cut(left.clone()), told, `operation ${at}`);
  }
});

test("the process is killed at every operation, started again, and the power fails soon after", async () => {
  for (let at = 0; ; at += stride()) {
    const told = { next: 1 };
    const disk = makeDisk(at + 1);
    const killed = await interrupt(disk, at, () => work(disk, told, 12));
    if (killed === undefined) break;
    for (const appends of [0, 1]) {
      const again = killed.clone();
      const toldAgain = { ...told };
      await work(again, toldAgain, appends);
      for (const cut of cuts) await check(cut(again.clone()), toldAgain, `killed at ${at}, ${appends} appends`);
    }
  }
});

/**
 * Runs `run`, whose sync number `at` fails, counted from 0; the process ends. Returns false if there were fewer syncs.
 */
async function failSync(disk: SimulatedDisk, at: number, run: () => Promise<unknown>): Promise<boolean> {
  let syncs = 0;
  disk.fault = ({ type }) => (type === "sync" && syncs++ === at ? { type: "error", code: "EIO" } : undefined);
  await run().catch(() => undefined);
  disk.fault = undefined;
  return syncs > at;
}

/** Checks that acknowledged records survive a power cut soon after the starts that follow a failed sync. */
async function survivesFailedSyncs(): Promise<void> {
  for (let at = 0; ; at += stride()) {
    const told = { next: 1 };
    const disk = makeDisk(at + 1);
    if (!(await failSync(disk, at, () => work(disk, told, 12)))) break;
    for (const appends of [0, 1]) {
      const again = disk.clone();
      const toldAgain = { ...told };
      await work(again, toldAgain, appends);
      for (const cut of cuts) await check(cut(again.clone()), toldAgain, `sync ${at} failed, ${appends} appends`);
    }
  }
}

test("a sync fails, the process ends and is started again, and the power fails soon after", async () => {
  await survivesFailedSyncs();
});

test("syncs fail while a start wipes a torn frame: what the disk keeps of it is not taken for damage later", async () => {
  const file = "wal/wal-000000000001";
  const whole = makeDisk();
  const { wal } = await openLog(whole, limits);
  await append(wal, 1, [record(1, 100)]);
  const written = await beforeLastSync(whole, file, () => append(wal, 1, [record(2, 4_000)]));
  let failures = 0;
  for (let cut = 0; cut < effort(200); cut++) {
    const disk = written.clone().crash("random");
    let syncs = 0;
    disk.fault = ({ type, path }) => {
      if (type !== "sync" || path !== file || syncs++ !== cut % 2) return undefined;
      failures++;
      return { type: "error", code: "EIO" };
    };
    const failed = await openLog(disk, limits).catch(() => undefined);
    await failed?.wal.close();
    disk.fault = undefined;
    const opened = await openLog(disk, limits);
    const told = { next: (await append(opened.wal, 1, [record(3, 100)])) + 1 };
    const later = await beforeLastSync(disk, file, () => append(opened.wal, 1, [record(4, 2_000)]));
    await check(later.crash("random"), told, `power cut ${cut}`);
  }
  expect(failures).toBeGreaterThan(effort(100));
});

test("the power fails again while a start wipes a torn frame: the mix of both is not taken for damage", async () => {
  const file = "wal/wal-000000000001";
  const whole = makeDisk();
  const { wal } = await openLog(whole, limits);
  const told = { next: (await append(wal, 1, [record(1, 100)])) + 1 };
  const written = await beforeLastSync(whole, file, () => append(wal, 1, [record(2, 600)]));
  for (let cut = 0; cut < 100; cut++) {
    const disk = written.clone().crash("random");
    let wiping: SimulatedDisk | undefined;
    disk.fault = ({ type, path }) => void (type === "sync" && path === file && (wiping ??= disk.clone()));
    await (await openLog(disk, limits)).wal.close();
    await check((wiping as SimulatedDisk).crash("random"), told, `power cuts ${cut}`);
  }
});

test("a segment was made ready, the process was killed before its name was synced: what is written to it later stays", async () => {
  const second = "wal/wal-000000000002";
  const disk = makeDisk();
  let killed: SimulatedDisk | undefined;
  disk.fault = ({ type }) => {
    if (type === "syncDirectory" && disk.paths().includes(second)) killed ??= disk.clone();
    return undefined;
  };
  const first = await openLog(disk, limits);
  for (let turn = 0; turn < 1_000 && killed === undefined; turn++) await Promise.resolve();
  await first.wal.close();
  if (killed === undefined) throw new Error("no second segment was made ready");
  const { wal } = await openLog(killed, limits);
  let last = 0;
  while (killed.bytes(second)[0] === 0) last = await append(wal, 1, [record(last, 3_000)]);
  await check(killed.crash("none"), { next: last + 1 }, "right behind the acknowledgement");
});
