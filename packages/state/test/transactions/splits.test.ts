/** Transactions over shards and other work of several commands, while a shard is split. */
import type { Lsn } from "@quipu/core";
import { keySlot, type Slots, SlotSet, slotCount } from "@quipu/routing";
import type { SplitCommand } from "@quipu/tables/common/split-command";
import { expect, test } from "vitest";
import { scriptOf } from "../../src/testing/scripts.ts";
import { bytes, type Plain } from "../bench.ts";
import { erase, windowsOf, withUsage } from "../support/book-bench.ts";
import { hold, release, settle } from "../support/hold-commands.ts";
import { inEscrow, opening, tagged } from "./escrow-bench.ts";
import { add, decide, finish, get, id, prepare, set, ShardBench, workOf } from "./shard-bench.ts";

const slotOf = (key: string): number => keySlot(bytes(key));
const everySlot = SlotSet.of([[0, slotCount - 1]]);
const base = 2 ** 30;

function splitOf(keys: readonly string[], epoch = 2): SplitCommand {
  const leaving = SlotSet.of(keys.map((key): Slots => [slotOf(key), slotOf(key)]));
  return { type: "split", child: 1, epoch, base, leaving, staying: everySlot.without(leaving) };
}

/** Splits the shard. The slots of `keys` go to the one that is returned. */
function split(shard: ShardBench, ...keys: string[]): ShardBench {
  expect(shard.run(splitOf(keys))).toBe("OK");
  const { stateSplit } = shard.machine;
  while (stateSplit?.next(2) === true);
  const child = new ShardBench({}, stateSplit?.child);
  child.lsn = base;
  child.timeMs = shard.timeMs;
  for (const each of [shard, child]) {
    expect(each.restored().machine.stateHash()).toBe(each.machine.stateHash());
  }
  return child;
}

test("a prepared branch is in both halves, and each has to finish its own", () => {
  const shard = new ShardBench();
  shard.run(set("a", "1"));
  shard.step(prepare(1, [add("a", 2), set("b", "7"), get("c")]));
  const child = split(shard, "b", "c");
  expect([shard.machine.keysWithIntents, child.machine.keysWithIntents]).toEqual([1, 2]);
  expect(child.run(add("b", 1))).toBe("waits");
  expect(shard.run(add("b", 1))).toBe("1"); // Never sent here in practice. Nothing of the transaction is left.
  expect(shard.step(finish(1, true))).toMatchObject({ type: "committed", outcomes: [{ index: 0 }] });
  expect(child.step(finish(1, true))).toMatchObject({ type: "committed", outcomes: [{ index: 1 }, { index: 2 }] });
  expect([shard.get("a"), child.get("b")]).toEqual(["3", "8"]);
  for (const { machine } of [shard, child])
    expect([machine.keysWithIntents, machine.hasTransactions]).toEqual([0, false]);
});

test("a hold in escrow leaves with its counters", () => {
  const shard = new ShardBench();
  shard.step(inEscrow(1, add("a", 2), opening("job", { b: 3 })));
  const child = split(shard, tagged("job"));
  expect([shard.machine.keysWithIntents, child.machine.keysWithIntents]).toEqual([1, 2]);
  expect(child.step(finish(1, true))).toMatchObject({ type: "committed", outcomes: [{ index: 1 }] });
  expect(child.run(settle(tagged("job")))).toEqual(["SETTLED", "3"]);
});

test("several additions to one counter leave together", () => {
  const shard = new ShardBench();
  shard.step(prepare(1, [add("a", 2), add("b", 7), add("b", -1)]));
  const child = split(shard, "b");
  expect([shard.machine.keysWithIntents, child.machine.keysWithIntents]).toEqual([1, 1]);
  child.step(finish(1, true));
  expect([child.get("b"), child.machine.keysWithIntents]).toEqual(["6", 0]);
});

test("a branch whose first slot leaves still has its deadline", () => {
  const [low, high] = [slotOf("a"), slotOf("b")].sort((left, right) => left - right);
  const first = slotOf("a") === low ? "a" : "b";
  expect(high).toBeGreaterThan(low as number);
  const shard = new ShardBench();
  shard.step(prepare(1, [add("a", 1), add("b", 1)]));
  const due = shard.machine.nextDueMs;
  const child = split(shard, first);
  expect([shard.machine.nextDueMs, child.machine.nextDueMs]).toEqual([due, due]);
});

test("a commitment is with its primary; an abort is known to both halves", () => {
  const shard = new ShardBench();
  const once = {
    id: bytes("once"),
    retentionMs: 60_000,
    bornAtMs: null,
    first: { database: 0, key: bytes("a") },
    fingerprint: { low: 1, high: 2 },
    plan: { commands: [], isArray: false, isRefused: false },
  };
  const work = workOf([add("a", 1), add("b", 1)]);
  shard.step(decide(1, [], { work, once }));
  shard.step({ ...finish(2, false) });
  const child = split(shard, "a");
  const committed = (each: ShardBench): number => [...each.machine.transactions].length;
  expect([committed(shard), committed(child)]).toEqual([0, 1]);
  for (const each of [shard, child]) expect(each.step(prepare(2, [add("b", 1)]))).toEqual({ type: "aborted" });
  // The idempotency key is taken where the primary is.
  expect(child.step(prepare(3, [add("a", 1)], { once }))).toMatchObject({ type: "pending", transaction: id(1) });
  child.step({ type: "complete", transactions: [{ transaction: id(1), outcomes: [{ type: "ok" }] }] });
  expect(child.step(prepare(3, [add("a", 1)], { once }))).toEqual({ type: "replied", reply: { type: "ok" } });
});

test("commands that wait are returned in their order, and steps make their transactions start again", () => {
  const shard = new ShardBench();
  shard.step(prepare(5, [set("a", "5")]));
  const first = shard.lsn + 1;
  expect(shard.run(add("a", 1))).toBe("waits");
  expect(shard.step(prepare(1, [set("a", "6")]))).toBe("waits");
  expect(shard.run({ type: "delete", database: 0, keys: [bytes("a"), bytes("b")] })).toBe("waits");
  const child = split(shard, "b");
  const resumed: [number, Plain][] = shard.takeResumed();
  expect(resumed.map(([lsn]) => lsn)).toEqual([first, first + 1, first + 2]);
  expect(resumed.map(([, outcome]) => outcome)).toEqual(["returned", ["4"], "returned"]);
  shard.step(finish(5, true));
  expect([shard.get("a"), shard.takeResumed(), child.machine.keysWithIntents]).toEqual(["5", [], 0]);
});

test("a hold whose counters are divided gets the parts that the coordinator would have made", () => {
  const shard = new ShardBench();
  for (const key of ["a", "b"]) shard.run(set(key, "5"));
  shard.run(hold("cart", 10_000, { a: -2, b: -1, c: 3 }));
  const child = split(shard, "b");
  const head = shard.read({ type: "holdHead", database: 0, key: bytes("cart") }) as readonly Plain[];
  const parts = head[4] as readonly (readonly Plain[])[];
  expect(parts.map(([, counters, indexes]) => [counters, indexes])).toEqual([
    [["a"], ["0"]],
    [["b"], ["1"]],
    [["c"], ["2"]],
  ]);
  const part = bytes(parts[1]?.[0] as string);
  expect(shard.run(release("cart"))).toBe("ABORTED"); // Not without its parts.
  expect(child.run({ ...settle("x"), key: part, indexes: [1] })).toEqual(["SETTLED", "1", "4"]);
  expect([child.get("b"), shard.get("b")]).toEqual(["4", null]);
  shard.tick(10_000);
  expect([...shard.machine.overdueHoldParts]).toHaveLength(2);
});

test("a shard is not split while a transaction changes a hold that would get parts", () => {
  const shard = new ShardBench();
  for (const key of ["a", "b"]) shard.run(set(key, "5"));
  shard.run(hold("cart", 10_000, { a: -2, b: -1 }));
  shard.step(prepare(1, [settle("cart", ["a", "b"])]));
  expect(shard.run(splitOf(["b"]))).toBe("ABORTED");
  expect(shard.run(splitOf(["z"]))).toBe("OK"); // This one leaves the hold whole.
  while (shard.machine.stateSplit?.next(9) === true);
  shard.step(finish(1, true));
  expect([shard.get("a"), shard.get("b")]).toEqual(["3", "4"]);
  expect(shard.machine.appliedLsn).toBe(shard.lsn as Lsn);
});

test("the participants are stored once, however many slots a branch has, and both halves keep them", () => {
  const keys = Array.from({ length: 300 }, (_, index) => `k${index}`).sort(
    (left, right) => slotOf(left) - slotOf(right),
  );
  const participants = keys.map(slotOf);
  for (const leaving of [keys.slice(0, 100), keys.slice(100, 200)]) {
    const shard = new ShardBench();
    const additions = keys.map((key) => add(key, 1));
    shard.step(prepare(1, additions, { participants }));
    expect(shard.machine.snapshot().reduce((sum, { value }) => sum + value.length, 0)).toBeLessThan(60 * keys.length);
    // An entry that gets the participants has another hash.
    shard.machine.stateHash();
    const child = split(shard, ...leaving);
    for (const half of [shard, child]) {
      expect([...half.restored().machine.transactions]).toMatchObject([{ participants }]);
    }
  }
});

test.each([2, 4, 5])("erasing goes on after a restart, and in the new shard after step %d", (steps) => {
  let shard = withUsage();
  const keys = Array.from({ length: 30 }, (_, number) => `u{a}${number}`);
  for (const key of keys) shard.run(add(key, 1));
  shard.tick(1_000);
  for (const key of keys.slice(10)) shard.run(add(key, 2));
  const before = keys.map((key) => windowsOf(shard, key));
  let reply: Plain = ["0", "0"];
  for (let done = 0; Array.isArray(reply); done++) {
    if (done === steps - 1) shard = shard.restored();
    if (done === steps) shard = split(shard, "{a}");
    for (const [at, key] of keys.entries()) expect([before[at], []]).toContainEqual(windowsOf(shard, key));
    const step = { cursor: Number(reply[0]), erased: Number(reply[1]), count: 10 };
    const command = { type: "erase", database: 0, key: bytes("{a}"), step } as const;
    reply = shard.run({ type: "once", id: bytes("id"), retentionMs: 9_000, bornAtMs: null, command });
  }
  expect([reply, shard.machine.epoch, keys.flatMap((key) => windowsOf(shard, key))]).toEqual(["30", 2, []]);
});

test("a hold on a counter that is gone prevents erasing in the shard that gets its key", () => {
  const shard = new ShardBench();
  for (const each of [set("{a}", "5", 10), set("{b}", "5", 10), hold("{a}job", 9_000, { "{a}": 1, "{b}": 1 })])
    shard.run(each);
  shard.tick(10);
  const child = split(shard, "{b}");
  expect([shard.run(erase("{a}")), child.run(erase("{b}"))]).toEqual(["HELD", "HELD"]);
  expect(shard.machine["state"].counters.outlivingOf({ database: 0, key: bytes("{b}") })).toEqual([]);
});

test("each shard finishes its share of a batch in which some slots were put off", () => {
  const shard = new ShardBench({ requestStepsMax: 10_000 });
  const costly = (key: string) =>
    ({ type: "runScript", ...scriptOf("for i = 1, 6000 do end redis.call('INCR', KEYS[1])", [key]) }) as const;
  const session = { type: "session", session: bytes("s"), expiresAtMs: 9_999, number: 1, lowestOpen: 1 } as const;
  const leaving = [costly("b"), add("b", 10), add("c", 100)];
  const staying = [costly("a"), add("a", 1_000)];
  expect(shard.run({ ...session, operations: [...staying, ...leaving] })).toBe("INDOUBT");
  expect(["a", "b", "c"].map((key) => shard.get(key))).toEqual(["1001", null, "100"]);
  const child = split(shard, "b", "c");
  for (let attempt = 0; attempt < 2; attempt++) {
    expect(shard.run({ ...session, operations: staying })?.[2]?.slice(1)).toEqual(["1001"]);
    expect(child.run({ ...session, operations: leaving })?.[2]?.slice(1)).toEqual(["11", "100"]);
  }
  expect([shard.get("a"), child.get("b"), child.get("c")]).toEqual(["1001", "11", "100"]);
});
