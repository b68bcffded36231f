/** Tests frozen changes and snapshots: they write the state at the freeze, whatever is applied meanwhile. */
import fc from "fast-check";
import { ByteWriter, QuipuError } from "@quipu/core";
import { effort } from "@quipu/processes/testing";
import { eachEntry } from "@quipu/tables/common/store-entry";
import { isRetainedPrefix } from "@quipu/tables/retained/retained-entry";
import { describe, expect, test } from "vitest";
import type { FrozenChanges } from "../src/machine/checkpoint.ts";
import { CounterMachine } from "../src/machine/machine.ts";
import { Bench, bytes } from "./bench.ts";

/** A store as a map from hexadecimal keys. */
class Store {
  readonly entries: Map<string, Uint8Array> = new Map();

  /** Stores up to `count` entries, and the retained ones after the last. True if there are more. */
  take(frozen: FrozenChanges, count: number): boolean {
    const out = new ByteWriter();
    const hasMore = frozen.next(count, out);
    if (!hasMore) for (const memtable of frozen.memtables) out.raw(memtable.bytes);
    eachEntry(out.bytes(), ({ key, value, isDeletion }) => {
      if (isDeletion) this.entries.delete(Buffer.from(key).toString("hex"));
      else this.entries.set(Buffer.from(key).toString("hex"), value);
    });
    return hasMore;
  }

  load(): CounterMachine {
    const machine = new CounterMachine({ seed: 99 });
    for (const [key, value] of this.entries) machine.loadEntry(Buffer.from(key, "hex"), value);
    machine.finishLoad();
    return machine;
  }
}

function snapshotOf(machine: CounterMachine): string[] {
  return [...machine.snapshot()].map(({ key, value }) => Buffer.concat([key, value]).toString("hex"));
}

/** One change of some kind to one of few keys. */
function change(bench: Bench, kind: number, which: number): void {
  const key = bytes(`key${which}`);
  const { builder } = bench;
  const expiry = { type: "in", ms: 20 } as const;
  const value = bytes(which % 2 === 0 ? "text" : "18014398509481984");
  if (kind === 0) builder.add(0, key, 0, key.length, 1);
  else if (kind === 1) builder.command({ type: "delete", database: 0, keys: [key] });
  else if (kind === 2)
    builder.command({ type: "set", database: 0, key, value, condition: "always", returnPrevious: false, expiry });
  else if (kind === 3) builder.onceAdd(key, 0, key.length, 30, null, 0, key, 0, key.length, 1);
  else if (kind === 4)
    builder.command({ type: "setKeyRule", database: 0, key, change: { minimum: 0, maximum: 2n ** 60n } });
  else if (kind === 5) {
    const operations = [{ type: "add", database: 0, key, delta: 1 } as const];
    builder.command({
      type: "session",
      session: key,
      expiresAtMs: bench.timeMs + 40,
      number: 1,
      lowestOpen: 0,
      operations,
    });
  } else bench.timeMs += 10;
  bench.applyAll();
}

const step = fc.tuple(fc.integer({ min: 0, max: 6 }), fc.nat(5));

describe("frozen changes", () => {
  test("the store holds the state of the last freeze written, though changes went on, and given-up ones come again", () => {
    fc.assert(
      fc.property(
        fc.array(fc.tuple(fc.array(step, { maxLength: 12 }), fc.nat(8), fc.nat(3)), { maxLength: 8 }),
        (rounds) => {
          const bench = new Bench();
          const store = new Store();
          for (const [steps, slices, fate] of rounds) {
            steps.slice(0, 6).forEach(([kind, which]) => change(bench, kind, which));
            const expected = snapshotOf(bench.machine);
            const hash = bench.machine.stateHash();
            const frozen = bench.machine.freezeChanges();
            const staged = new Store();
            for (const [key, value] of store.entries) staged.entries.set(key, value);
            for (let slice = 0; slice < slices; slice++) {
              staged.take(frozen, 1);
              const during = steps[6 + slice];
              if (during !== undefined) change(bench, during[0], during[1]);
            }
            if (fate === 0) {
              frozen.release(false);
              continue;
            }
            while (staged.take(frozen, 3)) if (steps[0] !== undefined) change(bench, 0, steps[0][1]);
            frozen.release();
            store.entries.clear();
            for (const [key, value] of staged.entries) store.entries.set(key, value);
            const loaded = store.load();
            expect(snapshotOf(loaded)).toEqual(expected);
            expect(loaded.stateHash()).toBe(hash);
            expect(loaded.appliedLsn).toBe(frozen.position);
            // Retained entries are dirty until they are in a file.
            expect(loaded.dirtyCount).toBe(loaded.retained.dirtyCount);
          }
        },
      ),
      { numRuns: effort(60) },
    );
  });

  test("a key touched 10,000 times is one entry; a key that came and went is none", () => {
    const bench = new Bench();
    const store = new Store();
    for (let index = 0; index < 10_000; index++) bench.builder.add(0, bytes("hot"), 0, 3, index % 2);
    change(bench, 0, 1);
    change(bench, 1, 1);
    const frozen = bench.machine.freezeChanges();
    expect(store.take(frozen, 1_000)).toBe(false);
    frozen.release();
    const prefixes = [...store.entries.keys()].map((key) => Buffer.from(key.slice(0, 2), "hex").toString());
    expect(prefixes.sort()).toEqual(["c", "m", "r", "w"]);
  });

  test("an unfinished freeze that is released counts as given up", () => {
    const bench = new Bench();
    change(bench, 0, 1);
    change(bench, 0, 2);
    const frozen = bench.machine.freezeChanges();
    expect(new Store().take(frozen, 1)).toBe(true);
    expect(bench.machine.dirtyCount).toBe(0);
    frozen.release();
    expect(bench.machine.dirtyCount).toBe(3); // Two keys, and the writer of their records.
  });
});

describe("loading", () => {
  const entries = (): { key: Uint8Array; value: Uint8Array }[] => {
    const bench = new Bench();
    for (let kind = 0; kind < 6; kind++) change(bench, kind, kind);
    change(bench, 0, 3);
    change(bench, 1, 3);
    // A start does not load retained entries. The tests of the store damage those.
    return bench.machine.snapshot().filter(({ key }) => !isRetainedPrefix(key[0] as number));
  };

  test("an entry that does not decode is reported as corrupt, never skipped", () => {
    for (const { key, value } of entries()) {
      for (const broken of [value.subarray(0, value.length - 1), new Uint8Array([...value, 0])]) {
        const machine = new CounterMachine();
        expect(() => machine.loadEntry(key, broken)).toThrow(QuipuError);
      }
    }
    const machine = new CounterMachine();
    expect(() => machine.loadEntry(bytes("?"), new Uint8Array(0))).toThrow(QuipuError);
  });

  test("entries without a position are no state", () => {
    const machine = new CounterMachine();
    for (const { key, value } of entries()) if (key[0] !== 0x6d) machine.loadEntry(key, value);
    expect(() => machine.finishLoad()).toThrow(/position/);
  });

  test("what came from elsewhere is dirty, what came from the own store is not", () => {
    for (const from of ["store", "snapshot"] as const) {
      const machine = new CounterMachine();
      for (const { key, value } of entries()) machine.loadEntry(key, value);
      machine.finishLoad(from);
      expect(machine.dirtyCount > 0).toBe(from === "snapshot");
    }
  });
});

test("a changed bit in the entry with position, log time and feature level is damage, not a later version", () => {
  const bench = new Bench();
  change(bench, 0, 1);
  const meta = bench.machine.snapshot().find(({ key }) => key[0] === 0x6d);
  if (meta === undefined) throw new Error("no such entry");
  for (let bit = 0; bit < 8 * meta.value.length; bit++) {
    const value = meta.value.slice();
    value[bit >>> 3] = (value[bit >>> 3] as number) ^ (1 << (bit & 7));
    const load = (): void => new CounterMachine().loadEntry(meta.key, value);
    expect(load, `bit ${bit}`).toThrow(expect.objectContaining({ code: "STORE_CORRUPT" }));
  }
});

test.each([
  ["VERSION_TOO_OLD", 1],
  ["VERSION_TOO_NEW", -1],
])("a state of another format is refused with %s, and is not called damaged", (code, step) => {
  const meta = new Bench().machine.snapshot().find(({ key }) => key[0] === 0x6d);
  if (meta === undefined) throw new Error("no such entry");
  const value = Uint8Array.of((meta.value[0] as number) + step, 1, 2, 3, ...meta.value.subarray(1));
  expect(() => new CounterMachine().loadEntry(meta.key, value)).toThrow(expect.objectContaining({ code }));
});

test("the memory of many deleted keys is freed in slices, and a key that comes back meanwhile stays", () => {
  const bench = new Bench();
  const store = new Store();
  const checkpoint = (): FrozenChanges => {
    const frozen = bench.machine.freezeChanges();
    while (store.take(frozen, 1_000));
    frozen.release();
    return frozen;
  };
  const keys = Array.from({ length: 5_000 }, (_, number) => bytes(`key ${number}`));
  for (const key of keys) bench.builder.command({ type: "add", database: 0, key, delta: 1 });
  bench.applyAll();
  checkpoint();
  bench.builder.command({ type: "delete", database: 0, keys });
  bench.applyAll();
  const frozen = checkpoint();
  bench.builder.command({ type: "add", database: 0, key: bytes("key 4999"), delta: 7 });
  bench.applyAll();
  expect([frozen.freeDeleted(), frozen.freeDeleted()]).toEqual([true, false]);
  checkpoint();
  expect(store.load().statistics.keys).toBe(1);
  expect(snapshotOf(store.load())).toEqual(snapshotOf(bench.machine));
});
