/** The rules of plans (docs/design/plans.md), one test for each sentence. */
import type { PlanDefinition, PlansFile } from "@quipu/core";
import { describe, expect, test } from "vitest";
import { bytes } from "./bench.ts";
import { newPeriod, setPeriod, windowsOf } from "./support/book-bench.ts";
import { periodOf } from "./support/book-operations.ts";
import { hold, revoke, settle } from "./support/hold-commands.ts";
import { dayMs, hourMs, PlanBench, startMs } from "./support/plan-bench.ts";
import { add } from "./transactions/shard-bench.ts";

const meter = "tokens";
// oxlint-disable-next-line unicorn/no-thenable -- The plans file has this field.
const monthly = { meter, included: 100, then: "credit", every: "period" };
const session = { meter, max: 50, every: "5h", from: "first-use" };
const speed = { meter, rate: "10/second", burst: 100 };
const february = Date.UTC(2027, 1);

const fileOf = (free: PlanDefinition, pro: PlanDefinition = free): PlansFile => ({
  default: "free",
  plans: { free, pro },
});
const benchOf = (free: PlanDefinition, pro?: PlanDefinition): PlanBench => new PlanBench(fileOf(free, pro));

function withCredit(amount: number, expiresAtMs: number | null = null): PlanBench {
  const bench = benchOf({ monthly });
  bench.grant("first", amount, expiresAtMs);
  return bench;
}

const leftOf = (bench: PlanBench): (number | null)[] => Object.values(bench.rows()).map(({ left }) => left);

describe("1. All or none", () => {
  test("a refused request changes nothing: it takes no slot, and starts no window", () => {
    const all = { running: { concurrent: 1 }, speed, session, monthly, total: { meter, max: 5 } };
    const [bench, twin] = [benchOf(all), benchOf(all)];
    expect(bench.admit({ id: "job", use: { tokens: 3 }, estimate: { tokens: 3 } }).verdict).toBe("NEVER");
    twin.tick(0);
    expect(bench.machine.stateHash()).toBe(twin.machine.stateHash());
    expect(bench.machine.statistics).toMatchObject({ keys: 0, holdEntries: 0 });
    expect(bench.start("job", 5)).toBe("ALLOWED");
  });

  test("known amounts are booked at once; estimates are held", () => {
    const bench = benchOf({ session, monthly });
    expect(bench.admit({ id: "job", use: { tokens: 3 }, estimate: { tokens: 10 } })).toMatchObject({ isOpen: true });
    expect([bench.get("api:session:{acme}"), bench.get("api:monthly:{acme}")]).toEqual(["3", "3"]);
    expect(leftOf(bench)).toEqual([37, 87]);
    bench.end("job", 0);
    expect(leftOf(bench)).toEqual([47, 97]);
  });
});

describe("2. No admission passes a limit. No finished work is lost", () => {
  test.each([speed, { ...session, max: 100 }, monthly])("no admission passes a limit: %o", (limit) => {
    const bench = benchOf({ limit });
    expect([bench.use(40), bench.start("a", 40)]).toEqual(["ALLOWED", "ALLOWED"]);
    expect([bench.use(21), bench.start("b", 21)]).toEqual(["WAIT", "WAIT"]);
    expect([bench.use(20), bench.start("c", 0)]).toEqual(["ALLOWED", "WAIT"]);
  });

  test("no admission passes the number of slots", () => {
    const bench = benchOf({ running: { concurrent: 2 } });
    const verdicts = (...ids: string[]): unknown[] => ids.map((id) => bench.admit({ id }).verdict);
    expect(verdicts("a", "b", "c", "a")).toEqual(["ALLOWED", "ALLOWED", "WAIT", "ALLOWED"]);
    bench.report("a", { step: "finish" });
    expect(verdicts("c", "d")).toEqual(["ALLOWED", "WAIT"]);
  });

  test("all usage is booked, also beyond the estimate: to the allowance, then to credit", () => {
    const bench = withCredit(50);
    bench.start("job", 10);
    expect(bench.end("job", 130)).toBe("ALLOWED");
    expect([bench.invoice(), bench.credit]).toEqual([["100 30 0"], 20]);
  });

  test("only what fits neither is debt, which blocks later requests; later grants pay it first", () => {
    const bench = withCredit(50);
    bench.start("job", 10);
    bench.end("job", 170);
    expect(bench.invoice()).toEqual(["100 50 20"]);
    bench.tickTo(february);
    expect([bench.use(1), bench.admit().verdict]).toEqual(["PAY", "PAY"]);
    bench.grant("second", 19);
    expect(bench.use(1)).toBe("PAY");
    bench.grant("third", 6);
    expect([bench.use(106), bench.use(105)]).toEqual(["PAY", "ALLOWED"]);
  });

  test("usage belongs to the period that admitted it, which is final once its passes have finished", () => {
    const bench = withCredit(50);
    bench.tickTo(february - 1);
    bench.start("job", 10);
    bench.tick(1);
    bench.use(7);
    bench.report("job", { total: { tokens: 120 } });
    expect(bench.invoice()).toEqual(["100 20 0", "7 0 0"]);
    bench.end("job", 155);
    expect(bench.invoice()).toEqual(["100 50 5 final", "7 0 0"]);
  });

  test("…or been lapsed for a day, and then never changes", () => {
    const bench = withCredit(50);
    bench.tickTo(february - 1);
    for (const id of ["late", "too late"]) bench.start(id, 60, 1_000);
    bench.tick(1_000 + dayMs - 1);
    expect(bench.end("late", 110)).toBe("ALLOWED");
    expect(bench.invoice()).toEqual(["100 10 0"]);
    bench.tick(1);
    expect(bench.invoice()).toEqual(["100 10 0 final"]);
    expect([bench.end("too late", 5), bench.end("late", 111)]).toEqual(["HOLD_ENDED", "HOLD_ENDED"]);
    expect(bench.invoice()).toEqual(["100 10 0 final"]);
    expect(bench.machine.statistics.holdEntries).toBe(0);
  });

  test("each report is a total, so repeating it is safe", () => {
    const bench = benchOf({ speed, session, monthly });
    bench.start("job", 10);
    for (const tokens of [5, 5, 20, 12, 20]) bench.report("job", { total: { tokens } });
    expect([bench.end("job", 12), bench.end("job", 20)]).toEqual(["ALLOWED", "ALLOWED"]);
    expect(bench.report("job", { total: { tokens: 5 }, estimate: { tokens: 40 } }).isOpen).toBe(false);
    expect(leftOf(bench)).toEqual([80, 30, 80]);
  });
});

describe("3. Credit pays only for what the allowance did not", () => {
  test.each([
    ["first", "second"],
    ["second", "first"],
  ] as const)(
    "a job pays nothing because another one held the allowance, and used little: %s ends before %s",
    (...ids) => {
      const bench = benchOf({ monthly: { ...monthly, included: 20_000 } });
      bench.grant("first", 10_000);
      expect([bench.start("first", 20_000), bench.start("second", 4_000)]).toEqual(["ALLOWED", "ALLOWED"]);
      for (const id of ids) bench.end(id, { first: 100, second: 3_000 }[id]);
      expect([bench.invoice(), bench.credit]).toEqual([["3100 0 0"], 10_000]);
    },
  );

  test("the split is decided when usage is booked, and never again", () => {
    const bench = benchOf({ monthly }, { monthly: { ...monthly, included: 200 } });
    bench.grant("first", 50);
    bench.use(130);
    bench.setPlan("pro");
    bench.use(10);
    expect([bench.invoice(), bench.credit]).toEqual([["110 30 0"], 20]);
  });

  test("estimates are held against allowance and credit together", () => {
    const bench = withCredit(50);
    expect([bench.start("a", 80), bench.start("b", 60), bench.start("c", 11)]).toEqual(["ALLOWED", "ALLOWED", "WAIT"]);
    expect(bench.rows()["monthly"]).toMatchObject({ left: 0, credit: 10 });
    expect(bench.run(add("api:credit:{acme}", -11))).toBe("OUT_OF_BOUNDS");
    bench.end("a", 0);
    expect(bench.rows()["monthly"]).toMatchObject({ left: 40, credit: 50 });
  });

  test.each<[string, (bench: PlanBench) => unknown]>([
    ["the period's end", (bench) => [bench.tickTo(february), expect(bench.use(111)).toBe("WAIT")]],
    ["a revocation", (bench) => [bench.run(revoke("api:credit:{acme}", "first")), expect(bench.credit).toBe(40)]],
    ["the end of the grant", (bench) => [bench.tick(3 * hourMs), expect(bench.credit).toBe(40)]],
  ])("credit stays reserved past %s, so a job within its estimate never ends in debt", (_, happen) => {
    const bench = withCredit(50, february + hourMs);
    bench.tickTo(february - hourMs);
    for (const id of ["a", "b"]) bench.start(id, 70);
    happen(bench);
    for (const id of ["a", "b"]) bench.end(id, 70);
    expect(bench.invoice()[0]).toMatch(/^100 40 0/);
  });

  test("a pass that lapses gives back what was reserved for it", () => {
    const bench = withCredit(50);
    bench.start("short", 70, 1_000);
    bench.start("long", 70);
    bench.tick(1_000);
    expect(bench.run(add("api:credit:{acme}", -50))).toBe("0");
  });

  test("while plan and grants are unchanged, the order in which jobs end changes no total", () => {
    const used = { a: 10, b: 95, c: 60 };
    for (const order of ["abc", "acb", "bac", "bca", "cab", "cba"]) {
      const bench = withCredit(50);
      for (const id of "abc") bench.start(id, 50);
      for (const id of order) bench.end(id, used[id as keyof typeof used]);
      expect([bench.invoice(), bench.credit]).toEqual([["100 50 15"], -15]);
    }
  });

  test("each period's record has included, paid and debt, and is kept by default", () => {
    const bench = withCredit(50);
    bench.start("job", 1);
    bench.end("job", 160);
    bench.tickTo(Date.UTC(2028, 2) - 1);
    expect(bench.invoice()).toEqual(["100 50 10 final"]);
    bench.tick(1);
    expect(bench.invoice()).toEqual([]);
  });

  test("a spend cap is a key rule on the paid part", () => {
    const bench = withCredit(500);
    bench.setMaximum("api:monthly.paid:{acme}", 30);
    expect([bench.use(120), bench.use(11), bench.start("job", 10)]).toEqual(["ALLOWED", "WAIT", "ALLOWED"]);
    bench.end("job", 15);
    expect([bench.invoice(), bench.credit]).toEqual([["100 30 5"], 465]);
  });
});

describe("4. Changing a plan is one write", () => {
  test("changing a plan is one write, whatever the number of its customers", () => {
    const bench = benchOf({ monthly });
    const customers = Array.from({ length: 50 }, (_, number) => `customer-${number}`);
    for (const customer of customers) bench.admit({ use: { tokens: 100 } }, customer);
    const versions = (): unknown[] =>
      customers.map((each) => bench.read({ type: "versionOf", database: 0, key: bytes(`api:monthly:{${each}}`) }));
    const before = versions();
    bench.apply(fileOf({ monthly: { ...monthly, included: 150 } }));
    expect(customers.map((each) => bench.rows(each)["monthly"]?.left)).toEqual(customers.map(() => 50));
    expect(versions()).toEqual(before);
  });

  test("moving a customer to another plan keeps its usage: limits match by name", () => {
    const bench = benchOf({ session, monthly }, { monthly: { ...monthly, included: 500 }, other: session });
    bench.use(30);
    expect(bench.setPlan("pro")).toBe("free");
    expect(bench.rows()).toMatchObject({ monthly: { left: 470 }, other: { left: 50 } });
    expect(bench.setPlan(null)).toBe("pro");
    expect(leftOf(bench)).toEqual([20, 70]);
  });

  test.each([{ meter: "images" }, { per: "key" }, { every: "6h" }, { max: undefined, included: 50 }])(
    "a name has one meter, kind, `per` and window in all plans: %o",
    (change) => expect(() => benchOf({ session }, { session: { ...session, ...change } })).toThrow(/session/),
  );

  test("an open pass keeps the limits that admitted it", () => {
    const bench = benchOf({ monthly, session }, { monthly: { meter, included: 5, every: "period" } });
    bench.grant("first", 50);
    bench.start("job", 40);
    bench.setPlan("pro");
    expect(bench.report("job", { estimate: { tokens: 51 } }).rows["session"]).toMatchObject({ refusal: "NEVER" });
    bench.end("job", 120);
    expect([bench.invoice(), bench.get("api:session:{acme}")]).toEqual([["100 20 0"], "120"]);
  });

  test("a pass whose plan has become unlimited does not fall back to its first size when its period ends", () => {
    const bench = benchOf({ monthly }, { monthly: { ...monthly, included: "unlimited" } });
    bench.tickTo(february - 1);
    bench.start("job", 100);
    bench.setPlan("pro");
    bench.use(500);
    bench.tick(1);
    bench.end("job", 100);
    expect(bench.invoice()).toEqual(["600 0 0 final"]);
  });

  test("a plan that has customers cannot vanish", () => {
    const bench = benchOf({ monthly }, { monthly: { ...monthly, included: 500 } });
    bench.setPlan("pro");
    bench.apply({ default: "free", plans: { free: { monthly } } });
    expect(bench.admit({ use: { tokens: 400 } })).toMatchObject({ verdict: "ALLOWED", plan: "pro" });
    expect([bench.setPlan("free"), bench.setPlan("pro")]).toEqual(["pro", "NOT_FOUND"]);
  });

  test("no change of plan or period gives an allowance twice, unless the caller asks for a new period", () => {
    const bench = benchOf({ monthly }, { session });
    bench.use(100);
    const changes = [
      () => [bench.setPlan("pro"), bench.setPlan("free")],
      () => [bench.apply(fileOf({ session })), bench.apply(fileOf({ monthly }))],
      () => bench.apply({ ...fileOf({ monthly }), period: { every: "month", from: "2027-01-11" } }),
      () => bench.run(setPeriod("api:{acme}", periodOf(30 * dayMs, bench.timeMs + 1))),
    ];
    for (const change of changes) {
      change();
      bench.tick(dayMs);
      expect(bench.use(1)).toBe("PAY");
    }
    bench.run(newPeriod("api:{acme}", "upgrade"));
    expect(bench.use(100)).toBe("ALLOWED");
    expect(bench.invoice()).toEqual(["100 0 0 final", "100 0 0"]);
  });
});

describe("5. A rate is a rule that any counter can have", () => {
  test.each([
    ["1/day", 1, dayMs],
    ["1000000000000/minute", 500_000_000, 30],
  ])("the value drains with log time, exactly: %s", (rate, tokens, ms) => {
    const bench = benchOf({ speed: { meter, rate, burst: tokens } });
    bench.use(tokens);
    bench.tick(ms - 1);
    expect(bench.admit({ use: { tokens } })).toMatchObject({ verdict: "WAIT", retryAfterMs: 1 });
    bench.tick(1);
    expect(bench.use(tokens)).toBe("ALLOWED");
  });

  test("it can be held and overdrawn, and refuses like any other bound", () => {
    const bench = benchOf({ speed });
    expect(bench.run(hold("h", 9_000, { "api:speed:{acme}": 60 }))).toEqual(["60"]);
    expect([bench.use(41), bench.start("job", 40)]).toEqual(["WAIT", "ALLOWED"]);
    expect(bench.end("job", 150)).toBe("ALLOWED");
    expect(bench.run(add("api:speed:{acme}", 1))).toBe("OUT_OF_BOUNDS");
    expect(bench.admit()).toMatchObject({ verdict: "WAIT", retryAfterMs: 5_000 });
  });

  test("the default burst is one interval's amount", () => {
    const bench = benchOf({ speed: { meter, rate: "600/minute" } });
    expect([bench.use(601), bench.use(600)]).toEqual(["NEVER", "ALLOWED"]);
  });

  test("what is held does not drain", () => {
    const bench = benchOf({ speed });
    bench.run(hold("h", dayMs, { "api:speed:{acme}": 60 }));
    bench.tick(hourMs);
    expect(leftOf(bench)).toEqual([40]);
    bench.run(settle("h"));
    bench.tick(1_000);
    expect(leftOf(bench)).toEqual([50]);
  });

  test.each([
    [0, 60],
    [2_000, 60],
    [6_000, 80],
  ])(
    "a pass books its estimate at once, and gets back at most the unused part minus all that has drained: %d ms",
    (ms, left) => {
      const bench = benchOf({ speed });
      bench.start("job", 50);
      expect(leftOf(bench)).toEqual([50]);
      bench.use(30);
      bench.tick(ms);
      bench.end("job", 10);
      expect(leftOf(bench)).toEqual([left]);
    },
  );

  test("a window can also begin at first use", () => {
    const bench = benchOf({ session });
    bench.tick(1_234);
    bench.use(50);
    bench.tick(hourMs);
    expect(bench.admit({ use: { tokens: 1 } })).toMatchObject({ verdict: "WAIT", retryAfterMs: 4 * hourMs });
    bench.tick(7 * hourMs);
    expect(bench.admit({ use: { tokens: 1 } }).rows["session"]).toMatchObject({ left: 49, resetAfterMs: 5 * hourMs });
  });

  test("the billing period governs only limits that say `every: period`", () => {
    const bench = benchOf({ monthly, calendar: { meter, max: 100, every: "month", keep: 1 }, session });
    bench.use(10);
    bench.tick(1);
    bench.run(newPeriod("api:{acme}", "upgrade"));
    expect(leftOf(bench)).toEqual([100, 90, 40]);
    expect(bench.rows()["monthly"]?.resetAfterMs).toBe(31 * dayMs);
    expect(windowsOf(bench, "api:calendar:{acme}")).toEqual([`${Date.UTC(2027, 0)}-${february} 10 open`]);
  });
});

test("a retired plan loses a limit that has changed its kind", () => {
  const bench = benchOf({ monthly, speed: { meter, max: 50 } });
  bench.setPlan("pro");
  bench.apply({ default: "free", plans: { free: { monthly, speed } } });
  expect(Object.keys(bench.rows())).toEqual(["monthly"]);
});

describe("7. A limit that is not enforced", () => {
  test.each([session, { ...speed, burst: 50 }, { meter, included: 50, every: "period" }])(
    "counts, reports whom it would have refused and how often, and admits: %o",
    (limit) => {
      const bench = benchOf({ trial: { ...limit, enforce: false }, total: { meter, max: 100 } });
      expect(bench.admit({ use: { tokens: 50 } }).rows["trial"]).toMatchObject({ refusal: null, isEnforced: false });
      for (const id of ["a", "a", "b"]) expect(bench.admit({ id, use: { tokens: 5 } }).verdict).toBe("ALLOWED");
      expect(bench.admit({ use: { tokens: 5 } })).toMatchObject({
        retryAfterMs: null,
        rows: { trial: { refusal: "WAIT" } },
      });
      expect(bench.use(50)).toBe("NEVER");
      expect(bench.get("api:trial.refused:{acme}")).toBe("3");
      expect(Number(bench.get("api:trial:{acme}")) + Number(bench.get("api:trial.debt:{acme}"))).toBe(65);
      bench.tickTo(startMs + 30 * dayMs);
      expect(bench.get("api:trial.refused:{acme}")).toBe(null);
    },
  );
});
