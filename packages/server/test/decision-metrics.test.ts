/** The counts of decisions and the memory of refusals are bounded, and one customer cannot crowd out another. */
import type { Admit, OutcomeValue } from "@quipu/state";
import { expect, test } from "vitest";
import { DecisionCounts, namesMax } from "../src/metrics/decision-counts.ts";
import { refusalsPerCustomerMax, refusedCustomersMax } from "../src/metrics/recent-refusals.ts";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
const text = (value: string): OutcomeValue => ({ type: "bytes", value: bytes(value) });
const integer = (value: number): OutcomeValue => ({ type: "integer", value });
const nil: OutcomeValue = { type: "nil" };

function admission(customer: string, key = "k"): Admit {
  const attributes = [{ name: bytes("key"), value: bytes(key) }];
  const others = { id: null, meters: [], bornAtMs: null, lifetimeMs: 1 };
  return { type: "admit", database: 0, key: bytes(`api:{${customer}}`), attributes, ...others };
}

function refusal(plan: string, limit = "requests"): OutcomeValue {
  const row = [text(limit), integer(1), integer(0), nil, nil, nil, text("WAIT"), integer(1)];
  return { type: "array", items: [text("WAIT"), text(plan), integer(0), integer(5), { type: "array", items: row }] };
}

test("names with the same hash are counted apart, and names beyond the limit together", () => {
  const decisions = new DecisionCounts();
  for (const plan of ["Aa", "BB", "BB"]) decisions.observe(admission("a"), refusal(plan));
  expect(decisions.byPlan()).toMatchObject([
    { plan: "Aa", count: 1 },
    { plan: "BB", count: 2 },
  ]);
  for (let index = 0; index < 2 * namesMax; index++) decisions.observe(admission("a"), refusal(`p${index}`));
  for (const samples of [decisions.byPlan(), decisions.byLimit()]) {
    expect(samples.length).toBeLessThanOrEqual(namesMax);
    expect(samples.reduce((sum, { count }) => sum + count, 0)).toBe(3 + 2 * namesMax);
    expect(samples.at(-1)?.plan).toBe("{other}");
  }
});

test("a flood from one customer pushes out only its own refusals", () => {
  const decisions = new DecisionCounts();
  const of = (customer: string) => decisions.refusals.of(0, admission(customer).key);
  for (const key of ["é", "b", "é"]) decisions.observe(admission("calm", key), refusal("free"));
  for (let index = 0; index < 3 * refusedCustomersMax; index++)
    decisions.observe(admission("flood", `k${index}`), refusal("free"));
  expect(of("flood")).toHaveLength(refusalsPerCustomerMax);
  expect(of("calm")).toMatchObject([
    { attributes: [["key", "é"]], count: 2, limits: ["requests"], plan: "free", verdict: "WAIT" },
    { attributes: [["key", "b"]], count: 1 },
  ]);
  expect(decisions.refusals.of(1, admission("calm").key)).toEqual([]);
});

test("the customers who were refused longest ago are forgotten", () => {
  const decisions = new DecisionCounts();
  const count = 3 * refusedCustomersMax;
  for (let index = 0; index < count; index++) decisions.observe(admission(`c${index}`), refusal("free"));
  const known = Array.from(
    { length: count },
    (_, index) => decisions.refusals.of(0, admission(`c${index}`).key).length,
  );
  expect(known.indexOf(1)).toBeGreaterThanOrEqual(count - refusedCustomersMax);
  // Two of them have the same hash in one run of a hundred.
  expect(known.filter((length) => length === 1).length).toBeGreaterThan(refusedCustomersMax - 10);
});
