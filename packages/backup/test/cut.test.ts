/** The cut of a backup is one moment in log time on every shard, even if it falls within a record. */
import { lsn, type Lsn } from "@quipu/core";
import { keySlot, SlotSet, slotCount } from "@quipu/routing";
import { type Command, CounterMachine, type Operation, RecordBuilder, type TransactionId } from "@quipu/state";
import { describe, expect, test } from "vitest";
import { ChunkBuilder } from "../src/format/backup.ts";
import {
  type BackupDescription,
  type BackupSource,
  createBackup,
  type OpenedState,
  restoreMachines,
  type StoredBackup,
} from "../src/mod.ts";
import { MemoryBackup } from "./memory-backup.ts";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
const add = (key: string, delta: number): Operation => ({ type: "add", database: 0, key: bytes(key), delta });

const leaving = SlotSet.of([[keySlot(bytes("b")), keySlot(bytes("b"))]]);
const staying = SlotSet.of([[0, slotCount - 1]]).without(leaving);
const split: Command = { type: "split", child: 3, epoch: 2, base: lsn(100), leaving, staying };

/** One shard: an empty state, and the records that a test writes. */
class LoggedShard implements StoredBackup {
  readonly #machine = new CounterMachine();
  readonly #log = new ChunkBuilder();
  readonly #state = new ChunkBuilder();
  readonly #position: Lsn;
  readonly #stateHash: string;
  readonly #cutMs: number;
  #number = 0;

  constructor(cutMs: number) {
    this.#cutMs = cutMs;
    this.write(1, add("before", 1));
    this.#log.take();
    for (const { key, value } of this.#machine.snapshot()) this.#state.entry(key, value);
    this.#position = this.#machine.appliedLsn;
    this.#stateHash = this.#machine.stateHash();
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
    const shard = { shard: 0, position: this.#position, stateHash: this.#stateHash };
    return { cluster: "7", cutMs: this.#cutMs, map: { epoch: 1, ranges: [[0, 0, 16_383]] }, shards: [shard] };
  }

  async *read(name: string): AsyncIterableIterator<Uint8Array> {
    if (name === "shard-0/state") yield this.#state.take();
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
    const chunks = this.read("shard-0/state");
    return { position: this.#position, stateHash: this.#stateHash, logTimeMs: this.#cutMs, epoch: 1, chunks };
  }

  restored(...keys: readonly string[]): Promise<readonly unknown[]> {
    return valuesAfterRestore(this, keys);
  }
}

function restoreFirstShard(backup: StoredBackup): ReturnType<typeof restoreMachines> {
  const [shard] = backup.description.shards;
  if (shard === undefined) throw new Error("no shard");
  const clock = { endOfTurn: (callback: () => void): void => queueMicrotask(callback) };
  return restoreMachines({ backup, shard, clock, initialMember: 99, ageMs: 0, skip: 0 });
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
  places: operations.map((_, place) => place),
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

test.each(["state", "log"])("a backup fails if the %s has a split that the node's shard map lacks", async (place) => {
  const shard = new LoggedShard(105);
  if (place === "log") shard.write(100, split);
  const source: BackupSource = {
    cluster: () => Promise.resolve(shard.description),
    openState: () => Promise.resolve({ ...shard.open(), epoch: place === "state" ? 2 : 1 }),
    readLog: () => shard.read("shard-0/log-0"),
  };
  await expect(createBackup(source, new MemoryBackup())).rejects.toMatchObject({ code: "CONFLICT" });
});
