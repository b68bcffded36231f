/** The jump of ONLYUP counters after a restore or a recovery, where it meets windows, holds and transactions. */
import { SlotSet, slotCount } from "@quipu/routing";
import { fieldName } from "@quipu/tables/common/field-name";
import { expect, test } from "vitest";
import { jumpOverLostChanges, recoveryWriter } from "../src/restore/lost-changes.ts";
import { counterName, skipAhead, type Skipped } from "../src/restore/only-up.ts";
import type { OnlyUpCounter } from "../src/searches/only-up-search.ts";
import { bytes } from "./bench.ts";
import { windowsOf, withUsage } from "./support/book-bench.ts";
import { hold, settle, windowRule } from "./support/hold-commands.ts";
import { add, finish, prepare, ShardBench } from "./transactions/shard-bench.ts";

const slots = SlotSet.of([[0, slotCount - 1]]);

/** Returns a shard at 1,000 ms, with windows of a second, in which `u` has issued 7 numbers. */
function numbers(): ShardBench {
  const bench = withUsage({ onlyUp: true });
  bench.run(add("u", 7));
  return bench;
}

function jump(bench: ShardBench, skip: number, nowMs: number, ...later: readonly OnlyUpCounter[]): readonly Skipped[] {
  const { machine } = bench;
  const given = new Map(later.map((each) => [counterName(each), each]));
  const skipped = skipAhead(machine, recoveryWriter(machine), skip, { given, slots, nowMs });
  Object.assign(bench, { lsn: machine.appliedLsn, timeMs: nowMs });
  return skipped;
}

test("a counter jumps in the current window, and the one before keeps its usage", () => {
  const bench = numbers();
  const created = { database: 0, key: bytes("u2"), value: 3, maximum: 100 };
  expect(jump(bench, 10, 2_500, created)).toMatchObject([{ to: "10" }, { to: "13" }]);
  expect([bench.run(add("u", 1)), bench.run(add("u2", 1))]).toEqual(["11", "14"]);
  expect(windowsOf(bench, "u")).toEqual(["1000-2000 7 final", "2000-3000 11 open"]);
});

test("so does one of which only closed windows are left", () => {
  const bench = numbers();
  bench.tick(1_000);
  jump(bench, 10, 2_500);
  expect(bench.run(add("u", 1))).toBe("11");
});

test("a recovery whose clock is days ahead ends no hold and no idempotency key", () => {
  const bench = numbers();
  const command = add("orders", 1);
  const once = {
    type: "once",
    id: bytes("1"),
    retentionMs: 60_000,
    bornAtMs: null,
    forgetsRefusals: true,
    command,
  } as const;
  for (const each of [hold("a", 60_000, { stock: 5 }), once]) bench.run(each);
  Array.from(jumpOverLostChanges(bench.machine, slots, { jumpsTo: 1_000, skip: 10, nowMs: 200_000_000 }));
  bench.lsn = bench.machine.appliedLsn;
  expect([bench.run(once), bench.run(settle("a"))]).toEqual(["1", ["SETTLED", "5"]]);
});

test("the leap of a recovery doesn't end a hold that a transaction has prepared", () => {
  const bench = withUsage({ onlyUp: true });
  bench.run(add("u", 7));
  bench.step(prepare(1, [hold("a", 60_000, { stock: 5 })]));
  Array.from(jumpOverLostChanges(bench.machine, slots, { jumpsTo: 1_000, skip: 10, nowMs: 200_000_000 }));
  bench.lsn = bench.machine.appliedLsn;
  for (const each of [bench.restored(), bench]) {
    each.step(finish(1, true));
    expect(each.run(settle("a"))).toEqual(["SETTLED", "5"]);
  }
});

test("a field of a hash jumps in the current window", () => {
  const bench = new ShardBench();
  bench.run(windowRule("u", 1_000, { onlyUp: true }));
  const addToField = { type: "add", ...fieldName(0, bytes("uh"), bytes("f")), delta: 1 } as const;
  bench.run(addToField);
  jump(bench, 10, 2_500);
  expect(bench.run(addToField)).toBe("11");
});

test("a jump stops below what is held, and the hold can still be settled", () => {
  const bench = numbers();
  bench.run(hold("a", 60_000, { u: 5 }));
  expect(jump(bench, 1_000, 1_500)).toMatchObject([{ from: "7", to: "95", target: "1007" }]);
  expect(bench.get("u")).toBe("95");
  bench.run(settle("a"));
  expect(bench.get("u")).toBe("100");
});

test("a jump stops at the restored maximum, even if that was raised later", () => {
  const bench = numbers();
  const later = { database: 0, key: bytes("u2"), value: 150, maximum: 5_000 };
  expect(jump(bench, 10, 1_500, later)[1]).toMatchObject({ to: "100", target: "160" });
  expect(bench.get("u2")).toBe("100");
});

test.each([
  { skip: 1_000, nowMs: 1_500, value: "100" },
  { skip: 10, nowMs: 1_500, value: "18" },
  { skip: 10, nowMs: 2_500, value: "10" },
])("a jump by $skip at $nowMs ms waits for a transaction, and reaches $value", ({ skip, nowMs, value }) => {
  const bench = numbers();
  bench.step(prepare(1, [add("u", 1)]));
  jump(bench, skip, nowMs);
  bench.step(finish(1, true));
  bench.tick(1);
  expect(bench.get("u")).toBe(value);
});
