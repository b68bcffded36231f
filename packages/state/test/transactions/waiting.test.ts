/**
 * Tests the wait queue: commands wait in order for keys with intents, and a transaction that could cause a deadlock
 * does not wait.
 */
import { describe, expect, test } from "vitest";
import { allWindows } from "../../src/access/window-history.ts";
import { bytes } from "../bench.ts";
import { windowsOf, withUsage } from "../support/book-bench.ts";
import { bookRules } from "../support/book-operations.ts";
import { hold, settle, settleWith } from "../support/hold-commands.ts";
import { add, bound, decide, finish, get, prepare, remove, set, ShardBench } from "./shard-bench.ts";

test("a scan of windows waits for prepared usage under KEEP, which another shard may have acknowledged", () => {
  const shard = new ShardBench();
  const scan = { type: "scan", database: 0, cursor: 0, count: 10, pattern: null } as const;
  const waits = (): boolean[] =>
    [scan, { ...scan, range: allWindows }].map((read) => shard.machine.hasPreparedChange(read));
  shard.run(bookRules(1, 50, 2));
  shard.step(prepare(1, [add("other", 1)]));
  expect(waits()).toEqual([false, false]);
  shard.step(prepare(2, [add("u:{a}", 1)]));
  expect(waits()).toEqual([false, true]);
  shard.step(finish(2, true));
  expect(waits()).toEqual([false, false]);
});

test("a settlement whose hold was opened while it waited adds to no closed window that a transaction will replace", () => {
  const shard = withUsage();
  shard.run(hold("first", 9_000, { u: 10 }));
  shard.step(prepare(5, [hold("second", 9_000, { u: 20 })]));
  shard.tick(1_000);
  expect(shard.step(prepare(2, [settleWith("first", { u: 10 })]))).toBe("waits");
  expect(shard.run(settle("second"))).toBe("waits");
  shard.step(finish(5, true));
  expect(shard.takeResumed().at(-1)?.[1]).toBe("ABORTED");
  shard.step(finish(2, true));
  shard.run(settle("second"));
  expect(windowsOf(shard, "u")).toEqual(["1000-2000 30 final"]);
});

describe("plain commands", () => {
  test("wait for a reserved key, each in its turn, and hear their outcomes from the record that frees it", () => {
    const shard = new ShardBench();
    shard.run(set("a", "1"));
    shard.step(prepare(1, [set("a", "5")]));
    const first = shard.lsn + 1;
    expect(shard.run(set("a", "x"))).toBe("waits");
    expect(shard.run(add("a", 1))).toBe("waits");
    expect(shard.run(remove("a", "b"))).toBe("waits");
    expect(shard.run(add("b", 1))).toBe("waits"); // Behind the removal.
    expect(shard.run(add("c", 1))).toBe("1");
    expect(shard.get("a")).toBe("1");
    const copy = shard.restored();
    expect(copy.machine.stateHash()).toBe(shard.machine.stateHash());
    for (const each of [shard, copy]) {
      each.step(finish(1, true));
      expect(each.takeResumed()).toEqual([
        [first, "OK"],
        [first + 1, ["NOT_AN_INTEGER"]],
        [first + 2, "1"],
        [first + 3, ["1"]],
      ]);
      expect([each.get("a"), each.get("b")]).toEqual([null, "1"]);
      expect(each.machine.keysWithIntents).toBe(0);
    }
    expect(copy.machine.stateHash()).toBe(shard.machine.stateHash());
  });

  test("are refused after five seconds of log time, and those behind them go on", () => {
    const shard = new ShardBench();
    shard.step(prepare(1, [set("a", "5")]));
    shard.run(remove("a", "b"));
    shard.timeMs += 10;
    shard.run(add("b", 1));
    expect(shard.machine.nextDueMs).toBe(6_000);
    shard.tick(4_989);
    expect(shard.takeResumed()).toEqual([]);
    shard.tick(1);
    expect(shard.takeResumed()).toEqual([
      [2, "ABORTED"],
      [3, ["1"]],
    ]);
  });

  test("FLUSHALL waits for all transactions, and everything that comes later waits for it", () => {
    const shard = new ShardBench();
    shard.run(add("z", 1));
    shard.step(prepare(1, [add("a", 1)]));
    shard.step(prepare(2, [add("b", 1)]));
    expect(shard.run({ type: "flush", database: null })).toBe("waits");
    expect(shard.run(add("z", 5))).toBe("waits");
    shard.step(finish(1, true));
    expect(shard.takeResumed()).toEqual([]);
    const copy = shard.restored();
    for (const each of [shard, copy]) {
      each.step(finish(2, true));
      expect(each.takeResumed().map(([, outcome]) => outcome)).toEqual(["OK", ["5"]]);
      expect([each.get("a"), each.get("b"), each.get("z")]).toEqual([null, null, "5"]);
    }
    expect(copy.machine.stateHash()).toBe(shard.machine.stateHash());
  });

  test("a transaction of one shard, a session batch and a once wait as a whole", () => {
    const shard = new ShardBench();
    shard.step(prepare(1, [add("a", 1)]));
    const together = { watches: [], conditions: [], atomicity: "each", operations: [get("a"), add("b", 1)] } as const;
    expect(shard.run({ type: "transaction", ...together })).toBe("waits");
    const session = { session: bytes("s"), expiresAtMs: 60_000, number: 1, lowestOpen: 1 };
    expect(shard.run({ type: "session", ...session, operations: [add("b", 1), set("a", "7")] })).toBe("waits");
    const once = { type: "once", id: bytes("id"), retentionMs: 100, bornAtMs: null, command: remove("a") } as const;
    expect(shard.run(once)).toBe("waits");
    expect(shard.run({ ...once, id: bytes("other"), command: add("c", 1) })).toBe("1");
    shard.step(finish(1, true));
    expect(shard.takeResumed().map(([, outcome]) => outcome)).toEqual([["1", "1"], ["6-4", "0", ["2", "OK"]], "1"]);
  });
});

describe("transactions", () => {
  test("the older one waits, the younger one dies", () => {
    const shard = new ShardBench();
    shard.step(prepare(5, [set("a", "5")]));
    expect(shard.step(prepare(7, [add("a", 1)]))).toEqual({ type: "die" });
    expect(shard.step(decide(8, [get("a")]))).toEqual({ type: "die" });
    expect(shard.step(prepare(3, [add("a", 1)]))).toBe("waits");
    // This transaction is younger than the one that waits, though older than the one with the intent.
    expect(shard.step(prepare(4, [add("a", 1)]))).toEqual({ type: "die" });
    expect(shard.step(decide(2, [get("a")]))).toBe("waits");
    shard.step(finish(5, true));
    expect([...shard.machine.transactions]).toMatchObject([{ state: "prepared", startedAtMs: 3 }]);
    shard.step(finish(3, true));
    const read = { type: "integer", value: 6 };
    expect([...shard.machine.transactions]).toMatchObject([{ state: "committed", startedAtMs: 2 }]);
    expect(shard.step(decide(2, []))).toMatchObject({ type: "committed", outcomes: [{ index: 0, outcome: read }] });
  });

  test("who would wait for a plain command waits for those whom that one waits for", () => {
    const shard = new ShardBench();
    shard.step(prepare(5, [set("a", "5")]));
    shard.run(remove("a", "b"));
    expect(shard.step(prepare(6, [add("b", 1)]))).toEqual({ type: "die" });
    expect(shard.step(prepare(4, [add("b", 1)]))).toBe("waits");
  });

  test("an abort reaches a prepare that still stands in line", () => {
    const shard = new ShardBench();
    shard.step(prepare(5, [set("a", "5")]));
    shard.step(prepare(3, [set("a", "3")]));
    expect(shard.step(finish(3, false))).toEqual({ type: "aborted" });
    expect(shard.takeResumed()).toEqual([[2, ["3"]]]);
    shard.step(finish(5, true));
    expect(shard.machine.keysWithIntents).toBe(0);
  });

  test("readers share, increments share, and neither lets the other in", () => {
    const shard = new ShardBench();
    for (const number of [1, 2]) expect(shard.step(prepare(number, [get("a")]))).toMatchObject({ type: "prepared" });
    expect(shard.step(prepare(3, [add("a", 1)]))).toEqual({ type: "die" });
    expect(shard.run(add("a", 1))).toBe("waits");
    for (const number of [4, 5]) expect(shard.step(prepare(number, [add("b", 1)]))).toMatchObject({ type: "prepared" });
    expect(shard.step(prepare(6, [get("b")]))).toEqual({ type: "die" });
    expect(shard.run(add("b", 1))).toBe("1");
  });
});

test("a copy lets by whom the original lets by, once a FLUSHALL that all stood behind is done", () => {
  const shard = new ShardBench();
  shard.step(prepare(2, [add("a", 1)]));
  shard.write({ type: "flush", database: null });
  expect(shard.step(prepare(1, [set("k", "1")]))).toBe("waits");
  shard.write(set("k", "2"));
  shard.step(finish(2, true));
  const copy = shard.restored();
  for (const each of [shard, copy]) {
    expect(each.run(set("other", "1"))).toBe("OK");
    each.step(finish(1, true));
    expect([each.get("k"), each.machine.keysWithIntents]).toEqual(["2", 0]);
  }
  expect(copy.machine.stateHash()).toBe(shard.machine.stateHash());
});

describe("an addition that does not fit beside open transactions", () => {
  function shardWithReservation(delta: number): ShardBench {
    const shard = new ShardBench();
    shard.run(add("a", 5));
    shard.run(bound("a", 0, 10));
    shard.step(prepare(5, [add("a", delta)]));
    return shard;
  }

  test.each([
    { reserved: 4, delta: 2, commit: false, outcome: "7" },
    { reserved: 4, delta: 2, commit: true, outcome: "OUT_OF_BOUNDS" },
    { reserved: 4, delta: -8, commit: true, outcome: "1" },
    { reserved: 4, delta: -8, commit: false, outcome: "OUT_OF_BOUNDS" },
  ])("waits for their result: $delta beside $reserved, commit $commit", ({ reserved, delta, commit, outcome }) => {
    const shard = shardWithReservation(reserved);
    expect(shard.run(add("a", 0))).toBe("5");
    expect(shard.run(add("a", delta))).toBe("waits");
    for (const each of [shard.restored(), shard]) {
      each.step(finish(5, commit));
      expect(each.takeResumed().map(([, resumed]) => resumed)).toEqual([[outcome]]);
    }
  });

  test("waits also if only its sum with others of the same command does not fit", () => {
    const shard = shardWithReservation(4);
    const operations = [add("a", 1), add("a", 1)];
    expect(shard.run({ type: "transaction", watches: [], conditions: [], atomicity: "all", operations })).toBe("waits");
    shard.step(finish(5, false));
    expect(shard.get("a")).toBe("7");
  });

  test("waits if it is in an older transaction, and starts again in a younger one", () => {
    const shard = shardWithReservation(4);
    expect(shard.step(prepare(6, [add("a", 2)]))).toEqual({ type: "die" });
    expect(shard.step(decide(7, [add("a", 2)]))).toEqual({ type: "die" });
    expect(shard.step(prepare(4, [add("a", 2)]))).toBe("waits");
    shard.step(finish(5, false));
    shard.step(finish(4, true));
    expect(shard.get("a")).toBe("7");
  });

  test("waits on for a transaction that was before it in line", () => {
    const shard = shardWithReservation(4);
    shard.step(prepare(4, [add("a", 5)]));
    expect(shard.run(add("a", 1))).toBe("waits");
    shard.step(finish(5, false));
    expect(shard.takeResumed()).toHaveLength(1);
    shard.step(finish(4, false));
    expect(shard.takeResumed().map(([, resumed]) => resumed)).toEqual([["6"]]);
  });
});

test("a transaction does not wait behind a command for an older one that shares a key with that command", () => {
  const shard = new ShardBench();
  shard.step(prepare(1, [add("b", 1)]));
  shard.step(prepare(3, [set("a", "1")]));
  const operations = [add("a", 1), add("b", 1)];
  expect(shard.run({ type: "transaction", watches: [], conditions: [], atomicity: "all", operations })).toBe("waits");
  expect(shard.step(prepare(2, [set("b", "1")]))).toEqual({ type: "die" });
});
