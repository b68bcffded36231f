/**
 * Installing a snapshot: if the power fails at any moment, the store contains the old or the new state, never a
 * mixture.
 */
import { lsn, QuipuError, SeededRandom } from "@quipu/core";
import { isFullEffort, stride } from "@quipu/processes/testing";
import { SimulatedKeyValueStore } from "@quipu/simulator";
import { CounterMachine } from "@quipu/state";
import { expect, test } from "vitest";
import { Room } from "../src/common/room.ts";
import {
  Checkpointer,
  type FetchedSnapshot,
  installSnapshot,
  loadLogStart,
  loadMachine,
  ReceivedChunks,
  type ShardFailpoint,
  restoreLogStart,
} from "../src/mod.ts";
import { applyBusy, text } from "../src/testing/busy-machine.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";
import { ScriptedLog } from "./scripted-log.ts";
import { snapshotOf, storeChunks, whole } from "./snapshot-wire.ts";

const oldPosition = 25;
const newPosition = 60;

/** I/O operations and installations complete one by one, when the test says so. */
class Power {
  readonly #waiting: (() => void)[] = [];
  steps = 0;

  readonly complete = (action: () => void): void => void this.#waiting.push(action);

  /** Lets `steps` I/O operations complete, or fewer if there are no more. */
  async run(steps: number): Promise<void> {
    for (let step = 0; step < steps; step++) {
      for (let turn = 0; turn < 500; turn++) await Promise.resolve();
      const action = this.#waiting.shift();
      if (action === undefined) return;
      this.steps += 1;
      action();
    }
    for (let turn = 0; turn < 500; turn++) await Promise.resolve();
  }
}

const clock = { endOfTurn: (callback: () => void): void => queueMicrotask(callback) };
const settings = { entriesPerSlice: 4 };

/** Log starts that the node's log has durably received. */
class TestReplication {
  readonly #power: Power;
  /** Position of the store's durable state at each installation. */
  readonly installs: string[] = [];

  constructor(power: Power) {
    this.#power = power;
  }

  installed(start: Uint8Array): Promise<void> {
    return new Promise((resolve) =>
      this.#power.complete(() => {
        this.installs.push(new TextDecoder().decode(start));
        resolve();
      }),
    );
  }
}

async function stateOf(store: SimulatedKeyValueStore, power: Power): Promise<CounterMachine> {
  const machine = new CounterMachine();
  const loading = loadMachine(store, machine, clock);
  await power.run(Number.POSITIVE_INFINITY);
  await loading;
  return machine;
}

function emptyStore(
  power: Power,
  fault: (operation: string) => Error | undefined = () => undefined,
): SimulatedKeyValueStore {
  return new SimulatedKeyValueStore({ random: new SeededRandom(1), complete: power.complete, pageEntries: 9, fault });
}

/** Returns the names of the metadata keys beside the state. */
async function namesBeside(store: SimulatedKeyValueStore, power: Power): Promise<readonly string[]> {
  const names: string[] = [];
  const reading = (async (): Promise<void> => {
    for await (const page of store.entries(Uint8Array.of(0xff), Uint8Array.of(0xff, 0xff))) {
      for (const [key] of page) names.push(new TextDecoder().decode(key.subarray(1)));
    }
  })();
  await power.run(Number.POSITIVE_INFINITY);
  await reading;
  return names;
}

/** Creates a store with a checkpoint of `records`. */
async function storeAt(
  records: number,
  power: Power,
  fault?: (operation: string) => Error | undefined,
): Promise<SimulatedKeyValueStore> {
  const store = emptyStore(power, fault);
  const machine = new CounterMachine();
  const onFatal = (error: unknown): never => {
    throw error;
  };
  const checkpointer = new Checkpointer({ store, machine, log: new ScriptedLog(), clock: new ManualClock(), onFatal });
  applyBusy(machine, 1, records);
  const written = checkpointer.checkpoint();
  await power.run(Number.POSITIVE_INFINITY);
  await written;
  return store;
}

interface Snapshot {
  readonly bytes: Uint8Array;
  readonly hash: string;
}

async function snapshotAt(records: number): Promise<Snapshot> {
  const machine = new CounterMachine();
  applyBusy(machine, 1, records);
  const all = machine.snapshot().map(({ key, value }) => [key, value] as const);
  const bytes = await snapshotOf(records, machine.stateHash(), all);
  return { bytes: await whole(bytes), hash: machine.stateHash() };
}

/** The snapshot at the new position, with its chunks in the store. */
async function received(store: SimulatedKeyValueStore, power: Power): Promise<FetchedSnapshot> {
  const { bytes } = await snapshotAt(newPosition);
  const storing = storeChunks(store, bytes, 300);
  await power.run(Number.POSITIVE_INFINITY);
  return { position: lsn(newPosition), chunks: await storing, logStart: text(`start ${newPosition}`) };
}

/** Installs a snapshot, and lets the power fail after `steps` I/O operations. Returns what the next start finds. */
async function crashAfter(
  steps: number,
  keeps: "all" | "none",
  failpoint?: ShardFailpoint,
): Promise<{
  readonly position: number;
  readonly hash: string;
  readonly told: readonly string[];
  readonly toldAtStart: readonly string[];
  readonly isOver: boolean;
}> {
  const power = new Power();
  const store = await storeAt(oldPosition, power);
  const fetched = await received(store, power);
  const before = power.steps;
  const replication = new TestReplication(power);
  const options = { store, member: 1, replication, clock, settings, ...(failpoint === undefined ? {} : { failpoint }) };
  void installSnapshot(fetched, options);
  await power.run(steps);
  const isOver = power.steps - before < steps;
  const found = store.crash(keeps);
  const machine = await stateOf(found, power);
  const atStart = new TestReplication(power);
  const repaired = loadLogStart(found).then((stored) => restoreLogStart(stored, 1, atStart));
  await power.run(Number.POSITIVE_INFINITY);
  await repaired;
  return {
    position: machine.appliedLsn,
    hash: machine.stateHash(),
    told: replication.installs,
    toldAtStart: atStart.installs,
    isOver,
  };
}

test("a crash at any step leaves the old or the new state, and the log never starts after the state", async () => {
  const hashes: Record<number, string> = {
    [oldPosition]: (await snapshotAt(oldPosition)).hash,
    [newPosition]: (await snapshotAt(newPosition)).hash,
  };
  const seen = new Set<string>();
  for (const keeps of ["all", "none"] as const) {
    for (let steps = 0, isOver = false; !isOver; steps += stride()) {
      const found = await crashAfter(steps, keeps);
      isOver = found.isOver;
      expect(found.hash).toBe(hashes[found.position]);
      const isNew = found.position === newPosition;
      // The log gets its new start only if the new state is in the store, and at the latest at the next start.
      if (!isNew) expect([...found.told, ...found.toldAtStart]).toEqual([]);
      else expect(new Set([...found.told, ...found.toldAtStart])).toEqual(new Set(["start 60"]));
      seen.add(`${isNew ? "new" : "old"}, told ${found.told.length}, at start ${found.toldAtStart.length}`);
      if (isOver) expect(isNew).toBe(true);
    }
  }
  if (!isFullEffort()) return;
  // All three kinds of crashes occurred: before the state was durable, between state and log, and after both.
  expect(seen).toContain("old, told 0, at start 0");
  expect(seen).toContain("new, told 0, at start 1");
  expect([...seen].some((what) => what.startsWith("new, told 1"))).toBe(true);
});

test("failpoint: updating the log first leaves a log that starts after the state", async () => {
  const lost: string[] = [];
  for (let steps = 0, isOver = false; !isOver; steps++) {
    const found = await crashAfter(steps, "none", "install-before-store-sync");
    isOver = found.isOver;
    if (found.position === oldPosition && found.told.length > 0) lost.push(...found.told);
  }
  expect(lost.length).toBeGreaterThan(0);
});

test("a snapshot removes keys that it does not contain", async () => {
  const power = new Power();
  const store = await storeAt(200, power);
  const fetched = await received(store, power);
  const { hash } = await snapshotAt(newPosition);
  const replication = new TestReplication(power);
  const installed = installSnapshot(fetched, { store, member: 1, replication, clock, settings });
  await power.run(Number.POSITIVE_INFINITY);
  await installed;
  // The chunks are gone.
  expect(await namesBeside(store, power)).toEqual(["hash", "logStart"]);
  const machine = await stateOf(store, power);
  expect(machine.stateHash()).toBe(hash);
});

test("a replacement that is interrupted again and again is completed, and is not taken for the old state", async () => {
  const { hash } = await snapshotAt(newPosition);
  for (let steps = 2; steps < 40; steps += 6) {
    const power = new Power();
    let store = await storeAt(oldPosition, power);
    const fetched = await received(store, power);
    void installSnapshot(fetched, { store, member: 1, replication: new TestReplication(power), clock, settings });
    for (let crash = 0; crash < 3; crash++) {
      await power.run(steps + crash);
      store = store.crash("all");
      void loadMachine(store, new CounterMachine(), clock);
    }
    store = store.crash("all");
    expect((await stateOf(store, power)).stateHash()).toBe(hash);
  }
});

test("after a crash in the middle, a store that had no state says whose state it has", async () => {
  let partly = 0;
  for (let steps = 0, isOver = false; !isOver; steps++) {
    const power = new Power();
    const store = emptyStore(power);
    const fetched = await received(store, power);
    let isInstalled = false;
    const replication = new TestReplication(power);
    void installSnapshot(fetched, { store, member: 1, replication, clock, settings }).then(() => (isInstalled = true));
    await power.run(steps);
    isOver = isInstalled;
    const found = store.crash("all");
    const names = await namesBeside(found, power);
    if (!names.includes("replacement")) continue;
    partly += 1;
    // Otherwise, a start would take the data directory for one that lost its identity.
    expect(names).toEqual(expect.arrayContaining(["hash", "logStart"]));
  }
  expect(partly).toBeGreaterThan(5);
});

test("a replacement that is stopped is left to the next start, which can be stopped too", async () => {
  const { hash } = await snapshotAt(newPosition);
  const power = new Power();
  const store = await storeAt(oldPosition, power);
  const fetched = await received(store, power);
  const replication = new TestReplication(power);
  let asked = 0;
  const isStopped = (): boolean => ++asked > 2;
  const installed = installSnapshot(fetched, { store, member: 1, replication, clock, settings, isStopped });
  await power.run(Number.POSITIVE_INFINITY);
  expect(await installed).toBe(false);
  expect(replication.installs).toEqual([]);
  const loaded = loadMachine(store, new CounterMachine(), clock, { isStopped });
  await power.run(Number.POSITIVE_INFINITY);
  expect(await loaded).toBe(false);
  expect((await stateOf(store, power)).stateHash()).toBe(hash);
});

test("a state is not used if a chunk of its replacement is lost, until another snapshot is in its place", async () => {
  const { hash } = await snapshotAt(newPosition);
  const power = new Power();
  const store = await storeAt(oldPosition, power);
  const fetched = await received(store, power);
  const options = { store, member: 1, replication: new TestReplication(power), clock, settings };
  const stopped = installSnapshot(fetched, { ...options, isStopped: () => true });
  await power.run(Number.POSITIVE_INFINITY);
  await stopped;
  const batch = store.batch();
  batch.delete(Uint8Array.of(0xff, ...text("chunk"), 0, 0, 0, 2));
  void batch.write({ sync: true });
  const isRefused = async (): Promise<void> => {
    const refused = expect(stateOf(store, power)).rejects.toMatchObject({ code: "STORE_CORRUPT" });
    await power.run(Number.POSITIVE_INFINITY);
    await refused;
  };
  await isRefused();
  const sink = new ReceivedChunks(store).begin();
  const written = sink.write(0, [text("of another snapshot")]);
  await power.run(Number.POSITIVE_INFINITY);
  await written;
  await isRefused();
  const again = await received(store, power);
  const installed = installSnapshot(again, options);
  await power.run(Number.POSITIVE_INFINITY);
  expect(await installed).toBe(true);
  expect((await stateOf(store, power)).stateHash()).toBe(hash);
});

test("a replacement that a full disk interrupts is repeated until it is complete", async () => {
  const { hash } = await snapshotAt(newPosition);
  const power = new Power();
  let writes = 0;
  let isFull = false;
  const fault = (operation: string): Error | undefined =>
    isFull && operation === "write" && [1, 3, 6].includes(++writes)
      ? new QuipuError("DISK_FULL", "no space")
      : undefined;
  const store = await storeAt(oldPosition, power, fault);
  const fetched = await received(store, power);
  const replication = new TestReplication(power);
  isFull = true;
  const soon = (_: number, callback: () => void): (() => void) => {
    queueMicrotask(callback);
    return () => undefined;
  };
  const room = new Room({ clock: { setTimer: soon }, store: {} }, () => false);
  const installed = installSnapshot(fetched, { store, member: 1, replication, clock, settings, room });
  await power.run(Number.POSITIVE_INFINITY);
  expect(await installed).toBe(true);
  expect(writes).toBeGreaterThan(6);
  expect((await stateOf(store, power)).stateHash()).toBe(hash);
});

test("chunks of a snapshot that is no longer wanted are not stored", async () => {
  const power = new Power();
  const store = emptyStore(power);
  const chunks = new ReceivedChunks(store);
  const first = chunks.begin();
  const inProgress = first.write(0, [text("a"), text("b")]);
  const second = chunks.begin();
  const late = expect(first.write(2, [text("c")])).rejects.toMatchObject({ code: "OVERLOADED" });
  const newest = second.write(0, [text("d")]);
  await power.run(Number.POSITIVE_INFINITY);
  await Promise.all([inProgress.catch(() => undefined), late, newest]);
  const closed = chunks.close();
  const afterEnd = expect(second.write(1, [text("e")])).rejects.toMatchObject({ code: "OVERLOADED" });
  await power.run(Number.POSITIVE_INFINITY);
  await Promise.all([closed, afterEnd]);
  expect(await namesBeside(store, power)).toEqual(["chunk\0\0\0\0"]);
});
