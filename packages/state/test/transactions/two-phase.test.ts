/**
 * Tests a participant and a primary shard step by step: a transaction is all or nothing, and no step takes effect
 * twice.
 */
import { describe, expect, test } from "vitest";
import { bytes } from "../bench.ts";
import {
  add,
  bound,
  decide,
  deadlineMs,
  exists,
  finish,
  get,
  id,
  workOf,
  prepare,
  remove,
  set,
  ShardBench,
} from "./shard-bench.ts";

const outcome = (value: number): object => ({ type: "integer", value });

describe("a participant", () => {
  test("whose log time is hours behind that of the coordinator prepares; a deadline that is days away is refused", () => {
    const shard = new ShardBench();
    const due = (hours: number) => ({ deadlineMs: deadlineMs + hours * 3_600_000 });
    expect(shard.step(prepare(1, [add("a", 1)], due(2)))).toMatchObject({ type: "prepared" });
    expect(shard.step(prepare(2, [add("b", 1)], due(48)))).toEqual({ type: "failed", code: "INVALID_ARGUMENT" });
  });

  test("what is reserved is not there before the finish, and there once after any number of them", () => {
    const shard = new ShardBench();
    shard.run(add("a", 10));
    shard.run(set("b", "x"));
    const operations = [add("a", -3), set("b", "y"), get("b")];
    const outcomes = [
      { index: 1, outcome: { type: "ok" } },
      { index: 2, outcome: { type: "bytes", value: bytes("y") } },
    ];
    for (let times = 0; times < 2; times++) {
      expect(shard.step(prepare(1, operations))).toEqual({ type: "prepared", outcomes });
    }
    expect([shard.get("a"), shard.get("b")]).toEqual(["10", "x"]);
    expect(shard.step(finish(1, true))).toEqual({
      type: "committed",
      decidedAtMs: 1,
      outcomes: [{ index: 0, outcome: outcome(7) }, ...outcomes],
    });
    expect(shard.step(finish(1, true))).toEqual({ type: "unknown" });
    expect([shard.get("a"), shard.get("b")]).toEqual(["7", "y"]);
    expect(shard.machine.keysWithIntents).toBe(0);
  });

  test("what becomes visible at the finish is a change of that moment, for readers of events that were past the prepare", () => {
    const shard = new ShardBench();
    shard.run(set("b", "x"));
    shard.step(prepare(1, [set("b", "y"), set("new", "1")]));
    const position = shard.machine.appliedLsn;
    shard.step(finish(1, true));
    for (const key of ["b", "new"]) {
      const change = shard.machine.lastChangeOf({ database: 0, key: bytes(key) });
      expect(change.position.lsn, key).toBeGreaterThan(position);
    }
  });

  test("an abort leaves everything as it was, and refuses a prepare that comes late", () => {
    const shard = new ShardBench();
    shard.run(add("a", 10));
    const before = shard.read({ type: "describe", database: 0, key: bytes("a") });
    shard.step(prepare(1, [add("a", -3), set("new", "1"), remove("a")]));
    expect(shard.step(finish(1, false))).toEqual({ type: "aborted" });
    expect(shard.step(finish(2, false))).toEqual({ type: "aborted" });
    expect(shard.step(prepare(1, [add("a", 1)]))).toEqual({ type: "aborted" });
    expect(shard.step(prepare(2, [add("a", 1)]))).toEqual({ type: "aborted" });
    expect(shard.read({ type: "describe", database: 0, key: bytes("a") })).toEqual(before);
    expect(shard.get("new")).toBe(null);
    shard.timeMs = deadlineMs + 1;
    expect(shard.step(prepare(1, [add("a", 1)]))).toEqual({ type: "late" });
    expect(shard.machine.nextDueMs).toBe(Infinity);
  });

  test("votes no where a watch, a condition or an operation says so, and holds nothing", () => {
    const shard = new ShardBench();
    shard.run(add("a", 10));
    shard.run(bound("a", 0, 10));
    const watches = [{ database: 0, key: bytes("a"), version: { lsn: 1 as never, index: 1 } }];
    expect(shard.step(prepare(1, [], { work: workOf([add("a", -1)], { watches }) }))).toEqual({ type: "changed" });
    const conditions = [exists("a", true), exists("b", true)];
    const work = workOf([add("a", -1)], { conditions });
    expect(shard.step(prepare(2, [], { work }))).toMatchObject({
      type: "refused",
      index: -2,
      code: "PRECONDITION_FAILED",
    });
    const operations = [set("b", "1"), add("a", 1)];
    expect(shard.step(prepare(3, operations))).toMatchObject({ type: "refused", index: 1, code: "OUT_OF_BOUNDS" });
    expect(shard.get("b")).toBe(null);
    expect(shard.machine.keysWithIntents).toBe(0);
    const each = workOf(operations, { atomicity: "each" });
    expect(shard.step(prepare(4, [], { work: each }))).toMatchObject({ type: "prepared" });
    shard.step(finish(4, true));
    expect([shard.get("a"), shard.get("b")]).toEqual(["10", "1"]);
  });

  test.each([["a"], ["a", "new", "newer"]])(
    "several additions to a counter do not keep others from it: %#",
    (...keys) => {
      const first = new ShardBench();
      first.run(add("a", 10));
      for (const number of [1, 2]) {
        const operations = [add("a", -3), add("a", -2), ...keys.map((key) => add(key, 1))];
        expect(first.step(prepare(number, operations))).toEqual({ type: "prepared", outcomes: [] });
      }
      const shard = first.restored();
      expect(shard.run(add("a", 10))).toBe("20");
      const values = [17, 15, 16, 1, 1].slice(0, 2 + keys.length);
      expect(shard.step(finish(1, true))).toMatchObject({
        outcomes: values.map((each) => ({ outcome: outcome(each) })),
      });
      shard.step(finish(2, false));
      expect([shard.get("a"), shard.machine.keysWithIntents]).toEqual(["16", 0]);
    },
  );

  test("additions that fit only in their own order take the counter for themselves", () => {
    const shard = new ShardBench();
    shard.run(add("a", 5));
    shard.run(bound("a", 0, 100));
    expect(shard.step(prepare(1, [add("a", -3), add("a", -3)]))).toMatchObject({ type: "refused", index: 1 });
    expect(shard.step(prepare(2, [add("a", -3), add("a", 1), add("a", -3)]))).toMatchObject({ type: "prepared" });
    expect(shard.run(add("a", 1))).toBe("waits");
    shard.step(finish(2, true));
    expect(shard.get("a")).toBe("1");
  });

  test("remembers its outcomes until it is told to forget, but never a reservation", () => {
    const shard = new ShardBench();
    shard.step(prepare(1, [add("a", 5)], { remembers: true }));
    shard.step({ type: "forget", transactions: [id(1)] });
    const committed = shard.step(finish(1, true));
    expect(committed).toMatchObject({ type: "committed", outcomes: [{ index: 0, outcome: outcome(5) }] });
    expect(shard.restored().step(finish(1, true))).toEqual(committed);
    expect([...shard.machine.transactions]).toMatchObject([{ state: "finished", transaction: id(1) }]);
    expect(shard.step({ type: "forget", transactions: [id(1), id(2)] })).toEqual({ type: "done" });
    expect([...shard.machine.transactions]).toEqual([]);
    expect(shard.get("a")).toBe("5");
  });

  test("keeps no more of a commit that it has forgotten than of one that it never remembered", () => {
    const [remembered, other] = [true, false].map((remembers) => {
      const shard = new ShardBench();
      shard.step(prepare(1, [add("a", 5)], { remembers }));
      shard.step(finish(1, true));
      shard.step({ type: "forget", transactions: [id(1)] });
      expect(shard.step(finish(1, true))).toEqual({ type: "unknown" });
      return shard.machine.stateHash();
    });
    expect(remembered).toEqual(other);
  });
});

describe("the primary", () => {
  test("does its part and decides in one record, once", () => {
    const shard = new ShardBench();
    const committed = shard.step(decide(1, [add("a", 5), get("a")]));
    expect(committed).toEqual({
      type: "committed",
      decidedAtMs: 1_000,
      outcomes: [
        { index: 0, outcome: outcome(5) },
        { index: 1, outcome: outcome(5) },
      ],
    });
    expect(shard.step(decide(1, [add("a", 5)]))).toEqual(committed);
    const resolve = { type: "resolve", transaction: id(1), deadlineMs } as const;
    expect(shard.restored().step(resolve)).toEqual(committed);
    expect([...shard.machine.transactions]).toMatchObject([
      { role: "primary", state: "committed", participants: [1, 2] },
    ]);
    expect(shard.step({ type: "complete", transactions: [{ transaction: id(1), outcomes: null }] })).toEqual({
      type: "done",
    });
    expect(shard.step(resolve)).toEqual({ type: "unknown" });
    expect(shard.step(decide(1, [add("a", 5)]))).toEqual({ type: "unknown" });
    expect(shard.get("a")).toBe("5");
  });

  test("decides no earlier than the others had prepared, and not at all behind the deadline", () => {
    const shard = new ShardBench();
    expect(shard.step(decide(1, [add("a", 1)], { preparedAtMs: 1_040 }))).toMatchObject({ decidedAtMs: 1_040 });
    expect(shard.machine.logTimeMs).toBe(1_040);
    expect(shard.step(decide(2, [add("a", 1)], { preparedAtMs: 1_030 }))).toMatchObject({ decidedAtMs: 1_040 });
    expect(shard.step(decide(3, [add("a", 1)], { preparedAtMs: deadlineMs + 1 }))).toEqual({ type: "late" });
    expect([shard.get("a"), shard.machine.logTimeMs]).toEqual(["2", 1_040]);
  });

  test("who asks first decides for aborted, and nobody can commit it then", () => {
    const shard = new ShardBench();
    const resolve = { type: "resolve", transaction: id(1), deadlineMs } as const;
    expect(shard.step(resolve)).toEqual({ type: "aborted" });
    expect(shard.step(decide(1, [add("a", 5)]))).toEqual({ type: "aborted" });
    shard.timeMs = deadlineMs + 1;
    expect(shard.step(decide(1, [add("a", 5)]))).toEqual({ type: "late" });
    expect(shard.step(resolve)).toEqual({ type: "unknown" });
    expect(shard.get("a")).toBe(null);
  });

  test("a refusal is a decision: the others may have heard of it", () => {
    const shard = new ShardBench();
    const operations = [add("a", 1), add("b", 1)];
    shard.run(set("b", "text"));
    expect(shard.step(decide(1, operations))).toEqual({ type: "refused", index: 1, code: "NOT_AN_INTEGER" });
    shard.run(remove("b"));
    expect(shard.step(decide(1, operations))).toEqual({ type: "aborted" });
    expect(shard.get("a")).toBe(null);
  });
});
