/** Snapshots for members that disconnected, and from a store that was reopened. */
import { QuipuError, SeededRandom } from "@quipu/core";
import { SimulatedKeyValueStore } from "@quipu/simulator";
import { CounterMachine } from "@quipu/state";
import type { StateStore } from "@quipu/store";
import { expect, test } from "vitest";
import { Checkpointer, defaultSnapshotSettings, SnapshotSource } from "../src/mod.ts";
import { applyBusy } from "../src/testing/busy-machine.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";
import { ScriptedLog } from "./scripted-log.ts";
import { anyRequest, member, offered } from "./snapshot-wire.ts";

test("a snapshot is also deleted if its requester was gone before it was ready", async () => {
  const manual = new ManualClock();
  const offer = await offered(10, 1_000, 1);
  let ready = (): void => undefined;
  const source = new SnapshotSource({
    shard: 0,
    clock: manual,
    settings: { ...defaultSnapshotSettings, idleMs: 1_000 },
    link: { send: () => undefined },
    make: () => new Promise((resolve) => (ready = () => resolve(offer))),
    isUseful: () => true,
    onUnreadable: () => undefined,
  });
  source.onRequest(member(2), anyRequest);
  manual.advance(5_000);
  ready();
  await manual.settle();
  expect(source.statistics.made).toBe(1);
  manual.advance(5_000);
  expect(source.statistics.kept).toBe(0);
});

test("a snapshot that cannot be read any more is deleted, and the next request gets a new one", async () => {
  const manual = new ManualClock();
  const answers: string[] = [];
  const failures: unknown[] = [];
  const lost = new QuipuError("OVERLOADED", "the state store was reopened");
  let timesClosed = 0;
  const source = new SnapshotSource({
    shard: 0,
    clock: manual,
    settings: defaultSnapshotSettings,
    link: { send: (_, message) => void answers.push(message.type) },
    make: async () => {
      const { bytes, ...rest } = await offered(10, 1_000, 1);
      const { position, totalBytes, checksum } = bytes;
      const read = source.statistics.made > 0 ? bytes.read.bind(bytes) : (): Promise<never> => Promise.reject(lost);
      const close = (): Promise<void> => Promise.resolve(void timesClosed++);
      return { ...rest, bytes: { position, totalBytes, checksum, read, close } };
    },
    isUseful: () => true,
    onUnreadable: (error) => void failures.push(error),
  });
  for (let time = 0; time < 2; time++) {
    source.onRequest(member(2), anyRequest);
    await manual.settle();
  }
  expect(answers).toEqual(["snapshotRefused", "snapshotChunk"]);
  expect(failures).toEqual([lost]);
  expect(timesClosed).toBe(1);
  source.close();
  expect(timesClosed).toBe(2);
});

test("reopening the store after a full disk ends a read of the state, not the process", async () => {
  const manual = new ManualClock();
  const complete = (action: () => void): void => queueMicrotask(action);
  let fault: QuipuError | undefined;
  const inner = new SimulatedKeyValueStore({
    random: new SeededRandom(1),
    complete,
    pageEntries: 5,
    fault: (operation) => (operation === "write" ? fault : undefined),
  });
  let timesOpened = 1;
  /** Like LevelDB: views from before the reopening fail. */
  const store: StateStore = {
    get: (key) => inner.get(key),
    batch: () => inner.batch(),
    entries: (from, to) => inner.entries(from, to),
    view: () => {
      const opened = timesOpened;
      const view = inner.view();
      async function* entries(from: Uint8Array, to: Uint8Array): ReturnType<typeof inner.entries> {
        for await (const page of view.entries(from, to)) {
          if (opened !== timesOpened) throw new Error("iterator is not open");
          yield page;
        }
      }
      return { entries, close: () => view.close() };
    },
    reopen: () => Promise.resolve(void timesOpened++),
    close: () => inner.close(),
  };
  const machine = new CounterMachine();
  const onFatal = (error: unknown): never => {
    throw error;
  };
  const checkpointer = new Checkpointer({ store, machine, log: new ScriptedLog(), clock: manual, onFatal });
  applyBusy(machine, 1, 40);
  const { pages } = await checkpointer.openState();
  await pages.next();
  applyBusy(machine, 41, 50);
  fault = new QuipuError("DISK_FULL", "full");
  await expect(checkpointer.checkpoint()).rejects.toMatchObject({ code: "DISK_FULL" });
  fault = undefined;
  await checkpointer.checkpoint();
  expect(timesOpened).toBe(2);
  await expect(pages.next()).rejects.toMatchObject({ code: "OVERLOADED" });
});
