import { type Lsn, QuipuError } from "@quipu/core";
import { CounterMachine, RecordBuilder } from "@quipu/state";
import { loadMachine, type Manifest, StateStore } from "@quipu/store";
import { expect, test, vi } from "vitest";
import { Checkpointer } from "../src/mod.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";
import { failWrites, newDisk, settleWithDisks } from "./disks.ts";
import { ScriptedLog } from "./scripted-log.ts";

const diskFull = (): QuipuError => new QuipuError("DISK_FULL", "no space");

class TrimmedLog extends ScriptedLog {
  readonly trims: number[] = [];
  failure: Error | undefined;
  /** Trims wait for an answer that never arrives. */
  isSilent = false;

  override trim(upTo?: Lsn): Promise<void> {
    if (this.isSilent) return new Promise(() => undefined);
    if (this.failure !== undefined) return Promise.reject(this.failure);
    this.trims.push(upTo as number);
    return Promise.resolve();
  }
}

class World {
  readonly disk = newDisk();
  readonly store = new StateStore(this.disk);
  readonly log = new TrimmedLog();
  readonly clock = new ManualClock();
  readonly machine = new CounterMachine();
  readonly fatal: unknown[] = [];
  readonly givenUp: QuipuError[] = [];
  /** The log start that the log reports. Undefined if its next segment is not open yet. */
  logStart: Uint8Array | undefined = Uint8Array.of(1);
  readonly checkpointer = new Checkpointer({
    store: this.store,
    shard: 0,
    log: this.log,
    clock: this.clock,
    machine: this.machine,
    logStart: { member: 1, at: () => this.logStart, stored: undefined },
    onFatal: (error) => this.fatal.push(error),
    onGivenUp: (error) => this.givenUp.push(error),
  });
  #number = 0;

  write(key: string): void {
    const builder = new RecordBuilder();
    const bytes = new TextEncoder().encode(key);
    builder.add(0, bytes, 0, bytes.length, 1);
    const number = ++this.#number;
    this.machine.apply(number as Lsn, builder.finish({ node: 1, incarnation: 1, number }, 0));
  }

  async interval(): Promise<void> {
    this.clock.advance(6_000);
    await settleWithDisks(this.clock);
  }

  async stored(): Promise<string> {
    const copy = new CounterMachine();
    await loadMachine(new StateStore(this.disk.clone().crash("none")), 0, copy);
    return copy.stateHash();
  }
}

test("a checkpoint on a full disk is abandoned and repeated later; the log is not trimmed until then", async () => {
  const world = new World();
  const { disk, log, checkpointer, machine } = world;
  checkpointer.start();
  world.write("a");
  failWrites(disk, "ENOSPC");
  await world.interval();
  expect(world.givenUp).toHaveLength(1);
  expect(log.trims).toEqual([]);
  expect(machine.dirtyCount).toBe(2); // The key, and the writer of its record.
  world.write("b");
  await world.interval();
  expect(world.givenUp).toHaveLength(2);
  disk.fault = undefined;
  await world.interval();
  expect(log.trims).toEqual([2]);
  expect(await world.stored()).toBe(machine.stateHash());
  expect(world.fatal).toEqual([]);
  await checkpointer.retire();
});

test.each([
  ["NOQUORUM", "the service is away"],
  ["INVALID_CONFIGURATION", "the service refuses the password"],
  ["LOG_FULL", "the service has no space"],
] as const)("a trim that ends with %s is repeated at the next checkpoint, and is not fatal", async (code, text) => {
  const world = new World();
  world.checkpointer.start();
  world.write("a");
  world.log.failure = new QuipuError(code, text);
  await world.interval();
  expect(world.fatal).toEqual([]);
  world.log.failure = undefined;
  await world.interval();
  expect(world.log.trims).toEqual([1]);
  await world.checkpointer.retire();
});

test("the last checkpoint does not wait for trims", async () => {
  const world = new World();
  const { checkpointer, log, machine } = world;
  log.isSilent = true;
  checkpointer.start();
  world.write("a");
  await world.interval();
  world.write("b");
  await checkpointer.lastCheckpoint();
  expect(await world.stored()).toBe(machine.stateHash());
  expect(log.trims).toEqual([]);
  await checkpointer.retire();
});

test("a stop without a last checkpoint does not wait for trims either", async () => {
  const world = new World();
  world.log.isSilent = true;
  world.checkpointer.start();
  world.write("a");
  await world.interval();
  await expect(world.checkpointer.retire()).resolves.toBeUndefined();
});

test("the last checkpoint does not wait for the child of a split that comes after its start", async () => {
  const world = new World();
  world.write("a");
  const onError = vi.fn<(error: unknown) => void>();
  world.checkpointer.lastCheckpoint().catch(onError);
  world.checkpointer.addChild(1);
  await world.interval();
  expect(onError).toHaveBeenCalledWith(expect.objectContaining({ code: "SHUTTING_DOWN" }));
  expect(await world.store.has(0)).toBe(false);
  await world.checkpointer.retire();
});

test.each(["stored", "unneeded"])("a checkpoint names a split child, and waits until that is %s", async (how) => {
  const world = new World();
  const { checkpointer, store } = world;
  checkpointer.start();
  world.write("a");
  checkpointer.addChild(1);
  await world.interval();
  expect(await store.has(0)).toBe(false);
  if (how === "unneeded") store.declareUnneeded(1);
  else await store.update(1, () => ({ position: 100, stateHash: "", dropped: 0, files: [], retained: [] }));
  await world.interval();
  expect((await store.manifest(0))?.children).toEqual([1]);
  world.write("b");
  await world.interval();
  expect(await store.manifest(0)).toMatchObject({ position: 2, children: [] });
  expect(world.fatal).toEqual([]);
  await checkpointer.retire();
});

test("a trim that fails on a full disk is repeated even without new writes", async () => {
  const world = new World();
  world.checkpointer.start();
  world.write("a");
  world.log.failure = diskFull();
  await world.interval();
  expect(world.givenUp).toHaveLength(1);
  world.log.failure = undefined;
  await world.interval();
  expect(world.log.trims).toEqual([1]);
  expect(world.checkpointer.statistics.checkpoints).toBe(1);
});

test("a stored state gets the start of the log when the log knows it, also if no record comes after it", async () => {
  const world = new World();
  const { checkpointer } = world;
  world.write("a");
  world.logStart = undefined;
  expect((await checkpointer.pinState()).manifest.logStart).toBeUndefined();
  world.logStart = Uint8Array.of(2);
  expect((await checkpointer.pinState()).manifest).toMatchObject({
    position: 1,
    logStart: { bytes: Uint8Array.of(2) },
  });
});

test("the log is trimmed even if backups come more often than checkpoints", async () => {
  const world = new World();
  world.checkpointer.start();
  for (let second = 0; second < 7; second++) {
    world.write("a");
    (await world.checkpointer.pinState()).release();
    world.clock.advance(1_000);
    await settleWithDisks(world.clock);
  }
  expect(world.log.trims).toHaveLength(1);
  await world.checkpointer.retire();
});

test("any other failure is fatal", async () => {
  const world = new World();
  world.checkpointer.start();
  world.write("a");
  failWrites(world.disk, "EIO");
  await world.interval();
  expect(world.fatal).toMatchObject([{ code: "EIO" }]);
});

test("simultaneous checkpoints run one after another; stop waits for them and ignores their errors", async () => {
  const world = new World();
  const { checkpointer, disk } = world;
  world.write("a");
  await Promise.all([checkpointer.checkpoint(), checkpointer.checkpoint(), checkpointer.checkpoint()]);
  expect(checkpointer.statistics.checkpoints).toBe(1);
  world.write("b");
  failWrites(disk, "ENOSPC");
  const failing = expect(checkpointer.checkpoint()).rejects.toMatchObject({ code: "DISK_FULL" });
  await checkpointer.retire();
  await failing;
});

test("a state store that has lost the hash of its state, or has that of an earlier one, is refused", async () => {
  const world = new World();
  const { store, checkpointer } = world;
  checkpointer.start();
  world.write("a");
  await world.interval();
  const earlier = (await store.manifest(0)) as Manifest;
  world.write("b");
  await world.interval();
  for (const stateHash of [earlier.stateHash, ""]) {
    await store.update(0, (present) => ({ ...(present as Manifest), stateHash }));
    await expect(world.stored()).rejects.toMatchObject({ code: "STORE_CORRUPT" });
  }
  await checkpointer.retire();
});

test("a few long entries start a checkpoint before its interval is over", async () => {
  const world = new World();
  world.write("a");
  world.checkpointer.start();
  const trimsAt = async (mebibytes: number): Promise<readonly number[]> => {
    vi.spyOn(world.machine, "memoryBytes", "get").mockReturnValue(mebibytes * 1024 * 1024);
    world.write("a");
    world.clock.advance(1_000);
    await settleWithDisks(world.clock);
    return [...world.log.trims];
  };
  expect([await trimsAt(10), await trimsAt(20), await trimsAt(30)]).toEqual([[], [3], [3]]);
});

test("a long log starts a checkpoint before its interval is over, even if the state hardly changes", async () => {
  const world = new World();
  const { store, log, machine, clock } = world;
  let mebibytes = 0;
  const recordBytes = (): number => mebibytes * 1024 * 1024;
  const onFatal = (error: unknown): unknown => world.fatal.push(error);
  const checkpointer = new Checkpointer({ store, shard: 0, log, machine, clock, onFatal, recordBytes });
  checkpointer.start();
  const counts: number[] = [];
  for (mebibytes of [60, 70, 80]) {
    world.write("a");
    clock.advance(1_000);
    await settleWithDisks(clock);
    counts.push(checkpointer.statistics.checkpoints);
  }
  expect(counts).toEqual([0, 1, 1]);
  await checkpointer.retire();
});

test("checkpoints do not grow without end if clients change more in each turn than a usual slice writes", async () => {
  const world = new World();
  const { store, log, machine } = world;
  const soon = (callback: () => void): (() => void) => (setImmediate(callback), () => undefined);
  let nowMs = 0;
  const checkpointer = new Checkpointer({
    ...{ store, shard: 0, log, machine, onFatal: (error) => world.fatal.push(error) },
    clock: { monotonicMs: () => nowMs++, wallMs: () => 0, endOfTurn: soon, setTimer: (_, callback) => soon(callback) },
    settings: { dirtyEntriesSoon: 300 },
  });
  checkpointer.start();
  let dirtyMax = 0;
  for (let turn = 0; turn < 100; turn++) {
    for (let key = 0; key < 200; key++) world.write(`${turn}:${key}`);
    dirtyMax = Math.max(dirtyMax, machine.dirtyCount);
    await new Promise<void>(soon);
  }
  await checkpointer.retire();
  expect(dirtyMax).toBeLessThan(4_000);
  expect(world.fatal).toEqual([]);
});

test("after a start, the log is trimmed to the stored state, and a failed checkpoint waits for its interval", async () => {
  const world = new World();
  const { store, machine, clock } = world;
  world.write("a");
  await world.checkpointer.checkpoint();
  const log = new TrimmedLog();
  new Checkpointer({
    ...{ store, shard: 0, log, machine, clock, settings: { dirtyEntriesSoon: 1 } },
    ...{ onFatal: (error) => world.fatal.push(error), onGivenUp: (error) => world.givenUp.push(error) },
  }).start();
  await world.interval();
  expect.soft(log.trims).toEqual([1]);
  failWrites(world.disk, "ENOSPC");
  world.write("b");
  for (let second = 0; second < 4; second++) {
    clock.advance(1_000);
    await settleWithDisks(clock);
  }
  expect(world.givenUp).toHaveLength(1);
});
