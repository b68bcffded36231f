/** The write-ahead log in the loop of a node, on a disk whose syncs block. */
import { SeededRandom, Turn } from "@quipu/core";
import { SimulatedDisk } from "@quipu/simulator";
import { expect, onTestFinished, test, vi } from "vitest";
import { WriteAheadLog } from "../src/mod.ts";
import { openLog, record, smallLimits, testClock } from "./wal-harness.ts";

async function openInTurn() {
  const disk = new SimulatedDisk({ random: new SeededRandom(1), complete: queueMicrotask, blocks: () => true });
  const due: (() => void)[] = [];
  const turn = new Turn((run) => due.push(run));
  const events: string[] = [];
  const wal = await WriteAheadLog.open({
    disk,
    directory: "wal",
    clock: { ...testClock, endOfTurn: (work, stage) => turn.request(work, stage) },
    random: new SeededRandom(7),
    limits: smallLimits,
    onFatal: () => events.push("fatal"),
  });
  // The next segment is prepared in the background.
  await new Promise(setImmediate);
  const append = (group: number, bytes = 100, then = () => {}) =>
    wal.append(group, [record(group, bytes)], (error) => {
      events.push(`${group} ${error?.code ?? "durable"}`);
      then();
    });
  return { disk, wal, due, events, append };
}

test("the writes of a turn share one sync, and are complete when the turn returns", async () => {
  const { disk, wal, due, events, append } = await openInTurn();
  disk.fault = ({ type, path }) => void (path.endsWith("synced") || events.push(type));
  append(1);
  wal.collect(() => append(3));
  append(2);
  due.shift()?.();
  expect(events).toEqual(["write", "sync", "1 durable", "2 durable", "3 durable"]);
  expect(due).toEqual([]);
});

test("a write that a completion makes waits for the next turn", async () => {
  const { due, events, append } = await openInTurn();
  append(1, 100, () => append(2));
  due.shift()?.();
  expect(events).toEqual(["1 durable"]);
  due.shift()?.();
  expect(events).toEqual(["1 durable", "2 durable"]);
});

test("a short write is continued before anything is acknowledged", async () => {
  const { disk, due, events, append } = await openInTurn();
  disk.fault = ({ type, length }) =>
    type === "write" && length > 512 ? { type: "shortWrite", bytes: 512 } : undefined;
  append(1, 2_000);
  due.shift()?.();
  expect(events).toEqual(["1 durable"]);
  const { wal } = await openLog(disk.crash("none"));
  expect(await wal.read(1, 1)).toEqual([record(1, 2_000)]);
});

test("a failed sync stops the log, and leaves its writes in doubt", async () => {
  const { disk, due, events, append } = await openInTurn();
  disk.fault = ({ type }) => (type === "sync" ? { type: "error", code: "EIO" } : undefined);
  append(1);
  due.shift()?.();
  expect(events).toEqual(["fatal", "1 DISK_FAILED"]);
  expect(() => append(1)).toThrow(expect.objectContaining({ code: "DISK_FAILED" }));
});

test("closing completes the queued writes without another turn", async () => {
  const { wal, events, append } = await openInTurn();
  append(1);
  await wal.close();
  expect(events).toEqual(["1 durable"]);
});

test("the log waits for the disk in an application that has replaced the global Promise", async () => {
  const { disk, wal, due, events, append } = await openInTurn();
  vi.stubGlobal("Promise", class extends Promise<unknown> {});
  onTestFinished(() => void vi.unstubAllGlobals());
  // More than a segment holds, so that the log has to wait for the next one.
  const count = Math.ceil(smallLimits.segmentBytes / 2_000) + 1;
  for (let i = 0; i < count; i++) {
    append(1, 2_000);
    for (let turns = 0; turns < 10; turns++) due.shift()?.();
    await new Promise(setImmediate);
  }
  await wal.close();
  expect(events).toEqual(Array.from({ length: count }, () => "1 durable"));
  const reopened = await openLog(disk.crash("none"));
  expect(reopened.wal.nextIndex(1)).toBe(count + 1);
});
