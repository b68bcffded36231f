/** The source of a merge freezes only without transactions, and keeps new ones away while the open ones end. */
import { SlotSet, slotCount } from "@quipu/routing";
import { expect, test } from "vitest";
import type { Command } from "../../src/record/command.ts";
import { add, decide, finish, id, prepare, set, ShardBench } from "./shard-bench.ts";

const slots = { sourceSlots: SlotSet.of([[1, slotCount - 1]]), targetSlots: SlotSet.of([[0, 0]]) };
const merge = { id: 1, source: 1, sourceEpoch: 2, target: 0, targetEpoch: 2, base: 2 ** 36, ...slots };
const freeze: Command = { type: "merge", merge, step: { type: "freeze", flushes: 0, rulesVersion: 0 } };

/** Prepares a transaction that begins now, and returns the kind of the answer. */
function begin(shard: ShardBench, number: number): string {
  const times = { startedAtMs: shard.timeMs, deadlineMs: shard.timeMs + 3_000 };
  const answer = shard.step(prepare(number, [add("a", 1)], times));
  return answer === "waits" ? answer : answer.type;
}

test("a draining source ends its open transactions, serves other commands, and begins no transaction", () => {
  const before = new ShardBench();
  before.step(prepare(1, [add("a", 1)]));
  before.step(decide(2, [add("b", 1)]));
  expect(before.run(freeze)).toBe("0");
  const shard = before.restored();
  expect([begin(shard, 3), shard.step(decide(4, [add("c", 1)]))]).toEqual(["die", { type: "die" }]);
  expect(shard.step(prepare(1, [add("a", 1)]))).toMatchObject({ type: "prepared" });
  expect(shard.run(set("c", "1"))).toBe("OK");
  expect(shard.step(finish(1, true))).toMatchObject({ type: "committed" });
  expect([shard.machine.awaitsTransactions, shard.run(freeze)]).toEqual([true, "0"]);
  shard.step({ type: "complete", transactions: [{ transaction: id(2), outcomes: null }] });
  expect([shard.machine.awaitsTransactions, shard.run(freeze), shard.machine.isFrozen]).toEqual([false, "OK", true]);
});

test("a step that waited for a key does not begin its transaction during a drain", () => {
  const shard = new ShardBench();
  shard.step(prepare(2, [set("a", "2")]));
  expect(shard.step(prepare(1, [set("a", "1")]))).toBe("waits");
  shard.run(freeze);
  shard.step(finish(2, true));
  expect(shard.run(freeze)).toBe("OK");
});

test("a drain ends by itself if nobody asks for the freeze again", () => {
  const shard = new ShardBench();
  begin(shard, 1);
  shard.run(freeze);
  shard.step(finish(1, true));
  shard.tick(1_999);
  expect(begin(shard, 2)).toBe("die");
  shard.tick(1);
  expect(begin(shard, 3)).toBe("prepared");
});

test("a stuck transaction keeps the others away only once, and the next drain begins when it has ended", () => {
  const shard = new ShardBench();
  begin(shard, 1);
  shard.run(freeze);
  for (let number = 2; number < 20; number++) {
    shard.tick(2_000);
    expect([shard.run(freeze), begin(shard, number)]).toEqual(["0", "prepared"]);
  }
  shard.step(finish(1, false));
  expect([shard.run(freeze), begin(shard, 20)]).toEqual(["0", "die"]);
});

test.each([100, 5_000, 100_000])("a source freezes beside constant transactions that take %i ms each", (takesMs) => {
  const shard = new ShardBench();
  const steps = 10;
  for (let number = 1; number <= 20 * steps && !shard.machine.isFrozen; number++) {
    begin(shard, number);
    shard.tick(takesMs / steps);
    if (number > steps) shard.step(finish(number - steps, true));
    shard.run(freeze);
  }
  expect(shard.machine.isFrozen).toBe(true);
});

test("a drain lasts at most 128 s, however many have run out", () => {
  const shard = new ShardBench();
  begin(shard, 1);
  for (let number = 2; number < 15; number++) {
    expect([shard.run(freeze), begin(shard, 100 + number)]).toEqual(["0", "die"]);
    shard.tick(128_000);
    expect(begin(shard, number)).toBe("prepared");
    shard.step(finish(number - 1, false));
  }
});
