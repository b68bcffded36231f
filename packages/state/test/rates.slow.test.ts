/** Counters that drain at a rate, and windows that begin at first use. */
import { type Int64, int64Max, int64Saturate } from "@quipu/core";
import { fieldName } from "@quipu/tables/common/field-name";
import { drainedIn, type Rate } from "@quipu/tables/rules/rate";
import type { RuleProperties } from "@quipu/tables/rules/rule";
import fc from "fast-check";
import { describe, expect, test } from "vitest";
import type { Operation } from "../src/operations/operations.ts";
import { featureLevelOf } from "../src/record/record.ts";
import { bytes, type Plain } from "./bench.ts";
import { windowsOf } from "./support/book-bench.ts";
import { grant, hold, settle, settleWith, windowRule } from "./support/hold-commands.ts";
import { add, finish, prepare, set, ShardBench } from "./transactions/shard-bench.ts";

const dayMs = 86_400_000;
const perSecond = (amount: number): Rate => ({ amount, intervalMs: 1_000 });

function adopt(bench: ShardBench, properties: RuleProperties): Plain {
  const version = bench.machine.rules.list.version + 1;
  const rules = [{ database: 0, prefix: bytes("r"), ...properties }];
  return bench.run({ type: "adoptRules", database: null, list: { version, rules } });
}

function settleRules(bench: ShardBench): void {
  bench.run({ type: "settleWindows", database: null, version: bench.machine.rules.list.version });
}

/** Returns a bench at time 1,000 whose keys under `r` have these properties. */
function withRule(properties: RuleProperties): ShardBench {
  const bench = new ShardBench();
  expect(adopt(bench, properties)).toBe("1");
  settleRules(bench);
  return bench;
}

function after(bench: ShardBench, ms: number, key: string = "r"): Plain {
  bench.tick(ms);
  return bench.get(key);
}

function refusalOf(bench: ShardBench, operation: Operation): unknown {
  expect(
    bench.run({ type: "transaction", watches: [], conditions: [], atomicity: "all", operations: [operation] }),
  ).toBe("OUT_OF_BOUNDS");
  const { outcome } = bench.machine;
  return outcome.type === "error" ? outcome.detail : undefined;
}

describe("a rate", () => {
  test("admits what an exact bucket admits, from 1 a day to 10^12 a minute", () => {
    const rates = fc.record({
      amount: fc.constantFrom(1, 7, 600, 7_000_000_001, 10 ** 12),
      intervalMs: fc.constantFrom(1_000, 60_000, dayMs, 31 * dayMs),
    });
    const steps = fc.array(fc.tuple(fc.nat(1_000), fc.nat(1_000), fc.boolean()), { minLength: 30, maxLength: 60 });
    const seen = { admitted: 0, refused: 0, emptied: 0 };
    const check = (rate: Rate, intervals: bigint, all: readonly (readonly [number, number, boolean])[]): void => {
      const [amount, interval] = [BigInt(rate.amount), BigInt(rate.intervalMs)];
      const burst = amount * intervals;
      const bench = withRule({ rate, maximum: int64Saturate(burst) });
      // The content of the bucket, times the interval.
      let level = 0n;
      for (const [wait, share, isSoon] of all) {
        const ms = isSoon ? wait % 3 : Math.floor((wait * rate.intervalMs) / 1_300);
        level = level > BigInt(ms) * amount ? level - BigInt(ms) * amount : 0n;
        const shown = (level + interval - 1n) / interval;
        expect(after(bench, ms)).toBe(shown === 0n ? null : `${shown}`);
        const delta = 1n + (burst * BigInt(share)) / 1_001n;
        const fits = level + delta * interval <= burst * interval;
        expect(bench.run(add("r", int64Saturate(delta)))).toBe(fits ? `${shown + delta}` : "OUT_OF_BOUNDS");
        seen[!fits ? "refused" : level === 0n ? "emptied" : "admitted"]++;
        if (fits) level += delta * interval;
      }
      expect(bench.restored().get("r")).toBe(bench.get("r"));
    };
    fc.assert(fc.property(rates, fc.constantFrom(1n, 3n, 1_000_000n), steps, check), { numRuns: 100, seed: 1 });
    expect(Math.min(...Object.values(seen))).toBeGreaterThan(200);
  });

  test("refuses as CL.THROTTLE does", () => {
    const bench = withRule({ rate: perSecond(7), maximum: 5 });
    const bucket = { type: "throttle", database: 0, key: bytes("t"), maxBurst: 4, count: 7, periodSeconds: 1 } as const;
    const limited = fc
      .sample(fc.tuple(fc.nat(500), fc.integer({ min: 1, max: 4 })), { numRuns: 500, seed: 1 })
      .map(([ms, quantity]) => {
        bench.timeMs += ms;
        const [isLimited, , remaining] = bench.run({ ...bucket, quantity }) as string[];
        expect(bench.run(add("r", quantity))).toBe(isLimited === "1" ? "OUT_OF_BOUNDS" : `${5 - Number(remaining)}`);
        return isLimited;
      });
    expect(new Set(limited).size).toBe(2);
  });

  test("has the burst of one interval, and its refusal says when the amount fits", () => {
    const bench = withRule({ rate: { amount: 2, intervalMs: dayMs } });
    bench.run(add("r", 2));
    bench.tick(5_000);
    expect(refusalOf(bench, add("r", 1))).toMatchObject({ available: 0, windowEndMs: 1_000 + dayMs / 2 });
    expect([after(bench, dayMs / 2 - 5_001), after(bench, 1), after(bench, dayMs / 2)]).toEqual(["2", "1", null]);
  });

  test("drains toward 0 from below, and survives the largest value", () => {
    const bench = withRule({ rate: perSecond(1), maximum: null });
    bench.run(add("r", -2));
    bench.run(add("r2", int64Max));
    expect([after(bench, 1_000), after(bench, 1_000), bench.get("r2")]).toEqual(["-1", null, `${int64Max - 2n}`]);
  });

  test("shows in reads while no record is written", () => {
    const bench = withRule({ rate: perSecond(10) });
    bench.run(add("r", 10));
    bench.machine.setClock(() => 1_450);
    expect([bench.get("r"), bench.run(add("r", 0))]).toEqual(["6", "10"]);
  });

  test("controls the expiry", () => {
    const bench = withRule({ rate: perSecond(10) });
    bench.run(set("r", "10", 50));
    expect([after(bench, 900), after(bench, 100)]).toEqual(["1", null]);
    bench.run(set("r", "0"));
    expect(after(bench, 1)).toBeNull();
  });

  test("does not drain what is held, and a hold outlives its empty counter", () => {
    const bench = withRule({ rate: perSecond(10), overdraft: true });
    bench.run(add("r", 3));
    bench.run(hold("h", 60_000, { r: 7 }));
    expect([after(bench, 5_000), bench.run(add("r", 4))]).toEqual([null, "OUT_OF_BOUNDS"]);
    bench.run(settleWith("h", { r: 25 }));
    expect([bench.get("r"), after(bench, 1_000), bench.run(add("r", 1))]).toEqual(["25", "15", "OUT_OF_BOUNDS"]);
  });

  test.each([300, 5_000])("settles a negative hold down to its minimum, after it has drained for %d ms", (ms) => {
    const bench = withRule({ rate: perSecond(10), minimum: 0 });
    bench.run(add("r", 10));
    bench.run(hold("h", 60_000, { r: -10 }));
    bench.tick(ms);
    expect(bench.run(settle("h"))).not.toBe("OUT_OF_BOUNDS");
    expect([bench.get("r"), bench.run(add("r", 11)), bench.run(add("r", 10))]).toEqual(["0", "OUT_OF_BOUNDS", "10"]);
  });

  test("that changes counts from the last change of a counter, which stays until it is empty", () => {
    const bench = withRule({ rate: perSecond(10) });
    bench.run(add("r", 10));
    expect(adopt(bench, { rate: perSecond(1) })).toBe("1");
    expect([after(bench, 3_000), after(bench, 6_999), after(bench, 1)]).toEqual(["7", "1", null]);
    expect(bench.machine.nextDueMs).toBe(Infinity);
  });

  test("drains older counters from the time of its rule, and keeps them for their holds", () => {
    const bench = new ShardBench();
    for (const key of ["r", "r2"]) bench.run(add(key, 8));
    bench.run(hold("h", 60_000, { r2: 1 }));
    bench.tick(9_000);
    adopt(bench, { rate: perSecond(10) });
    expect(after(bench, 300)).toBe("5");
    bench.run({ type: "enterWindows", database: 0, keys: [bytes("r"), bytes("r2")] });
    settleRules(bench);
    expect([after(bench, 100), after(bench, 5_000), bench.get("r2")]).toEqual(["4", null, "0"]);
    bench.run(settle("h"));
    expect([bench.get("r2"), after(bench, 100, "r2")]).toEqual(["1", null]);
  });

  test("changes only after older counters have got it, so that their end does not depend on when they did", () => {
    const bench = new ShardBench();
    bench.run(add("r", 5));
    adopt(bench, { rate: perSecond(10) });
    expect(adopt(bench, { rate: perSecond(20) })).toBe("OVERLOADED");
    expect(adopt(bench, { rate: perSecond(10), maximum: 7 })).toBe("1");
    bench.run({ type: "enterWindows", database: 0, keys: [bytes("r")] });
    settleRules(bench);
    expect(adopt(bench, { rate: perSecond(20) })).toBe("1");
    expect([after(bench, 499), after(bench, 1)]).toEqual(["0", null]);
  });

  test("keeps its fraction through a rollback, a prepared write and RENAME", () => {
    const bench = withRule({ rate: perSecond(1), maximum: 5 });
    bench.run(add("r", 3));
    bench.tick(400);
    refusalOf(bench, add("r", 9));
    bench.step(prepare(1, [set("r", "4")]));
    bench.tick(300);
    bench.step(finish(1, true));
    bench.run({ type: "rename", database: 0, key: bytes("r"), target: bytes("r2"), ifAbsent: false });
    expect([after(bench, 299, "r2"), after(bench, 1, "r2"), after(bench, 3_000, "r2")]).toEqual(["4", "3", null]);
  });

  test.each([2_000, 9_000])("stops a prepared subtraction at the minimum after %d ms of draining", (ms) => {
    const bench = withRule({ rate: perSecond(1), minimum: 0, maximum: 5 });
    bench.run(add("r", 5));
    bench.step(prepare(1, [add("r", -5)]));
    bench.tick(ms);
    bench.step(finish(1, true));
    expect(Number(bench.get("r"))).toBe(0);
  });

  test("excludes windows, ONLYUP, KEEP, grants and text", () => {
    const bench = withRule({ rate: perSecond(1), maximum: null });
    for (const other of [{ onlyUp: true }, { keep: 1 }, { window: firstUse(1_000) }])
      expect(adopt(bench, { rate: perSecond(1), ...other })).toBe("INVALID_ARGUMENT");
    expect([bench.run(grant("r", "g", 1, null)), bench.run(set("r", "x"))]).toEqual([
      "INVALID_ARGUMENT",
      "NOT_AN_INTEGER",
    ]);
  });

  test("needs feature level 3, like a window from first use", () => {
    const levelOf = (more: RuleProperties): number => featureLevelOf(windowRule("r", 1_000, more));
    const ofKey = { type: "setKeyRule", database: 0, key: bytes("r"), change: { rate: perSecond(1) } } as const;
    const levels = [{}, { rate: perSecond(1) }, { rate: null }, { window: firstUse(1_000) }].map(levelOf);
    expect([...levels, featureLevelOf(ofKey)]).toEqual([1, 3, 3, 3, 3]);
  });

  test("rounds up what drains in a time", () => {
    const amounts: Int64[] = [0, 1, 1_000, 1_001].map((ms) => drainedIn(perSecond(3), ms));
    expect(amounts).toEqual([0, 1, 3, 4]);
  });
});

function firstUse(count: number): NonNullable<RuleProperties["window"]> {
  return { ...windowRule("", count, {}).list.rules[0]?.window, fromFirstUse: true } as never;
}

describe("a window from first use", () => {
  test("begins when its counter is created, and is kept", () => {
    const bench = withRule({ window: firstUse(5_000), maximum: 10, keep: 2 });
    bench.tick(234);
    bench.run(add("r", 10));
    bench.tick(4_000);
    expect(refusalOf(bench, add("r", 1))).toMatchObject({ windowEndMs: 6_234 });
    expect([after(bench, 999), after(bench, 1)]).toEqual(["10", null]);
    bench.tick(100);
    bench.run(add("r", 1));
    expect(windowsOf(bench, "r").toSorted()).toEqual(["1234-6234 10 final", "6334-11334 1 open"]);
  });

  test("of a hash does not begin again with a new field", () => {
    const bench = withRule({ window: firstUse(5_000) });
    for (const field of ["a", "b"]) {
      bench.run({ type: "add", ...fieldName(0, bytes("r"), bytes(field)), delta: 1 });
      bench.tick(2_500);
    }
    expect(bench.read({ type: "exists", database: 0, keys: [bytes("r")] })).toBe("0");
  });

  test("takes the settlement of a hold that it has admitted, after its end", () => {
    const bench = withRule({ window: firstUse(5_000), maximum: 10, keep: 2 });
    bench.run(hold("h", 60_000, { r: 7 }));
    bench.tick(7_000);
    bench.run(settle("h"));
    expect([bench.get("r"), windowsOf(bench, "r")]).toEqual([null, ["1000-6000 7 final"]]);
  });

  test("of an older counter begins with the rule, and goes on when other rules change", () => {
    const bench = new ShardBench();
    bench.run(add("r", 1));
    bench.tick(1_000);
    adopt(bench, { window: firstUse(5_000) });
    bench.tick(1_000);
    bench.run(add("r", 1));
    settleRules(bench);
    const rules = [...bench.machine.rules.list.rules, { database: 0, prefix: bytes("s"), onlyUp: true }];
    bench.run({ type: "adoptRules", database: null, list: { version: 2, rules } });
    expect([after(bench, 3_999), after(bench, 1)]).toEqual(["2", null]);
  });
});
