/**
 * The undo journal, through its three users: whatever operations on counters, hashes and holds do, and whatever scripts
 * do among them, it can be taken back; and a transaction that is prepared and finished does what a plain one does.
 */
import { SeededRandom } from "@quipu/core";
import { effort } from "@quipu/processes/testing";
import { fieldName } from "@quipu/tables/common/field-name";
import { expect, test } from "vitest";
import type { Operation } from "../src/operations/operations.ts";
import type { TransactionCommand } from "../src/record/command.ts";
import { sha1 } from "../src/scripts/sha1.ts";
import { bytes, type Plain, plain } from "./bench.ts";
import { add, finish, prepare, remove, set, ShardBench, workOf } from "./transactions/shard-bench.ts";
import { checkedMachine } from "./support/checked-machine.ts";

const keys = ["a", "b", "c"];
const holdIds = ["h0", "h1", "h2", "h3", "h4", "h5"];
/** Deleted hashes keep their fields for some records. */
const limits = { expiriesPerRecordMax: 1 };

const name = (key: string): { database: number; key: Uint8Array } => ({ database: 0, key: bytes(key) });
const field = (key: string, of: string): ReturnType<typeof name> => fieldName(0, bytes(key), bytes(of));

function script(text: string, ...names: string[]): Operation {
  return {
    type: "runScript",
    database: 0,
    keys: names.map(bytes),
    args: [],
    source: bytes(text),
    hash: sha1(bytes(text)),
  };
}

function pick<Item>(random: SeededRandom, items: readonly Item[]): Item {
  return items[random.below(items.length)] as Item;
}

function callsFrom(random: SeededRandom): string {
  const calls = Array.from({ length: 1 + random.below(4) }, () => {
    const [key, of] = [`KEYS[${1 + random.below(2)}]`, `'${pick(random, ["f", "g", "h"])}'`];
    const words = pick(random, [
      ...[`'DEL', ${key}`, `'SET', ${key}, 7`, `'INCR', ${key}`, `'PEXPIRE', ${key}, ${pick(random, [-1, 90_000])}`],
      ...[`'HINCRBY', ${key}, ${of}, 1`, `'HSET', ${key}, 'f', 1, 'g', 2, 'h', 3`, `'HDEL', ${key}, ${of}`],
      ...[`'HGET', ${key}, ${of}`, `'RENAME', KEYS[1], KEYS[2]`],
    ]);
    return `redis.pcall(${words})`;
  });
  return calls.join(" ");
}

function operationFrom(random: SeededRandom): Operation {
  const [key, other, of] = [pick(random, keys), pick(random, keys), pick(random, ["f", "g", "h"])];
  const hold = name(pick(random, holdIds));
  const amounts = [{ key: bytes(key), delta: -1 }];
  return pick<() => Operation>(random, [
    () => add(key, 1),
    () => set(key, pick(random, ["5", "text"])),
    () => remove(key),
    () => ({ type: "add", ...field(key, of), delta: 2 }),
    () => ({ type: "add", ...field(key, of), delta: 3 }),
    () => ({ type: "delete", database: field(key, of).database, keys: [field(key, of).key] }),
    () => ({ type: "fields", ...name(key), what: "all" }),
    () => script(callsFrom(random), key, other),
    () => script(`${callsFrom(random)} error('half way')`, key, other),
    () => ({ type: "hold", ...hold, amounts, lifetimeMs: 90_000, owner: null, upTo: false, spread: null }),
    () => ({ type: "settle", ...hold, amounts: null, counters: keys.map(bytes), indexes: [], parts: 0 }),
    () => ({ type: "release", ...hold, counters: keys.map(bytes), parts: 0 }),
  ])();
}

const operationsFrom = (random: SeededRandom): Operation[] =>
  Array.from({ length: 1 + random.below(5) }, () => operationFrom(random));

function transaction(atomicity: "all" | "each", operations: readonly Operation[]): TransactionCommand {
  return { type: "transaction", watches: [], conditions: [], atomicity, operations };
}

/** Returns everything that clients can see, except versions. */
function seen(bench: ShardBench): Plain {
  return [
    ...keys.map((key) => [
      bench.get(key),
      bench.read({ type: "fields", ...name(key), what: "all" }),
      bench.read({ type: "countFields", ...name(key) }),
      bench.read({ type: "timeToLive", ...name(key), unit: "ms", absolute: true }),
      bench.read({ type: "available", database: 0, keys: [bytes(key)] }),
    ]),
    holdIds.map((id) => bench.read({ type: "holdHead", ...name(id) })),
    bench.read({ type: "databaseSize", database: 0 }),
  ];
}

const versions = (bench: ShardBench): Plain[] => keys.map((key) => bench.read({ type: "versionOf", ...name(key) }));

/** A machine that has loaded the state of `bench`, and is checked to be the same. */
function reloaded(bench: ShardBench): ShardBench {
  const machine = checkedMachine({ ...limits, seed: bench.lsn });
  for (const { key, value } of bench.machine.snapshot()) machine.loadEntry(key, value);
  machine.finishLoad("snapshot");
  const { lsn, number } = bench;
  const copy = Object.assign(new ShardBench(limits, machine), { lsn, number });
  expect([machine.stateHash(), seen(copy)]).toEqual([bench.machine.stateHash(), seen(bench)]);
  return copy;
}

test("a failed script, a refused transaction and an aborted prepare change nothing", () => {
  const refused: Operation = { type: "rename", ...name("absent"), target: bytes("other"), ifAbsent: false };
  for (let seed = 0; seed < effort(80); seed++) {
    const random = new SeededRandom(seed);
    const bench = new ShardBench(limits);
    for (let round = 1; round <= 12; round++) {
      bench.run(transaction("each", operationsFrom(random)));
      const before = [seen(bench), versions(bench)];
      const kind = random.below(3);
      if (kind === 0) bench.run(script(`${callsFrom(random)} error('no')`, pick(random, keys), pick(random, keys)));
      else if (kind === 1) bench.run(transaction("all", [...operationsFrom(random), refused]));
      else {
        bench.step(prepare(round, [], { work: workOf(operationsFrom(random), { atomicity: "each" }) }));
        bench.step(finish(round, false));
      }
      expect([seen(bench), versions(bench)], `seed ${seed}, round ${round}`).toEqual(before);
      reloaded(bench);
    }
  }
});

test("prepare and finish do what a plain transaction does, also with a restart between them", () => {
  for (let seed = 0; seed < effort(80); seed++) {
    const random = new SeededRandom(seed);
    const whole = new ShardBench(limits);
    let stepwise = new ShardBench(limits);
    for (let round = 1; round <= 12; round++) {
      const operations = operationsFrom(random);
      const [ofWhole, ofStepwise] = [versions(whole), versions(stepwise)];
      const expected = whole.run(transaction("each", operations));
      stepwise.step(prepare(round, [], { work: workOf(operations, { atomicity: "each" }) }));
      if (random.chance(1, 2)) stepwise = reloaded(stepwise);
      const answer = stepwise.step(finish(round, true));
      const outcomes = answer !== "waits" && answer.type === "committed" ? answer.outcomes : [];
      const changed = (bench: ShardBench, before: Plain[]): boolean[] =>
        versions(bench).map((version, at) => version !== before[at]);
      expect(
        [outcomes.map(({ outcome }) => plain(outcome)), seen(reloaded(stepwise)), changed(stepwise, ofStepwise)],
        `seed ${seed}, round ${round}`,
      ).toEqual([expected, seen(whole), changed(whole, ofWhole)]);
    }
  }
});

test("a transaction that reads a whole hash does not pass one that adds to a field", () => {
  const bench = new ShardBench();
  bench.step(prepare(2, [{ type: "add", ...field("a", "f"), delta: 1 }]));
  expect(bench.step(prepare(3, [{ type: "add", ...field("a", "g"), delta: 1 }]))).toMatchObject({ type: "prepared" });
  expect(bench.run({ type: "add", ...field("a", "f"), delta: 5 })).toBe("5");
  expect(bench.step(prepare(4, [{ type: "fields", ...name("a"), what: "all" }]))).toEqual({ type: "die" });
  expect(bench.run(add("a", 1))).toBe("waits");
});

test("a hash that expires while a transaction adds to it does not come back without its expiry", () => {
  const bench = new ShardBench();
  bench.run(script("redis.call('HSET', KEYS[1], 'f', 1) redis.call('PEXPIRE', KEYS[1], 10)", "a"));
  bench.step(prepare(1, [{ type: "add", ...field("a", "g"), delta: 1 }]));
  bench.tick(20);
  bench.step(finish(1, true));
  expect(bench.read({ type: "fields", ...name("a"), what: "all" })).toEqual([]);
});
