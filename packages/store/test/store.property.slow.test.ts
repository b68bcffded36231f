/** No command can tell a machine with a store from one without, whatever checkpoints, compactions and crashes come between. */
import fc from "fast-check";
import { lsn, SeededRandom } from "@quipu/core";
import { effort } from "@quipu/processes/testing";
import { keySlot, slotCount, SlotSet } from "@quipu/routing";
import type { SimulatedDisk } from "@quipu/simulator";
import { type Command, CounterMachine, type Operation } from "@quipu/state";
import { bytesOf } from "@quipu/state/testing";
import { fieldName } from "@quipu/tables/common/field-name";
import { expect, test } from "vitest";
import { filesOn } from "../src/format/reader.ts";
import { loadIntoMemory, retainedFilesOf, StateStore, type StoreFailpoint } from "../src/mod.ts";
import { add, apply, disksIdle, expectNoLeaks, newDisk, once, remove, StoredShard } from "./stored-shard.ts";

interface Twins {
  stored: StoredShard;
  readonly plain: CounterMachine;
  readonly log: { readonly position: number; readonly commands: readonly Command[]; readonly afterMs: number }[];
  /** The position of the last checkpoint that has resolved. */
  durableUpTo: number;
  writing?: Promise<void> | undefined;
}

function childOf(machine: CounterMachine, split: Command): CounterMachine {
  apply(machine, [split]);
  const stateSplit = machine.stateSplit as NonNullable<CounterMachine["stateSplit"]>;
  while (stateSplit.next(100));
  return stateSplit.child;
}

function entriesOf(machine: CounterMachine): readonly string[] {
  return machine.snapshot().map(({ key, value }) => Buffer.concat([key, value]).toString("latin1"));
}

class World {
  readonly #random: SeededRandom;
  readonly #failpoint: StoreFailpoint | undefined;
  readonly #shards: Twins[];
  readonly #sent: (readonly [key: string, command: Command])[] = [];
  #disk: SimulatedDisk;

  constructor(seed: number, failpoint?: StoreFailpoint) {
    this.#random = new SeededRandom(seed);
    this.#failpoint = failpoint;
    this.#disk = newDisk(seed);
    const stored = new StoredShard(this.#newStore(), 0, new CounterMachine({ seed }));
    this.#shards = [{ stored, plain: new CounterMachine(), log: [], durableUpTo: 0 }];
  }

  async run(): Promise<void> {
    for (let step = 0; step < 100; step++) {
      const [twins, draw] = [this.#pick(...this.#shards), this.#random.below(100)];
      this.#apply(twins);
      if (draw < 50) this.#beginCheckpoint(twins);
      else if (draw < 88) twins.stored.compactor.poll();
      else if (draw < 94) await this.#crash();
      else if (draw < 96) await this.#split(twins);
      else if (draw < 98) await this.#postpone(twins);
      else if (twins.writing === undefined) twins.stored.machine.markUnstored();
      // Checkpoints and compactions are at any point when the next record comes.
      for (let turns = this.#random.below(this.#pick(10, 100, 500)); turns > 0; turns--) await Promise.resolve();
    }
    for (const twins of this.#shards) await this.#compareFiles(twins);
    await expectNoLeaks(this.#disk, [...this.#shards.keys()]);
  }

  #pick<Value>(...values: readonly Value[]): Value {
    return values[this.#random.below(values.length)] as Value;
  }

  #newStore(): StateStore {
    const settings = {
      blockBytes: this.#pick(1, 200, 4_096),
      runBytes: this.#pick(1, 1_000_000),
      compactionWidth: this.#pick(2, 3, 4),
      smallFileBytes: this.#pick(512, 1_000_000),
    };
    return new StateStore(this.#disk, { settings, failpoint: this.#failpoint });
  }

  #operation(key: string): Operation {
    const at = { database: 0, key: bytesOf(key) };
    const value = bytesOf(this.#pick("", "9223372036854775800", "v".repeat(100 + this.#random.below(40))));
    const expiry = this.#pick({ type: "clear" } as const, { type: "in", ms: 60 } as const);
    return this.#pick<Operation>(
      add(key),
      remove(key),
      { type: "get", ...at },
      { type: "add", ...fieldName(0, at.key, bytesOf(this.#pick("a", "b"))), delta: 1 },
      { type: "set", ...at, value, condition: "always", returnPrevious: false, expiry },
    );
  }

  /** Closed holds are retained entries too, and their ids are used again. */
  #holdOperation(): Operation {
    const at = { database: 0, key: bytesOf(`{slot}hold ${this.#random.below(20)}`) };
    const amounts = [{ key: bytesOf("{slot}stock"), delta: 1 }];
    return this.#pick<Operation>(
      { type: "hold", ...at, lifetimeMs: 100, owner: null, upTo: false, amounts, spread: null },
      { type: "settle", ...at, amounts: null, counters: [], indexes: [], parts: 0 },
      { type: "release", ...at, parts: 0 },
    );
  }

  #request(): readonly [key: string, command: Command] {
    const random = this.#random;
    if (this.#sent.length > 0 && random.chance(1, 4)) return this.#pick(...this.#sent);
    if (random.chance(1, 6)) return ["slot", this.#holdOperation()];
    const inOneSlot = `{slot}${random.below(300)}`;
    // The lengths are on both sides of those at which a key leaves its entry, needs two length bytes, or leaves the arena.
    const long = "k".repeat(this.#pick(20, 120, 508) + random.below(8));
    const key = this.#pick(`key ${random.below(30)}`, inOneSlot, inOneSlot, long);
    if (random.chance(1, 2)) return [key, this.#operation(key)];
    const id = `${random.below(200)}`.padEnd(this.#pick(1, 1, 255), ".");
    const request = [key, once(id, this.#operation(key), this.#pick(1, 30, 300, 86_400_000))] as const;
    this.#sent.push(request);
    return request;
  }

  #apply({ stored, plain, log }: Twins): void {
    const length = this.#random.chance(1, 30) ? 500 : this.#random.below(12);
    const commands = Array.from({ length }, () => this.#request())
      .filter(([key]) => plain.slots?.has(keySlot(bytesOf(key))) !== false)
      .map(([, command]) => command);
    if (this.#random.chance(1, 100)) commands.splice(length >>> 1, 0, { type: "flush", database: null });
    const afterMs = this.#random.chance(1, 60) ? 86_400_000 : this.#pick(0, 1, 10, 29);
    expect(apply(stored.machine, commands, afterMs)).toEqual(apply(plain, commands, afterMs));
    log.push({ position: plain.appliedLsn, commands, afterMs });
    expect(stored.failures).toEqual([]);
  }

  #beginCheckpoint(twins: Twins): void {
    const position = twins.plain.appliedLsn;
    twins.writing ??= twins.stored.checkpoint().then(() => {
      twins.durableUpTo = position;
      twins.writing = undefined;
    });
  }

  async #checkpoint(twins: Twins): Promise<void> {
    await twins.writing;
    this.#beginCheckpoint(twins);
    await twins.writing;
  }

  async #crash(): Promise<void> {
    this.#disk = this.#disk.crash();
    await disksIdle();
    const store = this.#newStore();
    for (const [shard, twins] of this.#shards.entries()) {
      twins.writing = undefined;
      twins.stored = await StoredShard.load(store, shard);
      const { machine } = twins.stored;
      expect(machine.appliedLsn).toBeGreaterThanOrEqual(twins.durableUpTo);
      for (const { position, commands, afterMs } of twins.log)
        if (position > machine.appliedLsn) apply(machine, commands, afterMs);
      expect(machine.stateHash()).toBe(twins.plain.stateHash());
    }
  }

  async #split(parent: Twins): Promise<void> {
    const { stored, plain } = parent;
    const [first, last] = plain.slots?.ranges[0] ?? [0, slotCount - 1];
    const middle = (first + last) >>> 1;
    const leaving = SlotSet.of([this.#pick<readonly [number, number]>([first, middle], [middle + 1, last])]);
    const staying = SlotSet.of([[first, last]]).without(leaving);
    const [child, epoch, base] = [this.#shards.length, plain.epoch + 1, lsn(plain.appliedLsn + 10)];
    const split = { type: "split", child, epoch, base, leaving, staying } as const;
    const machine = childOf(stored.machine, split);
    const pins = stored.store.pin(retainedFilesOf(machine).map(({ file }) => file));
    const twins = {
      stored: new StoredShard(stored.store, child, machine),
      plain: childOf(plain, split),
      log: [],
      durableUpTo: 0,
    };
    this.#shards.push(twins);
    for (const half of [twins, parent]) {
      this.#apply(half);
      await this.#checkpoint(half);
    }
    pins.release();
  }

  async #postpone(twins: Twins): Promise<void> {
    const byMs = this.#pick(1, 50, 400);
    for (const machine of [twins.plain, twins.stored.machine]) machine.postponeEnds(byMs);
    await this.#checkpoint(twins);
  }

  /** The state hash does not show a lost retained entry, so all entries are compared. */
  async #compareFiles(twins: Twins): Promise<void> {
    await this.#checkpoint(twins);
    await twins.stored.compact();
    const copy = new CounterMachine();
    await loadIntoMemory(filesOn(this.#disk), await twins.stored.manifest(), copy);
    expect(entriesOf(copy)).toEqual(entriesOf(twins.plain));
    expect(twins.stored.failures).toEqual([]);
  }
}

test("a machine with a store has the replies and entries of one without", async () => {
  await fc.assert(
    fc.asyncProperty(fc.noShrink(fc.nat()), (seed) => new World(seed).run()),
    { numRuns: effort(100) },
  );
});

test("compaction-drops-deletions is caught", async () => {
  const runMany = async (): Promise<void> => {
    for (let seed = 1; seed <= 30; seed++) await new World(seed, "compaction-drops-deletions").run();
  };
  await expect(runMany()).rejects.toThrow(/expected|do not contain what was written|the state store/);
});
