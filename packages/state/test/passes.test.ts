/** Passes among the other work of a shard: restores, transactions, limits of users, backlogs and older feature levels. */
import type { PlansFile } from "@quipu/core";
import { SlotSet, slotCount } from "@quipu/routing";
import { version2Level } from "@quipu/tables/common/feature-level";
import { resourceBits } from "@quipu/tables/common/owners";
import { describe, expect, test } from "vitest";
import type { Operation } from "../src/operations/operations.ts";
import { featureLevelOf } from "../src/record/record.ts";
import { senderOf } from "../src/record/record-users.ts";
import { jumpOverLostChanges } from "../src/restore/lost-changes.ts";
import { bytes, type Plain } from "./bench.ts";
import { erase } from "./support/book-bench.ts";
import { dayMs, hourMs, PlanBench } from "./support/plan-bench.ts";
import { admit, adoptPlans, limits, report, setPlan } from "./support/plan-commands.ts";
import { add, finish, get, prepare } from "./transactions/shard-bench.ts";

const meter = "tokens";
// oxlint-disable-next-line unicorn/no-thenable -- The plans file has this field.
const monthly = { meter, included: 100, then: "credit", every: "period" };
const file: PlansFile = { default: "free", plans: { free: { monthly, running: { concurrent: 2 } }, pro: { monthly } } };
const february = Date.UTC(2027, 1);

/** Returns a bench at the end of January, with a pass that has reserved 40 of a grant of 50. */
function withPass(options: ConstructorParameters<typeof PlanBench>[1] = {}): PlanBench {
  const bench = new PlanBench(file, options);
  bench.tickTo(february - 1_000);
  bench.grant("first", 50, february);
  expect(bench.start("job", 140, 60_000)).toBe("ALLOWED");
  return bench;
}

function reloaded({ machine, lsn, number, timeMs }: PlanBench): PlanBench {
  const copy = Object.assign(new PlanBench(), { lsn, number, timeMs });
  for (const { key, value } of machine.snapshot()) copy.machine.loadEntry(key, value);
  copy.machine.finishLoad("snapshot");
  return copy;
}

describe("a pass that is open", () => {
  test("at a restore gets the time back that the backup has lain, and books to its period", () => {
    const bench = reloaded(withPass());
    bench.machine.postponeEnds(5 * dayMs);
    bench.tick(5 * dayMs);
    expect([bench.rows()["running"]?.left, bench.credit]).toEqual([1, 40]);
    expect(bench.end("job", 140)).toBe("ALLOWED");
    expect([bench.invoice(), bench.credit]).toEqual([["100 40 0 final"], 0]);
    expect(bench.machine.statistics.holdEntries).toBe(0);
  });

  test("at a recovery goes on, and its next report books what the lost ones had", () => {
    const lost = withPass();
    const bench = reloaded(lost);
    lost.report("job", { total: { tokens: 120 } });
    lost.admit({ id: "lost", use: { tokens: 3 }, atMs: lost.timeMs });
    const jumps = { jumpsTo: 2 ** 36, skip: 0, nowMs: bench.timeMs };
    Array.from(jumpOverLostChanges(bench.machine, SlotSet.of([[0, slotCount - 1]]), jumps));
    bench.lsn = bench.machine.appliedLsn;
    bench.end("job", 130);
    bench.report("lost", { step: "finish", use: { tokens: 3 }, atMs: lost.timeMs });
    expect([bench.invoice(), bench.credit]).toEqual([["100 33 0"], 17]);
  });

  test("keeps its customer from being erased, which afterwards has the default plan", () => {
    const bench = withPass();
    bench.setPlan("pro");
    expect(bench.run(erase("api:{acme}"))).toBe("HELD");
    bench.end("job", 120);
    bench.run(erase("api:{acme}"));
    expect(bench.admit()).toMatchObject({ plan: "free", rows: { monthly: { left: 100, credit: 0 } } });
  });

  test("books to its period while that waits in a backlog", () => {
    const bench = withPass({ expiriesPerRecordMax: 1 });
    for (let number = 0; number < 20; number++) bench.admit({ use: { tokens: 1 } }, `customer-${number}`);
    bench.timeMs = february;
    bench.end("job", 140);
    expect(bench.machine.nextDueMs).toBeLessThanOrEqual(february);
    expect([bench.invoice(), bench.credit]).toEqual([["100 40 0 final"], 0]);
  });
});

describe("a cross-shard transaction on a plan's counters", () => {
  const verdictsOf = (bench: PlanBench): unknown[] => bench.takeResumed().map(([, reply]) => (reply as Plain[])[0]);

  test.each([
    ["api:monthly:{acme}", 60, true, "PAY"],
    ["api:monthly:{acme}", 60, false, "ALLOWED"],
    ["api:credit:{acme}", -10, true, "PAY"],
    ["api:credit:{acme}", -10, false, "ALLOWED"],
  ])(
    "that adds to %s %d, and commits (%s), is in the way of a decision until it ends",
    (key, delta, commits, verdict) => {
      const bench = new PlanBench(file);
      bench.grant("first", 10);
      bench.step(prepare(1, [add(key, delta)], { deadlineMs: bench.timeMs + 5_000 }));
      expect(bench.admit({ use: { tokens: 105 } })).toMatchObject({ verdict: "WAIT", retryAfterMs: 1_000 });
      bench.step({ ...finish(1, commits), deadlineMs: bench.timeMs + 5_000 });
      expect(bench.use(105)).toBe(verdict);
    },
  );

  test("that reads them over the end of a period delays a report, which still books to that period", () => {
    const bench = withPass();
    const deadlineMs = bench.timeMs + 5_000;
    bench.step(prepare(1, [get("api:monthly:{acme}"), get("api:credit:{acme}")], { deadlineMs }));
    bench.tickTo(february);
    expect(bench.run(report("acme", "job", { step: "finish", total: { tokens: 140 } }))).toBe("waits");
    bench.step({ ...finish(1, true), deadlineMs });
    expect(verdictsOf(bench)).toEqual(["ALLOWED"]);
    expect([bench.invoice(), bench.credit]).toEqual([["100 40 0 final"], 0]);
  });

  test("of another customer delays nothing", () => {
    const bench = new PlanBench(file);
    bench.step(prepare(1, [get("api:monthly:{other}")], { deadlineMs: bench.timeMs + 5_000 }));
    expect(bench.use(1)).toBe("ALLOWED");
  });
});

describe("a user that has exhausted its holds", () => {
  const sender = senderOf("shop", resourceBits.holds);

  test("opens no pass, and can finish those that it has", () => {
    const bench = Object.assign(withPass(), { sender });
    expect(bench.start("second", 1)).toBe("OVERLOADED");
    expect(bench.report("job", { total: { tokens: 5 } }).isOpen).toBe(true);
    expect(bench.end("job", 7)).toBe("ALLOWED");
  });

  test("cannot open one by renewing a request that held nothing", () => {
    const bench = Object.assign(new PlanBench(file), { sender });
    bench.setPlan("pro");
    expect(bench.admit({ id: "job", use: { tokens: 1 } })).toMatchObject({ verdict: "ALLOWED", isOpen: false });
    expect(bench.report("job", { total: { tokens: 5 } }).verdict).toBe("OVERLOADED");
    expect([bench.end("job", 5), bench.invoice()]).toEqual(["ALLOWED", ["6 0 0"]]);
  });
});

test("a shared quota counts the overrun of a pass that wants to grow", () => {
  const bench = new PlanBench({ ...file, shared: { pool: { meter, max: 50 } } });
  bench.start("job", 10);
  expect(bench.report("job", { total: { tokens: 45 }, estimate: { tokens: 51 } }).verdict).toBe("NEVER");
  expect(bench.report("job", { total: { tokens: 45 }, estimate: { tokens: 50 } }).verdict).toBe("ALLOWED");
});

test("a pass cannot grow into the next window of a shared quota with more than fits there", () => {
  const bench = new PlanBench({ ...file, shared: { pool: { meter, max: 50, every: "hour" } } });
  bench.start("job", 40);
  bench.tick(hourMs);
  bench.admit({ use: { tokens: 30 } }, "other");
  bench.report("job", { estimate: { tokens: 45 } });
  bench.end("job", 40);
  expect(bench.get("api:pool:{:shared}")).toBe("30");
});

describe("a cluster that still has the feature level of version 1.0 takes nothing of plans:", () => {
  const on = { database: 0, key: bytes("api:{:shared}"), pass: bytes("pass") };

  test.each<Operation>([
    admit("acme"),
    report("acme", "job"),
    setPlan("acme", "pro"),
    limits("acme"),
    { type: "passHead", database: 0, key: on.pass },
    { type: "takeTicket", ...on, ticket: on.pass, untilMs: 1, isReport: false, meters: [], attributes: [] },
    { type: "followPass", ...on, ticket: null, head: null, headAtMs: 1, endMs: 1 },
    adoptPlans([], 1, file),
  ])("$type needs the feature level of version 2.0", (operation) =>
    expect(featureLevelOf(operation)).toBe(version2Level),
  );
});
