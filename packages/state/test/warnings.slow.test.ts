/** Warnings of rules: one for each crossing, the next only after the value was back by a tenth. */
import fc from "fast-check";
import type { Int64 } from "@quipu/core";
import { isFullEffort } from "@quipu/processes/testing";
import { keySlot, slotCount, SlotSet } from "@quipu/routing";
import { Model } from "@quipu/state/testing";
import { fieldName, firstFieldDatabase } from "@quipu/tables/common/field-name";
import type { Position } from "@quipu/tables/common/keys";
import type { RuleProperties } from "@quipu/tables/rules/rule";
import { isBack, isBeyond, limitOf } from "@quipu/tables/rules/warning-level";
import { longKeysBytesMax, warnedName, type Warning, warningsMax } from "@quipu/tables/warnings/warning-store";
import { describe, expect, test } from "vitest";
import { CounterMachine } from "../src/machine/machine.ts";
import type { Operation } from "../src/operations/operations.ts";
import type { Command } from "../src/record/command.ts";
import { Bench, bytes } from "./bench.ts";
import { tameCommand, tameRules, textOf } from "./support/arbitraries.ts";
import { buildRecord, Feed, refusalRetentionMs, runs, schedule } from "./support/harness.ts";
import { MemoryStore, restoreFrom } from "./support/memory-store.ts";
import { stamped } from "./support/views.ts";
import { add, finish, prepare, remove, set, ShardBench } from "./transactions/shard-bench.ts";

const at = (amount: Int64): { amount: Int64; isPercent: false } => ({ amount, isPercent: false });
const percent = (amount: number): { amount: number; isPercent: true } => ({ amount, isPercent: true });

function adopt(version: number, prefix: string, properties: RuleProperties): Operation {
  const rules = [{ database: 0, prefix: bytes(prefix), ...properties }];
  return { type: "adoptRules", database: null, list: { version, rules } };
}

function benchWith(properties: RuleProperties): Bench {
  const bench = new Bench();
  expect(bench.run(adopt(1, "stock:", properties))).toBe("1");
  return bench;
}

/** Deletes a counter and creates another one, fails, and takes both back. */
const undone = (key: string, other: string): Command => ({
  type: "transaction",
  watches: [],
  conditions: [],
  atomicity: "all",
  operations: [remove(key), set(other, "1"), add("text", 1)],
});

const shown = ({ database, key, end, limit, value }: Warning): string => {
  const { key: client, field } = warnedName({ database, key });
  return `${textOf(client)}${field === null ? "" : `.${textOf(field)}`} ${value} ${end} ${limit}`;
};

/** The warnings of each value, one after the other. */
function warningsFor(bench: Bench, values: readonly number[]): readonly string[] {
  return values.flatMap((value) => {
    bench.run(set("stock:1", String(value)));
    return bench.machine.warnings.afterRecord(bench.lsn - 1).map(shown);
  });
}

describe("WARN BELOW 10", () => {
  test("warns once for each crossing, and again only after the value was back by a tenth", () => {
    const bench = benchWith({ warnBelow: at(10) });
    expect(warningsFor(bench, [12, 10, 9, 8, 10, 9, 11, 9])).toEqual(["stock:1 9 below 10", "stock:1 9 below 10"]);
  });

  test("tells of a counter that is created below, and of one that was below before the rule, with its next change", () => {
    const bench = new Bench();
    bench.run(set("stock:1", "4"));
    bench.run(adopt(1, "stock:", { warnBelow: at(10) }));
    expect(bench.machine.warnings.size).toBe(0);
    bench.run(add("stock:1", -1));
    bench.run(add("stock:2", 1));
    bench.run(add("other", 1));
    expect(bench.machine.warnings.afterRecord(0).map(shown)).toEqual(["stock:1 3 below 10", "stock:2 1 below 10"]);
  });

  test("a deleted counter is forgotten, and so are values that no read could see", () => {
    const bench = benchWith({ warnBelow: at(10) });
    bench.run(set("stock:1", "20"));
    for (const delta of [-15, 15]) bench.builder.command(add("stock:1", delta));
    bench.applyAll();
    expect(bench.machine.warnings.size).toBe(0);
    bench.run(set("stock:1", "5"));
    bench.run({ type: "delete", database: 0, keys: [bytes("stock:1")] });
    bench.run(set("stock:1", "5"));
    expect(bench.machine.warnings.size).toBe(2);
  });

  test("a new limit warns anew, also if the value jumps over it", () => {
    const bench = benchWith({ warnBelow: at(100) });
    bench.run(set("stock:1", "90"));
    bench.run(adopt(2, "stock:", { warnBelow: at(10) }));
    bench.run(set("stock:1", "5"));
    expect(bench.machine.warnings.afterRecord(0).map(shown)).toEqual(["stock:1 90 below 100", "stock:1 5 below 10"]);
  });

  test("holds for each field of a hash", () => {
    const bench = benchWith({ warnBelow: at(10) });
    const pairOf = (field: string, value: string): { key: Uint8Array; value: Uint8Array } => {
      return { key: fieldName(0, bytes("stock:1"), bytes(field)).key, value: bytes(value) };
    };
    const pairs = [pairOf("red", "5"), pairOf("blue", "50")];
    expect(bench.run({ type: "setFields", database: firstFieldDatabase, pairs })).toBe("2");
    expect(bench.machine.warnings.afterRecord(0).map(shown)).toEqual(["stock:1.red 5 below 10"]);
  });
});

describe("WARN ABOVE 90%", () => {
  test("is of the maximum: that of the rule, or the counter's own", () => {
    const bench = benchWith({ maximum: 1_000, warnAbove: percent(90) });
    expect(warningsFor(bench, [900, 901, 811, 901, 810, 950])).toEqual([
      "stock:1 901 above 900",
      "stock:1 950 above 900",
    ]);
    bench.run(set("stock:2", "1"));
    bench.run({ type: "setKeyRule", database: 0, key: bytes("stock:2"), change: { maximum: 10 } });
    bench.run(set("stock:2", "10"));
    expect(bench.machine.warnings.afterRecord(bench.lsn - 1).map(shown)).toEqual(["stock:2 10 above 9"]);
  });

  test("says nothing while there is no maximum, and refuses percentages that are none", () => {
    const bench = benchWith({ warnAbove: percent(90) });
    expect(warningsFor(bench, [1, 1_000_000])).toEqual([]);
    for (const amount of [0, 101, -5]) {
      expect(bench.run(adopt(9, "stock:", { warnAbove: percent(amount) }))).toBe("INVALID_ARGUMENT");
    }
  });

  test("is exact for any 64-bit maximum", () => {
    const int64 = fc.bigInt({ min: -(2n ** 63n), max: 2n ** 63n - 1n });
    const near = fc.bigInt({ min: -2n, max: 2n });
    const plain = (value: bigint): Int64 => (Number.isSafeInteger(Number(value)) ? Number(value) : value);
    fc.assert(
      fc.property(fc.oneof(int64, near), fc.integer({ min: 1, max: 100 }), near, (maximum, part, distance) => {
        const value = (maximum * BigInt(part)) / 100n + distance;
        for (const end of ["below", "above"] as const) {
          const limit = limitOf(percent(part), end, plain(maximum)) as Int64;
          const exact = value * 100n - maximum * BigInt(part);
          expect(isBeyond(plain(value), limit, end)).toBe(end === "below" ? exact < 0n : exact > 0n);
          expect(isBeyond(plain(value), limit, end) && isBack(plain(value), limit, end, null)).toBe(false);
        }
      }),
      runs(300),
    );
  });
});

describe("a counter is back", () => {
  const warned = (properties: RuleProperties, values: readonly number[]): readonly string[] =>
    warningsFor(benchWith(properties), values).map((text) => text.split(" ", 2)[1] as string);

  test("at 0, if that is the limit: a tenth of it is nothing", () => {
    expect(warned({ warnAbove: at(0) }, [0, 2, 3, 0, 1])).toEqual(["2", "1"]);
    expect(warned({ minimum: 0, warnAbove: at(0) }, [2, 0, 1])).toEqual(["2", "1"]);
  });

  test("at its bound, if a tenth of the limit is more than it can get", () => {
    expect(warned({ maximum: 1, warnBelow: at(1) }, [1, 0, 1, 0])).toEqual(["0", "0"]);
    expect(warned({ maximum: 100, warnBelow: percent(95) }, [94, 99, 93, 100, 92])).toEqual(["94", "92"]);
    expect(warned({ minimum: 95, warnAbove: at(100) }, [101, 96, 102, 95, 103])).toEqual(["101", "103"]);
  });

  test("not at a bound beyond the limit", () => {
    expect(warned({ maximum: 5, warnBelow: at(10) }, [4, 5, 4])).toEqual(["4"]);
  });
});

test("a removal that is undone changes no mark, whatever a replica has stored", () => {
  const benches = [new Bench(), new Bench()] as const;
  const store = new MemoryStore();
  for (const bench of benches) {
    bench.run(adopt(1, "stock:", { warnAbove: at(90) }));
    bench.run(set("text", "x"));
    bench.run(set("stock:1", "95"));
    if (bench === benches[1]) {
      store.act(bench.machine, "freeze", 0);
      store.act(bench.machine, "finish", 100);
    }
    bench.builder.command(undone("stock:1", "stock:2"));
    bench.builder.command(add("stock:1", 1));
    expect(bench.applyAll()).toEqual(["NOT_AN_INTEGER", "96"]);
    expect(bench.machine.warnings.afterRecord(0).map(shown)).toEqual(["stock:1 95 above 90"]);
  }
  expect(benches[0].machine.stateHash()).toBe(benches[1].machine.stateHash());
});

test("a transaction over shards does not forget a warning of the record that has prepared it", () => {
  const bench = new ShardBench();
  bench.run(adopt(1, "stock:", { warnAbove: at(90) }));
  bench.builder.command(set("stock:1", "95"));
  bench.builder.command(prepare(1, [set("stock:1", "96")]));
  bench.applyAll();
  expect(bench.step(finish(1, true))).toMatchObject({ type: "committed" });
  bench.run(add("stock:1", 1));
  expect(bench.machine.warnings.afterRecord(0).map(shown)).toEqual(["stock:1 95 above 90"]);
});

test("the last warnings stay, and the position up to which they are delivered only grows", () => {
  const bench = benchWith({ warnBelow: at(10) });
  const count = warningsMax + 5;
  for (let index = 0; index < count; index++) bench.builder.command(set(`stock:${index}`, "1"));
  bench.applyAll();
  const { warnings } = bench.machine;
  expect(warnings.size).toBe(warningsMax);
  const [first, second] = warnings.after(warnings.deliveredUpTo) as [Warning, Warning];
  expect(first.position.index).toBe(5);
  const deliver = (warning: Warning): Operation => ({
    type: "deliverWarnings",
    database: 0,
    key: warning.key,
    upTo: warning.position,
  });
  expect(bench.run(deliver(second))).toBe("OK");
  expect(bench.run(deliver(first))).toBe("OK");
  expect(warnings.after(warnings.deliveredUpTo)).toHaveLength(warningsMax - 2);
});

test("a merge keeps the warnings, where they were raised, and which of them a webhook still waits for", () => {
  const [source, target] = [new Feed(), new Feed()];
  const sourceSlots = SlotSet.of([[0, 8_191]]);
  const targetSlots = SlotSet.of([[8_192, slotCount - 1]]);
  const merge = { id: 1, source: 1, sourceEpoch: 2, sourceSlots, target: 0, targetEpoch: 2, targetSlots, base: 1 };
  for (const feed of [source, target]) feed.apply([adopt(1, "", { warnBelow: at(10) })], 1_000);
  target.apply([set("a", "5")], 1_000);
  for (const key of ["b", "c"]) source.apply([set(key, "5")], 1_000);
  const raised = source.machine.warnings.afterRecord(0).map(({ position }) => position);
  const confirm: Command = { type: "deliverWarnings", database: 0, key: bytes("b"), upTo: raised[0] as Position };
  source.apply([confirm], 1_000);
  source.apply([{ type: "merge", merge, step: { type: "freeze", flushes: 0, rulesVersion: 1 } }], 1_000);
  const all = source.machine.beginExport(sourceSlots);
  while (!all.fill(100_000));
  const last = { ...all.origin, number: 1, isLast: true, timeMs: 1_000, mayRefuse: false, entries: all.take(100_000) };
  target.apply([{ type: "merge", merge, step: { type: "begin", attempt: 1 } }], 1_000);
  target.apply([{ type: "merge", merge, step: { type: "import", attempt: 1, ...last } }], 1_000);
  // A confirmation that was meant for the source.
  target.apply([confirm], 1_000);
  for (const { warnings } of [target.machine, restoreFrom(target.machine.snapshot())]) {
    expect(warnings.after(warnings.deliveredUpTo).map(({ key }) => textOf(key))).toEqual(["a", "c"]);
    expect(warnings.raisedAfter(0).flatMap(({ raisedAt }) => raisedAt ?? [])).toEqual(raised);
    expect(warnings.raisedAfter(raised[1]?.lsn as number)).toEqual([]);
  }
});

test("after a split, each half has the warnings and marks of its counters, and knows what was delivered", () => {
  const feed = new Feed();
  const keys = Array.from({ length: 20 }, (_, index) => `stock:${index}`);
  feed.apply([adopt(1, "stock:", { warnBelow: at(10) }), ...keys.map((key) => set(key, "50"))], 1_000);
  feed.apply(
    keys.map((key) => set(key, "5")),
    1_000,
  );
  const upTo = feed.machine.warnings.afterRecord(0)[4]?.position as Position;
  feed.apply([{ type: "deliverWarnings", database: 0, key: bytes("stock:1"), upTo }], 1_000);
  const all = feed.machine.warnings.afterRecord(0);
  const leaving = SlotSet.of([[0, slotCount / 2 - 1]]);
  const staying = SlotSet.of([[slotCount / 2, slotCount - 1]]);
  feed.apply([{ type: "split", child: 1, epoch: feed.machine.epoch + 1, base: 2 ** 36, leaving, staying }], 1_000);
  const { stateSplit } = feed.machine;
  while (stateSplit?.next(3) === true);
  const child = new Feed(stateSplit?.child);
  child.position = child.machine.appliedLsn;
  for (const [half, slots] of [
    [feed, staying],
    [child, leaving],
  ] as const) {
    const own = all.filter(({ key }) => slots.has(keySlot(key)));
    expect(own.length).toBeGreaterThan(2);
    expect(half.machine.warnings.afterRecord(0)).toEqual(own);
    expect(half.machine.warnings.deliveredUpTo).toEqual(upTo);
    // They were warned of.
    half.apply(
      own.map(({ key }) => ({ type: "add", database: 0, key, delta: -1 })),
      1_000,
    );
    expect(half.machine.warnings.size).toBe(own.length);
    half.apply(
      own.flatMap(({ key }) => [set(textOf(key), "20")]),
      1_000,
    );
    half.apply(
      own.flatMap(({ key }) => [set(textOf(key), "2")]),
      1_000,
    );
    expect(half.machine.warnings.after(upTo)).toHaveLength(
      own.length + own.filter(({ position }) => position.lsn > upTo.lsn || position.index > upTo.index).length,
    );
  }
});

test("exactly the warnings of the model, also after checkpoints and on a second replica", () => {
  const change = fc
    .tuple(fc.constantFrom("a", "b"), fc.integer({ min: -4, max: 4 }), fc.boolean())
    .map(([key, value, isAdded]) => (isAdded ? add(key, value) : set(key, String(value))));
  const command = fc.oneof(
    { weight: 9, arbitrary: tameCommand },
    { weight: 9, arbitrary: change },
    { weight: 1, arbitrary: tameRules },
    { weight: 3, arbitrary: fc.constantFrom(undone("a", "c"), undone("b", "a"), undone("c", "b"), set("text", "x")) },
  );
  let seen = 0;
  fc.assert(
    fc.property(schedule(command), (steps) => {
      const feed = new Feed();
      const model = new Model(refusalRetentionMs);
      const store = new MemoryStore();
      let replica = new CounterMachine({ idempotencyRefusalRetentionMs: refusalRetentionMs });
      const begin = { afterMs: 0, commands: [adopt(1, "", { warnBelow: at(1), warnAbove: at(2) })] };
      for (const [index, { stampMs, commands }] of stamped([begin, ...steps]).entries()) {
        const built = buildRecord(commands, { number: ++feed.number, stampMs });
        feed.applyBuilt(built.record);
        replica.apply(feed.position, built.record);
        model.applyRecord(
          { lsn: feed.position, stampMs },
          built.order.map((each) => each.command),
        );
        const found = feed.machine.warnings.afterRecord(feed.position - 1);
        const names = found.map(({ database, key, end, value }) => {
          return `${database}/${textOf(key)} ${end === "below" ? "warnBelow" : "warnAbove"} ${value}`;
        });
        expect(names.toSorted()).toEqual(model.warnings);
        seen += names.length;
        if (index % 2 === 1) continue;
        store.act(replica, "freeze", 0);
        store.act(replica, "finish", 100);
        replica = restoreFrom(store.entries());
      }
      expect(replica.stateHash()).toBe(feed.machine.stateHash());
      expect(replica.warnings.afterRecord(0)).toEqual(feed.machine.warnings.afterRecord(0));
    }),
    runs(120),
  );
  expect(seen).toBeGreaterThan(isFullEffort() ? 200 : 0);
});

test.each([
  [3, Math.floor(longKeysBytesMax / 60_000)],
  [2, 80],
])("at feature level %i, %i warnings with long keys stay, and push out no other", (level, count) => {
  const first = Object.assign(new ShardBench(), { level });
  first.run(adopt(1, "stock:", { warnBelow: at(10) }));
  first.run(set("stock:short", "1"));
  for (let number = 0; number < 80; number++) first.run(set(`stock:${number}`.padEnd(60_000, "x"), "1"));
  for (const bench of [first.restored(), first]) {
    bench.tick(1);
    const kept = bench.machine["state"].warnings.afterRecord(0).map(({ key }) => textOf(key.subarray(0, 8)));
    expect([kept.length, kept[0], kept.at(-1)]).toEqual([1 + count, "stock:sh", "stock:79"]);
  }
});
