/**
 * The data directory or a part of it disappears while the process runs. No change may be acknowledged that the next
 * start would not find.
 */
import { createHook } from "node:async_hooks";
import { existsSync, mkdirSync, renameSync, rmSync, statSync, writeFileSync } from "node:fs";
import path from "node:path";
import { QuipuError } from "@quipu/core";
import { type DataDirectory, takeDataDirectory } from "../src/data-directory/data-directory.ts";
import { DirectoryWatch } from "../src/data-directory/directory-watch.ts";
import { NodeDisk } from "../src/ports/node-disk.ts";
import { silentLog } from "../src/process/log.ts";
import { Activity, ControllerMonitor } from "@quipu/shard";
import { ManualClock } from "@quipu/shard/testing";
import { CounterMachine } from "@quipu/state";
import { loadMachine } from "@quipu/store";
import { copyWithoutLock, temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, onTestFinished, test, vi } from "vitest";
import { storeCounters } from "@quipu/testkit/fixtures/stored-counters";

const root = temporaryDirectory();
let directories = 0;

interface Opened {
  readonly directory: string;
  readonly data: DataDirectory;
  readonly watch: DirectoryWatch;
  /** The files with counters, oldest first. */
  readonly files: readonly string[];
  /** Fires the timer of the watch and waits for the result. */
  second(): Promise<QuipuError | undefined>;
}

/** A directory with an open log, metadata and two checkpoints in the store, and a simulated clock. */
async function open(counters: number = 1): Promise<Opened> {
  const directory = path.join(root, String(++directories));
  const filled = await takeDataDirectory(directory);
  await storeCounters(filled.store, new CounterMachine(), 1);
  await filled.release();
  const data = await takeDataDirectory(directory);
  const machine = new CounterMachine();
  await loadMachine(data.store, 0, machine);
  const { files } = await storeCounters(data.store, machine, counters);
  const disk = new NodeDisk(directory);
  await disk.makeDirectory("wal");
  await disk.makeDirectory("metadata");
  for (const name of ["wal/wal-000000000001", "wal/wal-000000000002", "metadata/metadata"]) {
    const file = await disk.open(name, { create: "new" });
    await file.writeAndSync(Uint8Array.of(1), 0);
    // The current segment stays open.
    if (name !== "wal/wal-000000000002") await file.close();
  }
  let timer = (): void => undefined;
  const setTimer = (_delayMs: number, callback: () => void): (() => void) => {
    timer = callback;
    return () => undefined;
  };
  const clock = { setTimer, monotonicMs: () => 0, wallMs: () => 0, endOfTurn: () => undefined };
  const watch = new DirectoryWatch(clock, silentLog);
  let changed = (_lost: QuipuError | undefined): void => undefined;
  watch.start({ data, disk, onChange: (lost) => changed(lost) });
  const second = async (): Promise<QuipuError | undefined> => {
    const armed = timer;
    let told: QuipuError | undefined;
    changed = (lost) => (told = lost);
    armed();
    while (timer === armed) await new Promise((resolve) => setImmediate(resolve));
    expect(told).toBe(watch.lost);
    return watch.lost;
  };
  return { directory, data, watch, second, files: files.map(({ name }) => `store/${name}`) };
}

const moved = (directory: string): void => renameSync(directory, `${directory}.moved`);
const replaced = (directory: string): void => {
  moved(directory);
  copyWithoutLock(`${directory}.moved`, directory);
};

test.each<[string, (directory: string) => void, RegExp]>([
  ["the directory is removed", (directory) => rmSync(directory, { recursive: true }), /is gone/],
  ["the directory is renamed", moved, /is gone/],
  ["the directory is replaced by another one with the same files", replaced, /was replaced by another file/],
  ["the directory is replaced by an empty one", (directory) => (moved(directory), mkdirSync(directory)), /is gone/],
  ["the log is removed", (directory) => rmSync(path.join(directory, "wal"), { recursive: true }), /wal\/ is gone/],
  ["an old segment is removed", (directory) => rmSync(path.join(directory, "wal/wal-000000000001")), /0001 is gone/],
  [
    "the current segment is removed",
    (directory) => rmSync(path.join(directory, "wal/wal-000000000002")),
    /0002 is gone/,
  ],
  ["the metadata are removed", (directory) => rmSync(path.join(directory, "metadata/metadata")), /metadata is gone/],
  [
    "the store is removed",
    (directory) => rmSync(path.join(directory, "store"), { recursive: true }),
    /store\/ is gone/,
  ],
  [
    "the store is replaced",
    (directory) => replaced(path.join(directory, "store")),
    /store\/\w+ was replaced by another file/,
  ],
  ["the manifest is removed", (directory) => rmSync(path.join(directory, "store/shard-0")), /shard-0 is gone/],
  [
    "the lock is removed, so that another process could open the directory",
    (directory) => rmSync(path.join(directory, "guard"), { recursive: true }),
    /the lock in guard\/ is gone/,
  ],
  [
    "another process has opened the directory, because the lock does not work across machines",
    (directory) => writeFileSync(path.join(directory, "lock"), '{"pid":77,"host":"other","startedAt":"now"}\n'),
    /process 77 \(on other, since now\) is also using it/,
  ],
])("%s: found within a second", async (_name, damage, message) => {
  for (const isOld of [false, true]) await expectFound(damage, message, isOld);
});

/** Makes all files seem an hour old, for the rest of the test. */
function ageFiles(): void {
  const probe = path.join(root, "probe");
  const fileTimeMs = (): number => (writeFileSync(probe, "x"), statSync(probe).ctimeMs);
  // Later changes must get a later file time.
  for (const lastMs = fileTimeMs(); fileTimeMs() === lastMs;);
  const now = vi.spyOn(Date, "now").mockReturnValue(Date.now() + 3_600_000);
  onTestFinished(() => now.mockRestore());
}

test.runIf(process.platform === "linux")("a check of unchanged directories wakes no other thread", async () => {
  const { data, watch } = await open();
  ageFiles();
  await watch.check();
  const requests: string[] = [];
  const hook = createHook({ init: (_id, type) => void (type.startsWith("FS") && requests.push(type)) }).enable();
  await watch.check();
  hook.disable();
  expect(requests).toEqual([]);
  await data.release();
});

async function expectFound(damage: (directory: string) => void, message: RegExp, isOld: boolean): Promise<void> {
  const { directory, data, second, watch } = await open();
  if (isOld) ageFiles();
  expect(await second()).toBeUndefined();
  damage(directory);
  const lost = await second();
  expect(lost).toBeInstanceOf(QuipuError);
  expect(lost?.code).toBe("DATA_DIRECTORY_LOST");
  expect(lost?.message).toContain(directory);
  expect(lost?.message).toMatch(message);
  await watch.stop();
  await data.release();
}

test.each([
  ["of an earlier start", 0, 1],
  ["of a small checkpoint", 1, 1],
  ["that the worker thread has written", 1, 500],
])("a state file %s is removed: found within a second", async (_name, place, counters) => {
  const { directory, data, second, files } = await open(counters);
  expect(await second()).toBeUndefined();
  rmSync(path.join(directory, files[place] ?? ""));
  expect((await second())?.message).toContain(`${files[place]} is gone`);
  await data.release();
});

test("an idle server looks as often as a busy one, so that its first write is refused", () => {
  const [clock, activity] = [new ManualClock(), new Activity(0)];
  activity.endRound(true);
  const findLost = vi.fn(() => new Promise<undefined>(() => undefined));
  const watch = new DirectoryWatch(clock, silentLog, new ControllerMonitor(clock, () => undefined, activity));
  watch.start({ data: { path: root, findLost }, disk: { findLost }, onChange: () => undefined });
  clock.advance(1_000);
  expect([activity.isResting, findLost.mock.calls.length]).toEqual([true, 1]);
});

test("reports when the files are back", async () => {
  const { directory, data, second } = await open();
  moved(directory);
  expect(await second()).toBeInstanceOf(QuipuError);
  renameSync(`${directory}.moved`, directory);
  expect(await second()).toBeUndefined();
  await data.release();
});

test("ignores files that the process itself removes, renames or compacts", async () => {
  const { directory, data } = await open();
  const disk = new NodeDisk(directory);
  const unfinished = await disk.open("wal/unfinished", { create: "new" });
  await disk.rename("wal/unfinished", "wal/wal-000000000003");
  expect(await disk.findLost()).toBeUndefined();
  await unfinished.close();
  const read = await disk.open("wal/wal-000000000001", { create: "no" });
  await disk.remove("wal/wal-000000000001");
  expect(await disk.findLost()).toBeUndefined();
  await read.close();
  // Operators may delete a damaged log that was set aside.
  await disk.rename("wal", "wal.damaged-000001");
  rmSync(path.join(directory, "wal.damaged-000001"), { recursive: true });
  expect(await disk.findLost()).toBeUndefined();
  await storeCounters(data.store, new CounterMachine(), 2);
  expect(await data.findLost()).toBeUndefined();
  await data.store.remove(0);
  expect(await data.findLost()).toBeUndefined();
  await data.release();
});

test("the first checkpoint does not create a lost directory again", async () => {
  const data = await takeDataDirectory(path.join(root, "new"));
  moved(data.path);
  await expect(storeCounters(data.store, new CounterMachine(), 1)).rejects.toMatchObject({
    code: "DATA_DIRECTORY_LOST",
  });
  expect(existsSync(data.path)).toBe(false);
  await data.release();
});

test("a last check at the stop detects recent losses", async () => {
  const { directory, data, watch, second } = await open();
  expect(await second()).toBeUndefined();
  rmSync(path.join(directory, "wal"), { recursive: true });
  await watch.stop();
  expect(watch.lost?.message).toMatch(/wal\/ is gone/);
  await data.release();
});
