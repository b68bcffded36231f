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
import { grant } from "./support/hold-commands.ts";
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

describe("a cancel", () => {
  test("takes the known amount back from a period that has ended, while its pass keeps that from being final", () => {
    const bench = new PlanBench(file);
    bench.grant("first", 50);
    bench.tickTo(february - 1_000);
    bench.use(90);
    bench.admit({ id: "job", use: { tokens: 30 } });
    bench.tickTo(february);
    bench.use(1);
    bench.report("job", { step: "cancel" });
    expect([bench.invoice(), bench.credit]).toEqual([["90 0 0 final", "1 0 0"], 50]);
  });

  test("leaves a final period as it is", () => {
    const bench = new PlanBench(file);
    bench.setPlan("pro");
    bench.tickTo(february - 1_000);
    bench.admit({ id: "job", use: { tokens: 30 } });
    bench.tickTo(february);
    bench.report("job", { total: { tokens: 0 } });
    bench.report("job", { step: "cancel" });
    expect(bench.invoice()).toEqual(["30 0 0 final"]);
  });

  test("gives no credit to a customer that was erased since", () => {
    const bench = new PlanBench(file);
    bench.setPlan("pro");
    bench.grant("first", 50);
    bench.admit({ id: "job", use: { tokens: 150 } });
    bench.run(erase("api:{acme}"));
    bench.use(1);
    bench.report("job", { step: "cancel" });
    expect([bench.invoice(), bench.credit]).toEqual([["1 0 0"], 0]);
  });
});

test.each([
  { meter, max: 100 },
  { meter, rate: "100/day" },
  { meter, included: 100, every: "period" },
])("a known amount of 0 gets no request past an overdrawn limit: %o", (limit) => {
  const bench = new PlanBench({ default: "free", plans: { free: { limit } } });
  const job = (id: string): Plain => bench.admit({ id, use: { tokens: 0 } }).verdict;
  expect([job("a"), bench.end("a", 100), job("b"), bench.end("b", 1)]).toEqual(Array(4).fill("ALLOWED"));
  expect(job("c")).not.toBe("ALLOWED");
});

test("a request above the allowance and its spend cap together never fits", () => {
  const bench = new PlanBench({ default: "free", plans: { free: { monthly: { ...monthly, paidMax: 50 } } } });
  bench.grant("first", 1_000);
  expect([151, 120, 151, 150].map((tokens) => bench.use(tokens))).toEqual(["NEVER", "ALLOWED", "NEVER", "WAIT"]);
});

test("a quota with a grant that becomes a rate does not drain, and has no reset", () => {
  const bench = new PlanBench({ default: "free", plans: { free: { limit: { meter, max: 100 } } } });
  bench.run(grant("api:limit:{acme}", "first", 50, null));
  bench.apply({ default: "free", plans: { free: { limit: { meter, rate: "100/day" } } } });
  expect(bench.admit({ use: { tokens: 1 } })).toMatchObject({
    verdict: "ALLOWED",
    rows: { limit: { left: 49, resetAfterMs: null } },
  });
});

test("a pass that lapses frees an expired grant, also if credit was reserved after its end", () => {
  const bench = new PlanBench({ default: "free", plans: { free: { monthly } } });
  bench.grant("lasting", 8);
  bench.grant("expiring", 20, bench.timeMs + 1_000);
  bench.start("early", 106);
  bench.tick(2_000);
  bench.start("late", 3, 1_000);
  expect(bench.credit).toBe(14);
  bench.tick(2_000);
  expect([bench.credit, reloaded(bench).credit]).toEqual([11, 11]);
  expect([bench.end("early", 106), bench.invoice(), bench.credit]).toEqual(["ALLOWED", ["100 6 0"], 5]);
});

test("an expired grant pays for the job that it was kept for, also after another has run into debt", () => {
  const bench = new PlanBench(file);
  bench.use(100);
  bench.grant("first", 9, bench.timeMs + 1_000);
  bench.start("job", 9);
  bench.tick(2_000);
  bench.report("late", { step: "finish", total: { tokens: 4 }, atMs: bench.timeMs });
  bench.end("job", 9);
  expect([bench.invoice(), bench.credit]).toEqual([["100 9 4"], -4]);
});

test("a pass that was open at a flush leaves no reserve behind", () => {
  const bench = withPass();
  bench.run({ type: "flush", database: 0 });
  bench.end("job", 10);
  expect([bench.machine.statistics.holdEntries, bench.run(erase("api:{acme}"))]).toEqual([0, "1"]);
});

test("a pass that was lapsed at a flush books on the shared limits only what it reports afterwards", () => {
  const bench = new PlanBench({ ...file, shared: { pool: { meter, max: 50 } } });
  bench.admit({ id: "job", use: { tokens: 5 }, estimate: { tokens: 20 }, forMs: 1_000 });
  bench.report("job", { total: { tokens: 10 }, forMs: 1_000 });
  bench.tick(2_000);
  bench.node.recover();
  bench.run({ type: "flush", database: 0 });
  bench.end("job", 12);
  expect([bench.get("api:monthly:{acme}"), bench.get("api:pool:{:shared}")]).toEqual(["2", "2"]);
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
