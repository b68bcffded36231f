/** A machine with a store on a simulated disk, and the commands that the tests give it. */
import { setImmediate } from "node:timers/promises";
import { lsn, SeededRandom } from "@quipu/core";
import { SimulatedDisk, storeOn } from "@quipu/simulator";
import { type Command, commandWasRun, CounterMachine, type Operation, RecordBuilder } from "@quipu/state";
import { bytesOf, replyText } from "@quipu/state/testing";
import { expect } from "vitest";
import {
  Compactor,
  filesOf,
  horizonOf,
  loadMachine,
  type Manifest,
  StateStore,
  type StoreSettings,
  writeCheckpoint,
} from "../src/mod.ts";
import { pathOf } from "../src/format/state-file.ts";

/** So small that a few entries give several blocks, and two checkpoints a compaction. */
export const smallFiles: Partial<StoreSettings> = {
  blockBytes: 128,
  runBytes: 1_024,
  compactionWidth: 2,
  smallFileBytes: 4_096,
};

export function newDisk(seed: number = 1): SimulatedDisk {
  return new SimulatedDisk({ random: new SeededRandom(seed), complete: queueMicrotask });
}

/** Resolves when all disks have nothing left to do, because they complete their operations in microtasks. */
export function disksIdle(): Promise<void> {
  return setImmediate();
}

export function add(key: string): Operation {
  return { type: "add", database: 0, key: bytesOf(key), delta: 1 };
}

export function remove(key: string): Operation {
  return { type: "delete", database: 0, keys: [bytesOf(key)] };
}

export function once(id: string, command: Operation, retentionMs: number = 3_600_000): Command {
  return { type: "once", id: bytesOf(id), retentionMs, bornAtMs: null, command };
}

/** Returns `count` additions to different counters, each under an idempotency key that begins with `name`. */
export function requests(name: string, count: number, retentionMs?: number): readonly Command[] {
  return Array.from({ length: count }, (_, at) => once(`${name} ${at}`, add(`counter ${at}`), retentionMs));
}

/** Applies the commands as the machine's next record, `afterMs` after the last one. Returns the replies. */
export function apply(machine: CounterMachine, commands: readonly Command[], afterMs: number = 1): readonly string[] {
  const builder = new RecordBuilder();
  for (const command of commands) builder.command(command);
  const position = lsn(machine.appliedLsn + 1);
  const id = { node: 1, incarnation: position % 2 ** 32, number: 1, epoch: machine.epoch };
  expect(machine.beginRecord(position, builder.finish(id, machine.logTimeMs + afterMs, machine.featureLevelMax))).toBe(
    "apply",
  );
  const replies: string[] = [];
  while (machine.remainingCommands > 0) {
    if (machine.applyNext() !== commandWasRun) replies.push(replyText(machine.outcome));
    else replies.push(machine.run.admitted > 0 ? `${machine.run.first}` : machine.run.rejection);
  }
  machine.endRecord();
  return replies;
}

/** A timer for the pauses of the scrub, which take no time here. */
function endAtOnce(_: number, callback: () => void): () => void {
  queueMicrotask(callback);
  return () => undefined;
}

export class StoredShard {
  readonly store: StateStore;
  readonly shard: number;
  readonly machine: CounterMachine;
  readonly compactor: Compactor;
  /** The failures and the damage that the compactor has reported. */
  readonly failures: unknown[] = [];
  #nowMs = 0;

  constructor(store: StateStore, shard: number, machine: CounterMachine) {
    this.store = store;
    this.shard = shard;
    this.machine = machine;
    this.compactor = new Compactor({
      ...{ store, shard, machine },
      clock: { monotonicMs: () => this.#nowMs, setTimer: endAtOnce },
      isHeld: () => false,
      onDamage: (_, error) => this.failures.push(error),
      onFailure: (error) => this.failures.push(error),
    });
  }

  /** Loads a shard as a start does. A disk gets a new store with small files. */
  static async load(from: SimulatedDisk | StateStore, shard: number = 0): Promise<StoredShard> {
    const store = from instanceof StateStore ? from : new StateStore(from, { settings: smallFiles });
    const machine = new CounterMachine({ seed: 7 });
    await loadMachine(store, shard, machine);
    const loaded = new StoredShard(store, shard, machine);
    loaded.compactor.stored(horizonOf(machine));
    return loaded;
  }

  async manifest(): Promise<Manifest> {
    return (await this.store.manifest(this.shard)) as Manifest;
  }

  async checkpoint(): Promise<void> {
    const horizon = horizonOf(this.machine);
    await writeCheckpoint(this.store, this.shard, this.machine, { pause: () => Promise.resolve() });
    this.compactor.stored(horizon);
  }

  /** Applies a record, and writes a checkpoint. Resolves to the replies. */
  async write(commands: readonly Command[], afterMs?: number): Promise<readonly string[]> {
    const replies = apply(this.machine, commands, afterMs);
    await this.checkpoint();
    return replies;
  }

  /** Runs all compactions and checks that are due a minute later. */
  async compact(): Promise<void> {
    this.#nowMs += 60_000;
    this.compactor.poll();
    await disksIdle();
  }
}

/** Checks that the disk has the manifests of these shards, their files, and nothing else. */
export async function expectNoLeaks(disk: SimulatedDisk, shards: readonly number[] = [0]): Promise<void> {
  await disksIdle();
  const store = storeOn(disk.clone());
  const needed = new Set(shards.map((shard) => `store/shard-${shard}`));
  for (const shard of shards)
    for (const file of filesOf((await store.manifest(shard)) as Manifest)) needed.add(pathOf(file));
  expect(disk.paths()).toEqual([...needed].sort());
}
