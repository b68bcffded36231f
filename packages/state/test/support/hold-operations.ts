/** Operations around holds for fast-check, with so few ids and counters that they always meet. */
import fc from "fast-check";
import { type Int64, int64Max, int64Min } from "@quipu/core";
import type { Operation } from "../../src/operations/operations.ts";
import type { Command } from "../../src/record/command.ts";
import { bytesOf, epochMs, ofUser, tameHolds, tameOperation } from "./arbitraries.ts";
import { windowRule } from "./hold-commands.ts";

const database = fc.constant(0);
const stock = fc.constantFrom("a", "a", "a", "b").map(bytesOf);
const on = { database, key: stock };
const ofHold = { database, key: fc.constantFrom("h1", "h1", "h2", "h3").map(bytesOf) };
const lifetimeMs = fc.constantFrom(5, 40, 3_000, 3_000);

const amount = fc.record({ key: stock, delta: fc.constantFrom(-1, -2, -3, 1) });
const amounts = fc.oneof(
  { weight: 3, arbitrary: fc.tuple(amount) },
  { weight: 1, arbitrary: fc.uniqueArray(amount, { maxLength: 2, selector: ({ key }) => key[0] }) },
);

const hold: fc.Arbitrary<Operation> = fc.record({
  type: fc.constant("hold" as const),
  ...ofHold,
  lifetimeMs,
  owner: fc.constantFrom(null, null, bytesOf("web")),
  upTo: fc.constantFrom(false, false, true),
  amounts,
  spread: fc.constant(null),
});

const settle: fc.Arbitrary<Operation> = fc.record({
  type: fc.constant("settle" as const),
  ...ofHold,
  amounts: fc.oneof({ weight: 2, arbitrary: fc.constant(null) }, { weight: 1, arbitrary: amounts }),
  counters: fc.constant([]),
  indexes: fc.constant([]),
  parts: fc.constant(0),
});

/** A bound that leaves little. */
const bound: fc.Arbitrary<Operation> = fc.record({
  type: fc.constant("setKeyRule" as const),
  ...on,
  change: fc.record({ minimum: fc.constantFrom(0, 0, 2), maximum: fc.constantFrom(9, 5) }, { requiredKeys: [] }),
});

const expire: fc.Arbitrary<Operation> = fc.record({
  type: fc.constant("expire" as const),
  ...on,
  expiry: fc.record({ type: fc.constant("in" as const), ms: fc.constantFrom(0, 5, 5) }),
  conditions: fc.constant({ ifNone: false, ifSome: false, ifLater: false, ifEarlier: false }),
});

/** Many holds on few counters, and what can happen to those meanwhile. */
export const holdOperation: fc.Arbitrary<Operation> = fc.oneof<fc.WeightedArbitrary<Operation>[]>(
  { weight: 10, arbitrary: hold },
  { weight: 7, arbitrary: settle },
  {
    weight: 6,
    arbitrary: fc.record({ type: fc.constant("add" as const), ...on, delta: fc.constantFrom(-3, -2, -1, 1, 4) }),
  },
  {
    weight: 2,
    arbitrary: ofUser(fc.record({ type: fc.constant("release" as const), ...ofHold, parts: fc.constant(0) })),
  },
  { weight: 1, arbitrary: fc.record({ type: fc.constant("holdInfo" as const), database, key: ofHold.key }) },
  { weight: 2, arbitrary: fc.record({ type: fc.constant("extend" as const), ...ofHold, lifetimeMs }) },
  { weight: 3, arbitrary: bound },
  { weight: 3, arbitrary: expire },
  {
    weight: 1,
    arbitrary: fc.record({ type: fc.constant("delete" as const), database, keys: fc.tuple(stock) }),
  },
  { weight: 3, arbitrary: tameHolds.map((drawn): Operation => ({ ...drawn, database: 0 }) as Operation) },
  { weight: 1, arbitrary: tameOperation },
);

const grant: fc.Arbitrary<Operation> = fc.record({
  type: fc.constant("grant" as const),
  ...on,
  id: fc.nat(9).map((number) => bytesOf(`g${number}`)),
  amount: fc.constantFrom(2, 2, 5),
  expiresAtMs: fc.constantFrom(null, ...[1, 5, 20, 50, 200, 1_000, 2_500].map((ms) => epochMs + ms)),
});

const ofJob = { database, key: fc.nat(4).map((number) => bytesOf(`h${number}`)) };
const asJob = (operation: fc.Arbitrary<Operation>): fc.Arbitrary<Operation> =>
  fc.tuple(operation, ofJob.key).map(([drawn, key]) => ({ ...drawn, key }) as Operation);

/** Gives counter `b` short windows. */
const windows = fc.constantFrom(windowRule("b", 500, { minimum: -5 }), windowRule("b", 10, { minimum: -5 }));

/** Holds that outlive the grants of one counter, and the windows of another. */
const jobOperation: fc.Arbitrary<Operation> = fc.oneof<fc.WeightedArbitrary<Operation>[]>(
  { weight: 8, arbitrary: grant },
  { weight: 8, arbitrary: asJob(hold.map((drawn) => ({ ...drawn, lifetimeMs: 3_000 }))) },
  { weight: 3, arbitrary: asJob(settle) },
  { weight: 3, arbitrary: fc.record({ type: fc.constant("release" as const), ...ofJob, parts: fc.constant(0) }) },
  { weight: 2, arbitrary: fc.record({ type: fc.constant("info" as const), ...on }) },
  { weight: 8, arbitrary: holdOperation },
);

export const budgetOperation: fc.Arbitrary<Operation> = fc.oneof({ weight: 16, arbitrary: jobOperation }, windows);

/** The model gives all counters their windows at once, and the versions of missing keys would show the difference. */
const settledWindows = windows.map((rule): Command => ({
  type: "transaction",
  watches: [],
  conditions: [],
  atomicity: "each",
  operations: [rule, { type: "enterWindows", database: 0, keys: [bytesOf("b")] }],
}));

/** The same, some of it in transactions, which are often rolled back. */
export const budgetCommand: fc.Arbitrary<Command> = fc.oneof<fc.WeightedArbitrary<Command>[]>(
  { weight: 16, arbitrary: jobOperation },
  { weight: 1, arbitrary: settledWindows },
  {
    weight: 4,
    arbitrary: fc.record({
      type: fc.constant("transaction" as const),
      watches: fc.constant([]),
      conditions: fc.constant([]),
      atomicity: fc.constantFrom("all" as const, "each" as const),
      operations: fc.array(jobOperation, { minLength: 2, maxLength: 4 }),
    }),
  },
);

const setToEnd: fc.Arbitrary<Operation> = fc.record({
  type: fc.constant("set" as const),
  ...on,
  value: fc.constantFrom(int64Min, int64Max).map((value) => bytesOf(value.toString())),
  condition: fc.constant("always" as const),
  returnPrevious: fc.constant(false),
  expiry: fc.constant({ type: "clear" as const }),
});

/** With a counter at one end of the range, two of these together have more than 64 bits. */
const hugeAmount = fc.record({
  key: stock,
  delta: fc.constantFrom<Int64[]>(int64Max, -int64Max, Number.MAX_SAFE_INTEGER, 3, -3),
});

/** Holds whose sums leave 64 bits, and everything that answers with such a sum. */
export const hugeHoldOperation: fc.Arbitrary<Operation> = fc.oneof<fc.WeightedArbitrary<Operation>[]>(
  {
    weight: 6,
    arbitrary: fc.tuple(hold, hugeAmount).map(([drawn, one]): Operation => ({ ...drawn, amounts: [one] }) as Operation),
  },
  { weight: 3, arbitrary: setToEnd },
  { weight: 2, arbitrary: fc.record({ type: fc.constant("info" as const), ...on }) },
  { weight: 1, arbitrary: fc.record({ type: fc.constant("available" as const), database, keys: fc.tuple(stock) }) },
  { weight: 1, arbitrary: settle },
  { weight: 1, arbitrary: fc.record({ type: fc.constant("release" as const), ...ofHold, parts: fc.constant(0) }) },
  { weight: 1, arbitrary: bound },
);
