/** The cut of a backup is one moment in log time on every shard, even if it falls within a record. */
import { lsn, SeededRandom } from "@quipu/core";
import { keySlot, SlotSet, slotCount } from "@quipu/routing";
import { SimulatedDisk, storeOn } from "@quipu/simulator";
import { type Command, CounterMachine, type Operation, RecordBuilder, type TransactionId } from "@quipu/state";
import { type Checkpoint, type StateFile, writeCheckpoint } from "@quipu/store";
import { assert, describe, expect, test } from "vitest";
import { ChunkBuilder } from "../src/format/backup.ts";
import {
  type BackupDescription,
  type BackupSource,
  createBackup,
  type OpenedState,
  stateName,
  type StoredBackup,
  verifyBackup,
} from "../src/mod.ts";
import { restoreMachines } from "../src/restore/restored-machine.ts";
import { MemoryBackup } from "./memory-backup.ts";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
const add = (key: string, delta: number): Operation => ({ type: "add", database: 0, key: bytes(key), delta });

const leaving = SlotSet.of([[keySlot(bytes("b")), keySlot(bytes("b"))]]);
const staying = SlotSet.of([[0, slotCount - 1]]).without(leaving);
const split: Command = { type: "split", child: 3, epoch: 2, base: lsn(100), leaving, staying };

function firstRecord(): Uint8Array {
  const builder = new RecordBuilder();
  builder.command(add("before", 1));
  return builder.finish({ node: 1, incarnation: 1, number: 1 }, 1);
}

const store = storeOn(new SimulatedDisk({ random: new SeededRandom(1), complete: queueMicrotask }));
const stored = new CounterMachine();
stored.apply(lsn(1), firstRecord());
await writeCheckpoint(store, 0, stored);
const state = (await store.manifest(0)) as Checkpoint;
const [stateFile] = state.files as readonly [StateFile];

/** One shard: the state after the first record, and the records that a test writes. */
class LoggedShard implements StoredBackup {
  readonly #machine = new CounterMachine();
  readonly #log = new ChunkBuilder();
  readonly #cutMs: number;
  #number = 1;

  constructor(cutMs: number) {
    this.#cutMs = cutMs;
    this.#machine.apply(lsn(1), firstRecord());
  }

  /** Writes a record with this log time. */
  write(stampMs: number, ...commands: readonly Command[]): void {
    const builder = new RecordBuilder();
    for (const command of commands) builder.command(command);
    const record = builder.finish(
      { node: 1, incarnation: 1, number: ++this.#number, epoch: this.#machine.epoch },
      stampMs,
    );
    const position = lsn(this.#machine.appliedLsn + 1);
    expect(this.#machine.apply(position, record)).toBe("apply");
    while (this.#machine.stateSplit?.next(100) === true);
    this.#log.record(position, record);
  }

  get description(): BackupDescription {
    const shard = { shard: 0, ...state };
    return { cluster: "7", cutMs: this.#cutMs, map: { epoch: 1, ranges: [[0, 0, 16_383]] }, shards: [shard] };
  }

  async *read(name: string): AsyncIterableIterator<Uint8Array> {
    if (name === stateName(stateFile)) yield* store.chunksOf(stateFile);
    if (name === "shard-0/log-0") yield this.#log.take();
  }

  /** The shards that a restore makes of it, with the keys that each has. */
  async divided(...keys: readonly string[]): Promise<readonly (readonly [shard: number, keys: readonly string[]])[]> {
    const found: (readonly [number, readonly string[]])[] = [];
    for await (const { shard, machine } of restoreFirstShard(this)) {
      const isThere = (key: string): boolean =>
        machine.read({ type: "get", database: 0, key: bytes(key) }).type === "integer";
      found.push([shard, keys.filter(isThere)]);
    }
    return found;
  }

  /** The state, for a backup that has its cut where this one has. */
  open(): OpenedState {
    const chunks = this.read(stateName(stateFile));
    return { ...state, logTimeMs: this.#cutMs, epoch: 1, sent: state.files, chunks, releaseLog: () => undefined };
  }

  restored(...keys: readonly string[]): Promise<readonly unknown[]> {
    return valuesAfterRestore(this, keys);
  }
}

function restoreFirstShard(backup: StoredBackup): ReturnType<typeof restoreMachines> {
  const clock = { endOfTurn: (callback: () => void): void => queueMicrotask(callback) };
  return restoreMachines({ backup, clock, initialMember: 99, ageMs: 0, skip: 0 });
}

/** The values of these keys of the first shard. */
async function valuesAfterRestore(backup: StoredBackup, keys: readonly string[]): Promise<readonly unknown[]> {
  const { value } = await restoreFirstShard(backup).next();
  if (value === undefined) throw new Error("nothing was restored");
  return keys.map((key) => {
    const outcome = value.machine.read({ type: "get", database: 0, key: bytes(key) });
    return outcome.type === "integer" ? outcome.value : outcome.type;
  });
}

const work = (...operations: readonly Operation[]): Extract<Command, { readonly type: "prepare" }>["work"] => ({
  watches: [],
  conditions: [],
  operations,
  indexes: operations.map((_, index) => index),
  atomicity: "all",
});

const transaction: TransactionId = { primarySlot: 1, node: 1, incarnation: 1, number: 1 };
const head = { transaction, startedAtMs: 90, deadlineMs: 5_000, participants: [1, 2], once: null } as const;

describe("the cut", () => {
  test("has the records up to it, and none after it", async () => {
    const shard = new LoggedShard(105);
    shard.write(100, add("a", 1));
    shard.write(105, add("a", 1));
    shard.write(106, add("a", 1));
    expect(await shard.restored("before", "a")).toEqual([1, 2]);
  });

  test("may lie within a record: a decision brings the later time of another shard", async () => {
    const shard = new LoggedShard(105);
    const decide = { type: "decide", ...head, work: work(add("b", 1)), preparedAtMs: 110 } as const;
    shard.write(100, add("a", 1), decide, add("a", 1));
    expect(await shard.restored("a", "b")).toEqual([1, "nil"]);
  });

  test("has no pre-commit whose votes may be after it, and marks the transaction as restored", async () => {
    const shard = new LoggedShard(105);
    const step = { transaction, deadlineMs: 5_000 };
    shard.write(100, { type: "prepare", ...head, work: work(add("a", 1)), protocol: "three", remembers: false });
    shard.write(
      101,
      add("b", 1),
      { type: "preCommit", ...step, attempt: 0, commit: true, decidedAtMs: 110 },
      add("b", 1),
    );
    const { value: restored } = await restoreFirstShard(shard).next();
    assert(restored !== undefined);
    expect(restored.machine.read({ type: "get", database: 0, key: bytes("b") })).toMatchObject({ value: 1 });
    // The restore has promised a higher attempt, so this one is not accepted, and brings no time.
    restored.writer.write([{ type: "preCommit", ...step, attempt: 9, commit: true, decidedAtMs: 200 }]);
    expect(restored.machine.logTimeMs).toBe(101);
  });

  test("has a transaction whose decision is within it, although it was finished later", async () => {
    const shard = new LoggedShard(105);
    const prepare = { type: "prepare", ...head, work: work(add("a", 1)), protocol: "two", remembers: false } as const;
    shard.write(100, prepare);
    shard.write(107, add("a", 10));
    shard.write(110, { type: "finish", transaction, commit: true, decidedAtMs: 101, deadlineMs: 5_000 });
    expect(await shard.restored("a")).toEqual([1]);
  });

  test("has such a finish also if it is written while the backup waits for the primary, which then forgets its decision", async () => {
    const participant = new LoggedShard(105);
    const prepare = { type: "prepare", ...head, work: work(add("a", 1)), protocol: "two", remembers: false } as const;
    participant.write(100, prepare);
    participant.write(107);
    let isFinished = false;
    const map = {
      epoch: 1,
      ranges: [
        [0, 0, 8_191],
        [1, 8_192, 16_383],
      ],
    } as const;
    const source: BackupSource = {
      cluster: () => Promise.resolve({ cluster: "7", map }),
      openState: (shard) => Promise.resolve((shard === 0 ? participant : new LoggedShard(105)).open()),
      async *readLog(shard) {
        if (shard === 0) return yield* participant.read("shard-0/log-0");
        // The primary shard passes the cut only after the participant's log was read.
        await new Promise(setImmediate);
        if (!isFinished)
          participant.write(110, { type: "finish", transaction, commit: true, decidedAtMs: 101, deadlineMs: 5_000 });
        isFinished = true;
      },
    };
    const backup = new MemoryBackup();
    await createBackup(source, backup);
    expect(await valuesAfterRestore(backup, ["a"])).toEqual([1]);
  });

  test("has nothing of a transaction whose decision is later", async () => {
    const shard = new LoggedShard(105);
    const prepare = { type: "prepare", ...head, work: work(add("a", 1)), protocol: "two", remembers: false } as const;
    shard.write(100, prepare);
    shard.write(110, { type: "finish", transaction, commit: true, decidedAtMs: 106, deadlineMs: 5_000 });
    expect(await shard.restored("a")).toEqual(["nil"]);
  });

  test("has the shards that were split by then", async () => {
    const restored = async (splitMs: number): Promise<unknown> => {
      const shard = new LoggedShard(105);
      shard.write(100, add("a", 1), add("b", 1));
      shard.write(splitMs, split);
      shard.write(splitMs, add("c", 1));
      return await shard.divided("a", "b", "c");
    };
    expect(await restored(102)).toEqual([
      [0, ["a", "c"]],
      [3, ["b"]],
    ]);
    expect(await restored(106)).toEqual([[0, ["a", "b"]]]);
  });
});

test.each(["state", "log"])("a backup fails if the %s has a split that the node's shard map lacks", async (where) => {
  const shard = new LoggedShard(105);
  if (where === "log") shard.write(100, split);
  const source: BackupSource = {
    cluster: () => Promise.resolve(shard.description),
    openState: () => Promise.resolve({ ...shard.open(), epoch: where === "state" ? 2 : 1 }),
    readLog: () => shard.read("shard-0/log-0"),
  };
  await expect(createBackup(source, new MemoryBackup())).rejects.toMatchObject({ code: "ABORTED" });
});

describe("verifying a backup with a later split", () => {
  /** The archive has these records of the new shard, above position `begin`. */
  function verify(begin: number | undefined, positions: readonly number[], record = firstRecord()): Promise<unknown> {
    const shard = new LoggedShard(105);
    shard.write(100, split);
    shard.write(101);
    const chunk = new ChunkBuilder();
    for (const position of positions) chunk.record(lsn(position), record);
    return verifyBackup({
      description: shard.description,
      async *read(name) {
        yield* name === "shard-3/log-1" ? [chunk.take()] : shard.read(name);
      },
      beginsAfter: () => begin,
      requireArchived: (child, timeMs) => {
        if (begin === undefined) throw new Error(`shard ${child} is needed from ${timeMs} on`);
      },
    });
  }

  test("reads the log of the new shard", async () => {
    expect(await verify(100, [101, 103])).toEqual({ keys: 1, shards: 2 });
    await expect(verify(100, [102, 101])).rejects.toThrow("position 101 follows 102");
    await expect(verify(100, [101], new Uint8Array(3))).rejects.toMatchObject({ code: "LOG_CORRUPT" });
  });

  test("needs that log from its beginning", async () => {
    await expect(verify(101, [102])).rejects.toThrow("lacks the first changes of shard 3");
    await expect(verify(undefined, [])).rejects.toThrow("shard 3 is needed from 100 on");
  });
});
