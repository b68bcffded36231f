/**
 * Tests the state from which another node continues a transaction: three-phase promises, and replies under idempotency
 * keys.
 */
import { describe, expect, test } from "vitest";
import { fingerprintOf } from "../../src/apply/apply-once.ts";
import { bytes } from "../bench.ts";
import { add, deadlineMs, decide, finish, get, id, prepare, remove, set, ShardBench } from "./shard-bench.ts";

describe("three-phase", () => {
  const attempt = (number: number): Parameters<ShardBench["step"]>[0] => ({
    type: "attempt",
    transaction: id(1),
    deadlineMs,
    attempt: number,
  });
  const preCommit = (number: number, commit: boolean): Parameters<ShardBench["step"]>[0] => ({
    type: "preCommit",
    decidedAtMs: 7,
    transaction: id(1),
    deadlineMs,
    attempt: number,
    commit,
  });

  test("each attempt is promised once, lower ones are not heeded, and what was accepted last is told", () => {
    const shard = new ShardBench();
    shard.step(prepare(1, [add("a", 1)], { protocol: "three" }));
    const none = { type: "promised", accepted: null, isPrepared: true };
    expect(shard.step(attempt(2))).toEqual(none);
    expect(shard.step(attempt(2))).toEqual({ type: "outbid", attempt: 2 });
    expect(shard.step(preCommit(0, true))).toEqual({ type: "outbid", attempt: 2 });
    const accepted = { ...none, accepted: { attempt: 2, commit: true, decidedAtMs: 7 } };
    expect(shard.step(preCommit(2, true))).toEqual(accepted);
    expect(shard.restored().step(attempt(3))).toEqual(accepted);
  });

  test("a pre-commit brings the time of the votes", () => {
    const shard = new ShardBench();
    shard.step(prepare(1, [add("a", 1)], { protocol: "three" }));
    const decidedAtMs = shard.machine.logTimeMs + 500;
    shard.step({ type: "preCommit", transaction: id(1), deadlineMs, attempt: 0, commit: true, decidedAtMs });
    expect(shard.machine.logTimeMs).toBe(decidedAtMs);
  });

  test("a commitment is remembered until all have finished, an abort until the deadline", () => {
    for (const commit of [true, false]) {
      const shard = new ShardBench();
      shard.step(prepare(1, [add("a", 1)], { protocol: "three" }));
      shard.step(finish(1, commit));
      const type = commit ? "committed" : "aborted";
      expect(shard.step(attempt(1))).toMatchObject({ type });
      expect(shard.step(finish(1, false))).toMatchObject({ type });
      shard.tick(60_000);
      // A node that still has a reservation then knows that nobody can have committed.
      expect(shard.step(attempt(2))).toMatchObject({ type: commit ? type : "unknown" });
      shard.step({ type: "forget", transactions: [id(1)] });
      expect(shard.step(attempt(3))).toEqual({ type: "unknown" });
      expect(shard.get("a")).toBe(commit ? "1" : null);
    }
  });

  test("who has not voted when it is asked never will", () => {
    const shard = new ShardBench();
    expect(shard.step(attempt(1))).toEqual({ type: "aborted" });
    expect(shard.step(prepare(1, [add("a", 1)], { protocol: "three" }))).toEqual({ type: "aborted" });
  });
});

describe("a transaction under an idempotency key", () => {
  const fingerprint = { low: -5, high: 7 };
  const once = {
    id: bytes("key"),
    retentionMs: 60_000,
    bornAtMs: null,
    first: { database: 0, key: bytes("a") },
    fingerprint,
  };
  const reply = { type: "array", items: [{ type: "integer", value: 5 }] } as const;

  test("is pending until it is complete, then gives its reply, whoever asks", () => {
    let shard = new ShardBench();
    shard.step(decide(1, [add("a", 5)], { once }));
    const pending = { type: "pending", transaction: id(1), protocol: "two", deadlineMs, participants: [1, 2] };
    expect(shard.step(decide(2, [add("a", 5)], { once }))).toEqual(pending);
    shard = shard.restored();
    expect(shard.step({ type: "refuse", transaction: id(3), once, reply: { type: "nil" } })).toEqual(pending);
    const other = { ...once, fingerprint: { low: 1, high: 7 } };
    const mismatch = { type: "replied", reply: { type: "error", code: "IDEMPOTENCY_MISMATCH" } };
    expect(shard.step(decide(4, [add("a", 5)], { once: other }))).toEqual(mismatch);
    shard.step({ type: "complete", transactions: [{ transaction: id(1), outcomes: reply.items }] });
    for (const number of [5, 6]) {
      expect(shard.step(decide(number, [add("a", 5)], { once }))).toEqual({ type: "replied", reply });
    }
    expect(shard.step(decide(7, [add("a", 5)], { once: other }))).toEqual(mismatch);
    expect(shard.get("a")).toBe("5");
    shard.tick(70_000);
    expect(shard.machine.statistics.idempotencyEntries).toBe(0);
  });

  describe("is repeated as a command of one shard, as after a merge", () => {
    const operations = [add("a", 5), add("{a}b", 5)];
    const command = { type: "transaction", watches: [], conditions: [], atomicity: "all", operations } as const;
    const first = { ...once, fingerprint: fingerprintOf(command) };
    const retry = { type: "once", id: once.id, retentionMs: 60_000, bornAtMs: null, command } as const;
    const complete = { type: "complete", transactions: [{ transaction: id(1), outcomes: reply.items }] } as const;
    const resumedOf = (shard: ShardBench) => shard.takeResumed().map(([, outcome]) => outcome);

    test("the retry waits for the reply, also in a snapshot, and later writes on its keys stay behind it", () => {
      const before = new ShardBench();
      before.step(decide(1, [add("a", 5)], { once: first }));
      expect([before.run(retry), before.run(set("{a}b", "1"))]).toEqual(["waits", "waits"]);
      const shard = before.restored();
      shard.step(complete);
      expect([resumedOf(shard), shard.get("a")]).toEqual([[["5"], "OK"], "5"]);
    });

    test("a retry that has waited for the reservations goes on waiting for the reply", () => {
      const shard = new ShardBench();
      shard.step(prepare(1, [set("a", "5")], { once: first, protocol: "three" }));
      shard.run(retry);
      shard.step(finish(1, true));
      expect(resumedOf(shard)).toEqual([]);
      shard.step(complete);
      expect(resumedOf(shard)).toEqual([["5"]]);
    });

    test("a retry that cannot wait any longer is in doubt, because the transaction is committed", () => {
      const shard = new ShardBench({ waitingCommandsMax: 1 });
      shard.step(decide(1, [add("a", 5)], { once: first }));
      expect([shard.run(retry), shard.run(retry)]).toEqual(["waits", "INDOUBT"]);
      shard.tick(5_001);
      expect(resumedOf(shard)).toEqual(["INDOUBT"]);
    });

    test("the retry runs if the transaction is aborted", () => {
      const shard = new ShardBench();
      shard.step(prepare(1, [add("a", 5)], { once: first, protocol: "three" }));
      shard.run(retry);
      shard.step(finish(1, false));
      expect(resumedOf(shard)).toEqual([["5", "5"]]);
    });
  });

  test("a refusal is remembered like any reply", () => {
    const shard = new ShardBench();
    const refusal = { type: "error", code: "OUT_OF_BOUNDS" } as const;
    const answer = { type: "replied", reply: refusal };
    expect(shard.step({ type: "refuse", transaction: id(1), once, reply: refusal })).toEqual(answer);
    expect(shard.step(decide(2, [add("a", 5)], { once }))).toEqual(answer);
  });
});

test("reserved room is nobody else's, and free again after an abort", () => {
  const shard = new ShardBench({ keysMax: 2, storedBytesMax: 20 });
  shard.step(prepare(1, [add("a", 1), set("b", "ten bytes!")]));
  expect(shard.run(add("c", 1))).toBe("OVERLOADED");
  expect(shard.step(prepare(2, [add("c", 1)]))).toEqual({ type: "refused", index: 0, code: "OVERLOADED" });
  shard.step(finish(1, false));
  expect(shard.run(set("c", "fifteen bytes!!"))).toBe("OK");
});

test("a key that expires while it is reserved stays until the finish, and goes with it", () => {
  const shard = new ShardBench();
  shard.run(set("a", "5", 100));
  shard.run(set("b", "5", 100));
  shard.step(prepare(1, [add("a", 1), remove("b")]));
  shard.tick(200);
  expect([shard.get("a"), shard.get("b")]).toEqual(["5", "5"]);
  expect(shard.machine.nextDueMs).toBe(deadlineMs + 1);
  // It comes to the counter that begins anew.
  expect(shard.run(add("a", 1))).toBe("waits");
  const copy = shard.restored();
  for (const each of [shard, copy]) {
    expect(each.step(finish(1, true))).toMatchObject({ outcomes: [{ outcome: { value: 6 } }, { index: 1 }] });
    expect([each.get("a"), each.get("b")]).toEqual(["1", null]);
  }
  expect(copy.machine.stateHash()).toBe(shard.machine.stateHash());
});

test("what one reader has looked at does not expire because another one is done", () => {
  const shard = new ShardBench();
  shard.run(set("a", "5", 100));
  shard.step(prepare(1, [get("a")]));
  shard.step(prepare(2, [get("a")]));
  shard.tick(200);
  shard.step(finish(1, true));
  expect(shard.get("a")).toBe("5");
  shard.step(finish(2, true));
  expect(shard.get("a")).toBe(null);
});

test("what was promised to several for a value fits it until the last of them is done, though it expires meanwhile", () => {
  const shard = new ShardBench();
  const much = 9_000_000_000_000_000_000n;
  shard.run(set("a", `-${much}`, 100));
  for (const [number, delta] of [1, much, much].entries()) shard.step(prepare(number, [add("a", delta)]));
  shard.tick(200);
  expect(shard.step(prepare(9, [add("a", 1)]))).toEqual({ type: "die" });
  for (const number of [0, 1, 2]) shard.step(finish(number, true));
  expect([shard.get("a"), shard.machine.keysWithIntents]).toEqual([null, 0]);
});
