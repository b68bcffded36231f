/** Checking a plans file, and compiling it into rules. */
// oxlint-disable unicorn/no-thenable -- The plans file has this field.
import type { PlansFile } from "@quipu/core";
import { planLimits } from "@quipu/tables/rules/plans";
import { decodeRules, encodeRules, type Rule } from "@quipu/tables/rules/rule";
import { RuleSet } from "@quipu/tables/rules/rule-set";
import { expect, test } from "vitest";
import { bookAt, withPlans } from "../src/book/compile-plans.ts";

const prefix = Buffer.from("api:");
const apply = (file: unknown, rules: readonly Rule[] = []): readonly Rule[] => withPlans(rules, 0, file as PlansFile);
const one = (limit: unknown): unknown => ({ plans: { pro: { x: limit } } });
const two = (first: object, second: object): unknown => ({ plans: { a: { x: first }, b: { x: second } } });
const many = (count: number, value: (at: number) => unknown, name = "n"): object =>
  Object.fromEntries(Array.from({ length: count }, (_, at) => [`${name}${at}`, value(at)]));
const numbersOf = (rules: readonly Rule[]): readonly string[] =>
  bookAt(rules, prefix)?.limits.map(({ name, number }) => `${name}=${number}`) ?? [];

const quota = { meter: "tokens", max: 5 };
const rate = { meter: "requests", rate: "5/second" };
const allowance = { meter: "tokens", included: 5, every: "period" };
const paying = { ...allowance, then: "credit" };

test.each<[unknown, string]>([
  [[], "the plans file: expected a mapping"],
  [{}, "plans: missing"],
  [{ plan: {} }, "plan: unknown field; did you mean plans?"],
  [{ plans: { pro: null } }, "plans.pro: expected a mapping"],
  [{ plans: { "a b": {} } }, 'plans: "a b" is not a name'],
  [JSON.parse('{"plans":{"__proto__":{}}}'), '"__proto__" is not a name'],
  [{ plans: { Default: {} } }, "plans.Default: no plan can have this name"],
  [{ plans: { free: {} }, default: "fre" }, "default: there is no plan fre; did you mean free?"],
  [{ plans: {}, default: "constructor" }, "default: there is no plan"],
  [{ plans: {}, prefix: "" }, "prefix: expected 1 to 48 bytes"],
  [{ plans: {}, prefix: "a{b}" }, "prefix: expected"],
  [{ plans: {}, prefix: "é".repeat(25) }, "prefix: expected"],
  [{ plans: {}, prefix: "api:*" }, "prefix: api:* is not a prefix"],
  [{ plans: {}, period: { every: "30d", from: "first-use" } }, "period.from:"],
  [{ plans: {}, period: { every: "constructor" } }, "period.every: constructor is not a window"],
  [{ plans: many(201, () => ({})) }, "plans: 201 plans are too many"],
  [{ plans: { pro: many(33, () => quota) } }, "plans.pro: 33 limits are too many"],
  [{ plans: many(5, (at) => many(30, () => quota, `p${at}-`)) }, "plans: 150 names of limits are too many"],
  [{ plans: many(200, () => many(32, () => ({ ...quota, max: 1e15 }))) }, "the plans file: it has"],
  [one({ ...quota, evry: "day" }), "plans.pro.x.evry: unknown field; did you mean every?"],
  [one({ meter: "tokens" }), "plans.pro.x: a limit needs exactly one"],
  [one({ ...quota, ...rate }), "plans.pro.x: a limit needs exactly one"],
  [one({ max: 5 }), "plans.pro.x.meter: missing"],
  [one({ concurrent: 5, meter: "jobs" }), "plans.pro.x.meter: a limit with concurrent takes only"],
  [one({ ...rate, rate: "0/minute" }), "plans.pro.x.rate: expected a whole number from 1"],
  [one({ ...rate, rate: "5/month" }), "plans.pro.x.rate: 5/month is not a rate"],
  [one({ ...rate, rate: 600 }), "plans.pro.x.rate: expected a value such as 600/minute"],
  [one({ ...rate, burst: 0 }), "plans.pro.x.burst: expected a whole number from 1"],
  ...[-1, 0.5, 1e15 + 1, "1,000", "1.000", "50M", "1.25e1", "", null, true].map((max): [unknown, string] => [
    one({ ...quota, max }),
    "plans.pro.x.max: expected a whole number",
  ]),
  [one({ ...quota, enforce: "no" }), "plans.pro.x.enforce: expected true or false"],
  [one({ ...quota, keep: 3 }), "plans.pro.x.keep: there are no windows"],
  [one({ ...quota, zone: "UTC" }), "plans.pro.x.every: expected"],
  [one({ ...quota, every: "day", zone: "Mars" }), "plans.pro.x.zone: Mars is not a time zone"],
  [one({ ...quota, every: "day", from: "2027-02-30" }), "plans.pro.x.from: 2027-02-30 is not a date"],
  [one({ ...allowance, zone: "UTC" }), "plans.pro.x.zone: with every: period"],
  [one({ ...allowance, every: undefined }), "plans.pro.x.every: missing"],
  [one({ ...allowance, every: "5h", from: "first-use" }), "plans.pro.x.from: an allowance cannot"],
  [one({ ...allowance, paidMax: 5 }), "plans.pro.x.paidMax:"],
  [one({ ...paying, enforce: false }), "plans.pro.x.then:"],
  [one({ ...paying, then: "x" }), "plans.pro.x.then: x is a limit"],
  [two(quota, { ...quota, meter: "calls" }), "plans.b.x: its meter differs from that of plans.a.x"],
  [two(quota, { ...quota, per: "key" }), "plans.b.x: its per differs"],
  [two(quota, { ...quota, every: "day" }), "plans.b.x: its window differs"],
  [two(allowance, { ...allowance, every: "month" }), "plans.b.x: its window differs"],
  [two(quota, rate), "plans.b.x: its kind differs"],
  [two(paying, { ...paying, then: "other" }), "plans.b.x.then: plans.a.x has then: credit"],
  [{ plans: { a: { x: paying }, b: { y: paying } } }, "plans.b.y.then: credit already pays for plans.a.x"],
  [{ plans: { a: { x: allowance, y: allowance } } }, "plans.a.y: x is already this plan's allowance"],
  [{ plans: { a: { x: quota } }, shared: { x: quota } }, "shared.x: plans.a.x has this name too"],
  [{ plans: {}, shared: { x: allowance } }, "shared.x.included:"],
  [{ plans: {}, shared: { x: { ...quota, every: "period" } } }, "shared.x.every:"],
])("a bad file is refused at its place: %#", (file, text) => {
  expect(() => apply(file)).toThrow(
    expect.objectContaining({ code: "INVALID_ARGUMENT", message: expect.stringContaining(text) as unknown }),
  );
});

test("every spelling of an amount is the same file", () => {
  const rules = apply(one({ ...quota, max: 2_500_000 }));
  for (const max of [2_500_000n, "2500000", "2_500_000", "2.5e6", "25E+5"])
    expect(apply(one({ ...quota, max }), rules)).toBe(rules);
});

test("the rules survive their encoding, and no shorter prefix reaches their counters", () => {
  const file = {
    prefix: "é:",
    plans: { pro: { calls: { ...rate, enforce: false }, monthly: paying, jobs: { concurrent: "unlimited" } } },
  };
  const shorter = { database: 0, prefix: new Uint8Array(0), minimum: 3, maximum: 4, onlyUp: true };
  const set = new RuleSet(decodeRules(encodeRules({ version: 1, rules: apply(file, [shorter]) })));
  const ruleOf = (name: string) => set.ruleFor(0, Buffer.from(`é:${name}:{acme}`));
  for (const name of ["calls", "calls.refused", "monthly", "monthly.paid", "monthly.debt", "jobs"])
    expect(ruleOf(name), name).toMatchObject({ minimum: null, maximum: null, onlyUp: false });
  for (const name of ["monthly", "monthly.paid", "monthly.debt"])
    expect(ruleOf(name)).toMatchObject({ keep: 13, window: { unit: "month" } });
  expect(ruleOf("credit")).toMatchObject({ minimum: 0, maximum: null, overdraft: true, window: null });
  expect(ruleOf("calls.refused").window).toMatchObject({ count: 30 * 86_400_000, fromFirstUse: true });
});

test("a limit keeps its number until it means something else, and no number is used twice", () => {
  let rules = apply(one(quota));
  rules = apply(one({ ...quota, max: 9, every: "day" }), rules);
  expect(numbersOf(rules)).toEqual(["x=1"]);
  rules = apply(one(quota), apply(one(rate), rules));
  expect(numbersOf(rules)).toEqual(["x=1", "x=2", "x=3"]);
});

test("a full list forgets the oldest unused limits with their rules, but no allowance", () => {
  let rules = apply({ plans: { pro: { monthly: paying } } });
  for (let round = 0; round < 5; round++) rules = apply({ plans: { pro: many(32, () => quota, `r${round}-`) } }, rules);
  const numbers = numbersOf(rules);
  expect([numbers.length, numbers[0], numbers[1], numbers.at(-1)]).toEqual([
    planLimits.limitsMax,
    "monthly=1",
    "r1-1=35",
    "r4-31=161",
  ]);
  expect(rules).toHaveLength(1 + 5 + planLimits.limitsMax - 1);
});

test.each([
  { ...paying, meter: "calls" },
  { ...paying, per: "key" },
  { ...paying, then: "other" },
  { ...paying, every: "month" },
  quota,
])("an allowance needs a new name to become %o, also after a pause", (limit) => {
  const rules = apply({ plans: { pro: {} } }, apply(one(allowance), apply(one(paying))));
  expect(() => apply(one(limit), rules)).toThrow(/^plans.pro.x: the allowance x cannot change .* use a new name$/);
});

test("an allowance can get credit later, and hand it on to one with a new name", () => {
  const rules = apply(one(paying), apply(one(allowance)));
  expect(numbersOf(apply({ plans: { pro: { y: paying } } }, rules))).toEqual(["x=1", "y=2"]);
  expect(() => apply({ plans: { pro: { credit: quota } } }, rules)).toThrow("credit has been the name of credit");
});

test("plans do not overwrite or nest in what is there", () => {
  const rule = (name: string, properties: object): Rule => ({ database: 0, prefix: Buffer.from(name), ...properties });
  expect(() => apply(one(quota), [rule("api:x:", { maximum: 5 })])).toThrow("plans.pro.x: the rule of api:x: sets MAX");
  expect(() => apply(one(quota), [rule("api:x:{a}", { minimum: 0 })])).toThrow("the rule of api:x:{a} sets MIN");
  expect(apply(one(paying), [rule("api:credit:", { minimum: 0 })])).toHaveLength(6);
  for (const other of ["api", "api:v2:"])
    expect(() => apply({ prefix: other, plans: {} }, apply(one(quota)))).toThrow("prefix: api: has plans too");
});
