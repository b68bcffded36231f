/** Q.PLANS on five shards: what applying a file changes for whom, and what it refuses. */
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { changeRules, submit } from "@quipu/shard";
import { bookAt, CounterMachine } from "@quipu/state";
import { openSecuredShards } from "@quipu/testkit/fixtures/sharded-server";
import { Pipeline } from "quipudb-client/pipeline";
import { expect, onTestFinished, test, vi } from "vitest";
import { memoryReplica } from "../src/embedded/memory-replica.ts";
import { applyPlans } from "../src/plans/apply-plans.ts";
import { renewZones } from "../src/rules/renew-zones.ts";
import { applyRules } from "../src/rules/rule-document.ts";
import { openPlansServer, plansFile } from "./plans-server.ts";

test("a file is applied once, and comes back with one spelling of each amount", async () => {
  const { run, apply } = await openPlansServer();
  const file = { plans: { free: { calls: { max: "1_000", meter: "requests", every: "Day" } } }, default: "free" };
  expect(await apply(file, "PREVIEW")).toMatchObject({ prefix: "api:", isChanged: true });
  expect(await run("Q.PLANS GET api:")).toBeNull();
  expect((await apply(file)).isChanged).toBe(true);
  const stored = { free: { calls: { meter: "requests", max: 1000, every: "day" } } };
  expect(JSON.parse((await run("Q.PLANS GET api:")) as string)).toEqual({
    prefix: "api:",
    default: "free",
    plans: stored,
  });
  expect(await apply({ default: "free", plans: stored })).toEqual({ prefix: "api:", isChanged: false, changes: [] });
  expect(await run("Q.PLANS LIST")).toEqual(["api:"]);
  await apply(plansFile);
  expect(await run("Q.ADMIT api:{acme} USE tokens 5")).toContain("ALLOWED");
});

const { free, pro } = plansFile.plans;
const withPro = (monthly: object) => ({
  ...plansFile,
  plans: { free, pro: { ...pro, monthly: { ...pro.monthly, ...monthly } } },
});
const prefix = Buffer.from("api:");

async function openReplica(options: Parameters<typeof memoryReplica>[1] = {}) {
  const clock = new NodeClock();
  const replica = await memoryReplica(clock, options);
  onTestFinished(() => replica.close());
  const plans = () =>
    bookAt(replica.machine.rules.list.rules, prefix)?.plans.map(({ name, isRetired }) => [name, isRetired]);
  return { port: { replica, clock }, replica, plans };
}

test("a preview counts the customers on all shards, and those above a lowered limit", async () => {
  const { run, apply } = await openPlansServer();
  await apply(plansFile);
  for (let number = 1; number <= 30; number++) {
    if (number <= 20) await run(`Q.PLAN api:{c${number}} pro`);
    await run(`Q.ADMIT api:{c${number}} USE tokens ${number}`);
  }
  await run("Q.RULE SET api:monthly:{c20} EXACT MAX 5000");
  const lower = {
    ...plansFile,
    plans: { ...withPro({ included: 15 }).plans, free: { monthly: { ...free.monthly, included: 27 } } },
  };
  const { changes } = await apply(lower, "PREVIEW");
  expect(changes).toEqual([
    {
      ...{ subject: "limit", plan: "free", limit: "monthly", customers: 10, customersAbove: 3 },
      before: "meter: tokens, included: 100, every: period",
      after: "meter: tokens, included: 27, every: period",
    },
    expect.objectContaining({ plan: "pro", limit: "monthly", customers: 20, customersAbove: 4 }),
  ]);
  expect(await run("Q.ADMIT api:{c30} USE tokens 1")).toContain("ALLOWED");
  await apply(lower);
  expect(await run("Q.ADMIT api:{c30} USE tokens 1")).not.toContain("ALLOWED");
});

test("new sizes and rates visit no counter, and the same file writes nothing", async () => {
  const { port, replica } = await openReplica();
  const file = (included: number, rate: string, enforce = true) => ({
    plans: { pro: { monthly: { ...pro.monthly, included }, calls: { meter: "requests", rate, enforce } } },
  });
  await applyPlans(port, 0, file(10, "5/second"));
  const search = vi.spyOn(CounterMachine.prototype, "search");
  onTestFinished(() => search.mockRestore());
  await applyPlans(port, 0, file(5, "600/minute"));
  expect([search.mock.calls.length, replica.machine.rules.list.version]).toEqual([0, 2]);
  await applyPlans(port, 0, file(5, "600 / minute"));
  expect([search.mock.calls.length, replica.machine.rules.list.version]).toEqual([0, 2]);
});

test("a plan that has customers cannot vanish, nor can the default", async () => {
  const { run, apply } = await openPlansServer();
  await apply(plansFile);
  await run("Q.PLAN api:{a} pro");
  await run("Q.PLAN api:{b} pro");
  await run("Q.ADMIT api:{c} USE tokens 1");
  await expect(apply({ default: "free", plans: { free } })).rejects.toThrow("plans.pro: 2 customers have this plan");
  await expect(apply({ plans: { free, pro } })).rejects.toThrow("default: 1 customer has no other plan");
  for (const name of ["a", "b", "c"]) await run(`Q.PLAN api:{${name}} free`);
  await apply({ plans: { free } });
  await expect(run("Q.PLAN api:{a} pro")).rejects.toThrow("pro");
});

test("a customer who gets a plan while it is being removed keeps it, until the plan is empty", async () => {
  const { port, replica, plans } = await openReplica();
  const setPlan = (plan: string | null) =>
    submit(replica, {
      type: "setPlan",
      database: 0,
      key: Buffer.from("api:{late}"),
      plan: plan === null ? null : Buffer.from(plan),
    });
  await applyPlans(port, 0, plansFile);
  const { search } = replica.machine;
  const spy = vi.spyOn(replica.machine, "search").mockImplementationOnce((each) => {
    const isMore = search.call(replica.machine, each);
    void setPlan("pro");
    return isMore;
  });
  await applyPlans(port, 0, { default: "free", plans: { free } });
  spy.mockRestore();
  await applyPlans(port, 0, { default: "free", plans: { free, one: {} } });
  expect(plans()).toContainEqual(["pro", true]);
  expect((await setPlan(null)).outcome).toMatchObject({ value: new Uint8Array(Buffer.from("pro")) });
  await applyPlans(port, 0, { default: "free", plans: { free, one: {}, two: {} } });
  expect(plans()?.map(([name]) => name)).toEqual(["free", "one", "two"]);
});

test("of two files that are applied at once, each is checked against the other", async () => {
  const { port, plans } = await openReplica();
  const both = await Promise.all(["a", "b"].map((name) => applyPlans(port, 0, { plans: { [name]: free } })));
  expect(
    both.flatMap(({ changes }) => changes).filter(({ subject, after }) => subject === "plan" && after === null),
  ).toHaveLength(1);
  expect(plans()?.filter(([, isRetired]) => isRetired)).toHaveLength(1);
});

test("a new limit does not take over keys, but credit does", async () => {
  const { run, apply } = await openPlansServer();
  await run("SET api:monthly:report 7");
  await run("SET api:credit:{acme} 500");
  await expect(apply(plansFile)).rejects.toThrow(/plans.free.monthly: .* api:monthly:report already exists/);
  expect(await run("Q.RULE LIST")).toEqual([]);
  await run("DEL api:monthly:report");
  await apply(plansFile);
  await run("Q.PLAN api:{acme} pro");
  expect(await run("Q.ADMIT api:{acme} USE tokens 1200")).toContain("ALLOWED");
  expect(await run("GET api:credit:{acme}")).toBe("300");
  const slots = { ...plansFile, plans: { free, pro: { ...pro, trial: { concurrent: 2 } } } };
  await expect(apply(slots)).rejects.toThrow(/plans.pro.trial: .* api:trial:\{acme\} already exists/);
});

test.each([
  "DEL api:",
  "DEL api:monthly.paid: FORCE",
  "SET api:monthly: EVERY day FORCE",
  "SET api:monthly: MAX 5",
  "SET api:credit: MIN -5",
  "SET api:monthly:{acme} KEEP 1",
  "SET api:credit:{acme} RATE 5/second",
  "SET api:monthly.debt:{acme} MAX 0",
])("Q.RULE %s would break the plans", async (words) => {
  const { run, apply } = await openPlansServer();
  await apply(plansFile);
  const before = await run("Q.RULE LIST");
  await expect(run(`Q.RULE ${words}`)).rejects.toThrow(/the plans of api: decide|holds its plans/);
  expect(await run("Q.RULE LIST")).toEqual(before);
});

test("warnings, a longer prefix's maximum and shorter prefixes leave the plans working", async () => {
  const { run, apply } = await openPlansServer();
  await run("Q.RULE SET api: MIN 5 MAX 6 EVERY minute KEEP 1 ONLYUP");
  await apply(plansFile);
  await run("Q.RULE SET api:monthly: WARN ABOVE 80%");
  await run("Q.RULE SET api:monthly:{vip MAX 300");
  await apply(withPro({ included: 2000 }));
  expect(await run("Q.RULE LIST api:monthly:")).toContainEqual([
    "api:monthly:",
    expect.stringContaining("WARN ABOVE 80%"),
  ]);
  expect(await run("Q.ADMIT api:{vip1} USE tokens 300")).toContain("ALLOWED");
  expect(await run("Q.ADMIT api:{other} USE tokens 100")).toContain("ALLOWED");
});

test("a file of rules need not repeat what belongs to plans", async () => {
  const { port, plans } = await openReplica();
  await applyPlans(port, 0, plansFile);
  const put = (rules: Parameters<typeof applyRules>[2]["rules"]) =>
    applyRules(port, 0, { rules, prune: "", force: false, dryRun: false });
  expect(await put([{ prefix: "api:credit:", warnBelow: "10" }])).toMatchObject([{ prefix: "api:credit:" }]);
  expect(await put([])).toHaveLength(1);
  expect(plans()).toHaveLength(2);
  await expect(put([{ prefix: "api:monthly:", every: "day" }])).rejects.toThrow("the plans of api: decide EVERY");
});

test("the offsets of a zone are renewed, and the same file keeps them", async () => {
  const { port, replica } = await openReplica();
  const file = { ...plansFile, period: { every: "month", zone: "Asia/Tokyo" } };
  await applyPlans(port, 0, file);
  const stale = [{ fromMs: 0, offsetMs: 8 * 3_600_000 }];
  await changeRules(port, {
    ...{ database: 0, force: true },
    change: (rules) =>
      rules.map((rule) =>
        rule.window?.zone === "Asia/Tokyo" ? { ...rule, window: { ...rule.window, offsets: stale } } : rule,
      ),
  });
  await renewZones(port, "2027a", () => false);
  await applyPlans(port, 0, { ...withPro({ included: 1 }), period: file.period });
  const windows = replica.machine.rules.list.rules.flatMap(({ window }) =>
    window?.zone === "Asia/Tokyo" ? [window] : [],
  );
  expect(windows.map(({ offsets }) => offsets.map(({ offsetMs }) => offsetMs / 3_600_000))).toEqual([
    [8, 9],
    [8, 9],
    [8, 9],
    [8, 9],
  ]);
});

test("no series of changes to the period gives an allowance twice", async () => {
  const { run, apply, jumpTo } = await openPlansServer();
  const takeAll = async () => ((await run("Q.ADMIT api:{acme} USE tokens 100")) as string[])[0] === "ALLOWED";
  await apply(plansFile);
  expect(await takeAll()).toBe(true);
  for (const day of [11, 12, 13, 14, 15]) {
    await apply({
      ...plansFile,
      period: { every: day % 2 === 0 ? "30d" : "month", from: `2027-01-${day}`, zone: "Asia/Tokyo" },
    });
    await jumpTo(`2027-01-${day}T01:00Z`);
    expect(await takeAll(), `January ${day}`).toBe(false);
  }
  await apply({ default: "free", plans: { free: {} } });
  await apply(plansFile);
  expect(await takeAll()).toBe(false);
  await jumpTo("2027-03-02");
  expect([await takeAll(), await takeAll()]).toEqual([true, false]);
});

test("plans are deleted only if nothing depends on them", async () => {
  const { run, apply } = await openPlansServer();
  await run("Q.RULE SET api: RETENTION 7d");
  await apply(plansFile);
  await run("Q.PLAN api:{a} pro");
  await run("Q.ADMIT api:{a} USE tokens 1");
  await expect(run("Q.PLANS DEL api: FORCE")).rejects.toThrow("1 customer has a plan under api:");
  await run("Q.PLAN api:{a} DEFAULT");
  await expect(run("Q.PLANS DEL api:")).rejects.toThrow("such as api:monthly:{a}");
  await run("Q.ERASE api:{a}");
  expect([await run("Q.PLANS DEL api:"), await run("Q.PLANS DEL api:")]).toEqual([1, 0]);
  expect(await run("Q.RULE LIST")).toEqual([["api:", "RETENTION 7d"]]);
});

test("a cluster that has not finished its upgrade refuses plans, also in a preview", async () => {
  const { port, plans } = await openReplica({ featureLevel: () => 2 });
  for (const preview of [true, false])
    await expect(applyPlans(port, 0, plansFile, { preview })).rejects.toThrow(/upgrade/);
  expect(plans()).toBeUndefined();
});

test("only an admin applies plans, and a user reads only those of its prefixes", async () => {
  const { port, router, token } = await openSecuredShards(["api:"], undefined, ["api:"]);
  for (const name of ["api:", "other:"])
    await applyPlans({ replica: router, clock: new NodeClock() }, 0, { ...plansFile, prefix: name });
  const link = await Pipeline.open(`quipu://shop:${token}@127.0.0.1:${port}`);
  onTestFinished(() => link.close());
  expect(await link.run("Q.PLANS", "LIST")).toHaveLength(1);
  expect(await link.run("Q.USAGE", "api:")).toHaveLength(2);
  const refused = [
    ["Q.PLANS", "APPLY", JSON.stringify(plansFile), "PREVIEW"],
    ["Q.PLANS", "DEL", "api:"],
    ["Q.PLANS", "GET", "other:"],
    ["Q.PLANS", "REFUSED", "other:"],
    ["Q.USAGE", "other:"],
  ];
  for (const words of refused) await expect(link.run(...words), words.join(" ")).rejects.toThrow("NOPERM");
});

test.each([
  [["APPLY", "plans: {}"], "the plans are not JSON"],
  [["APPLY", `{"plans":${"[".repeat(1_000)}${"]".repeat(1_000)}}`], "plans: expected a mapping"],
  [["APPLY", '{"plans":{}}', "FORCE"], "syntax error"],
  [["GET", "x".repeat(10_000)], "longer than"],
])("bad words change nothing: %#", async (words, text) => {
  const { run } = await openPlansServer();
  await expect(run("Q.PLANS", ...words)).rejects.toThrow(text);
  expect(await run("Q.PLANS LIST")).toEqual([]);
});
