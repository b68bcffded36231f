/** Tests that an addition reserved by a transaction narrows the bounds of its counter, and affects no other key. */
import { packKeyRule } from "@quipu/tables/rules/key-rule";
import { ruleDatabaseOf } from "@quipu/tables/common/field-name";
import { ByteWriter, type Int64, int64Max, int64Min } from "@quipu/core";
import { maximumEnd, minimumEnd } from "@quipu/tables/common/counter-entry";
import { HashSum } from "@quipu/tables/common/hash";
import { KeyStore } from "@quipu/tables/counters/key-store";
import { expect, test } from "vitest";
import { bytes } from "./bench.ts";
import { add, bound, finish, prepare, ShardBench } from "./transactions/shard-bench.ts";

function store(): KeyStore {
  return new KeyStore(3, new ByteWriter(64), new HashSum(), { featureLevel: 2 });
}

function create(counters: KeyStore, key: Uint8Array): number {
  return counters.create(0, key, 0, key.length, counters.lookup(0, key, 0, key.length));
}

test("sums go beyond 64 bits and come back exactly, each towards its own end", () => {
  const counters = store();
  const key = bytes("a");
  const id = create(counters, key);
  counters.setValue(counters.ensure(ruleDatabaseOf(0), key), packKeyRule({ maximum: 100 }));
  const deltas: Int64[] = [7, int64Max, int64Max, -3, int64Min];
  for (const delta of deltas) counters.reserve(0, key, delta, 1);
  expect([counters.limit(id, minimumEnd), counters.limit(id, maximumEnd)]).toEqual([3, int64Min]);
  for (const delta of deltas.slice(1, 3)) counters.reserve(0, key, delta, -1);
  expect([counters.limit(id, maximumEnd), counters.bound(id, maximumEnd)]).toEqual([93, 100]);
  for (const delta of [7, -3, int64Min]) counters.reserve(0, key, delta, -1);
  expect([counters.limit(id, minimumEnd), counters.limit(id, maximumEnd)]).toEqual([null, 100]);
  expect(counters.isLimitedItself(id)).toBe(false);
});

test("a key that is not live has reservations too, also while it comes and goes, and leaves nothing behind", () => {
  const counters = store();
  for (let times = 0; times < 1_000; times++) {
    const key = bytes(`key ${times}`);
    counters.reserve(0, key, 5, 1);
    expect(counters.find(0, key)).toBe(-1);
    if (times % 2 === 0) {
      const id = create(counters, key);
      counters.remove(id, 1, 1);
      expect(counters.lookup(0, key, 0, key.length)).toBe(id);
      expect(counters.limit(id, maximumEnd)).toBe(int64Max - 5n);
    }
    counters.reserve(0, key, 5, -1);
    expect(counters.lookup(0, key, 0, key.length)).toBe(-1);
  }
  expect([counters.idLimit, counters.size]).toEqual([1, 0]);
});

test("adds go on beside what is reserved for long, on its own key as far as there is room", () => {
  const shard = new ShardBench();
  shard.run(add("stock", 10));
  shard.run(bound("stock", 0, 100));
  shard.step(prepare(1, [add("stock", -7), add("new", 1)]));
  const others = Array.from({ length: 8 }, (_, index) => add(`other ${index}`, 1));
  for (const operation of [add("stock", -3), add("stock", 90), add("new", 2), ...others]) {
    shard.builder.command(operation);
  }
  expect(shard.applyAll()).toEqual(["7", "97", "2", ...others.map(() => "1")]);
  const once = { type: "once", id: bytes("id"), retentionMs: 1_000, bornAtMs: null } as const;
  const restored = shard.restored();
  for (const each of [shard, restored]) {
    expect(each.run(add("stock", -90))).toBe("7");
    expect(each.run({ ...once, command: add("stock", -1) })).toBe("waits");
    each.step(finish(1, true));
    expect(each.takeResumed().map(([, outcome]) => outcome)).toEqual(["OUT_OF_BOUNDS"]);
    expect([each.get("stock"), each.get("new"), each.machine.keysWithIntents]).toEqual(["0", "3", 0]);
  }
  expect(restored.machine.stateHash()).toBe(shard.machine.stateHash());
});
