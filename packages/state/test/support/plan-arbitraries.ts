/** The operations of plans for the codec, with any fields there can be. */
import fc from "fast-check";
import { planLimits } from "@quipu/tables/rules/plans";
import type { Operation } from "../../src/operations/operations.ts";
import { anyBytes, anyCount, wildFields } from "./fields.ts";

const { constant, record } = fc;
const few = <Item>(item: fc.Arbitrary<Item>): fc.Arbitrary<Item[]> => fc.array(item, { maxLength: 3 });
const optional = <Item>(item: fc.Arbitrary<Item>): fc.Arbitrary<Item | undefined> =>
  fc.option(item, { nil: undefined });

const on = { database: wildFields.database, key: anyBytes };
const size = fc.option(fc.integer({ min: 0, max: planLimits.amountMax }));
const meters = few(record({ name: anyBytes, known: size, estimate: size, used: size }));
const attributes = few(record({ name: anyBytes, value: anyBytes }));
const decision = {
  ...on,
  meters,
  attributes,
  bornAtMs: fc.option(anyCount),
  lifetimeMs: anyCount,
  user: optional(constant("shop")),
  shared: optional(
    record({ untilMs: anyCount, revision: anyCount, isRefused: fc.boolean(), wouldRefuse: few(anyCount) }),
  ),
};
const ticket = {
  ticket: anyBytes,
  untilMs: anyCount,
  isReport: fc.boolean(),
  isLease: fc.boolean(),
  meters,
  attributes,
};
const head = { ticket: fc.option(anyBytes), head: fc.option(anyBytes), headAtMs: anyCount, endMs: anyCount };

export const anyPlanOperation = fc.oneof(
  record({
    type: constant("admit"),
    ...decision,
    id: fc.option(anyBytes),
    isMomentary: optional(constant(true)),
    isLease: optional(constant(true)),
  }),
  record({
    type: constant("report"),
    ...decision,
    id: anyBytes,
    step: fc.constantFrom("renew", "finish", "cancel", "lapse"),
    isLocal: optional(constant(true)),
  }),
  record({ type: constant("takeTicket"), ...on, pass: anyBytes, ...ticket }),
  record({ type: constant("followPass"), ...on, pass: anyBytes, ...head }),
  record({ type: constant("passHead"), ...on }),
  record({ type: constant("setPlan"), ...on, plan: fc.option(anyBytes) }),
  record({ type: constant("limits"), ...on, attributes }),
) as fc.Arbitrary<Operation>;
