/** Operations on the books of two customers for fast-check: kept windows, periods, grants and streams, which all meet. */
import fc from "fast-check";
import type { Period } from "@quipu/tables/rules/period";
import type { Rule } from "@quipu/tables/rules/rule";
import { allWindows } from "../../src/access/window-history.ts";
import type { Operation, ReadOperation } from "../../src/operations/operations.ts";
import type { Command } from "../../src/record/command.ts";
import { bytesOf, epochMs } from "./fields.ts";
import { schedule, type Step } from "./harness.ts";

const usage = ["u:{a}", "u:{a}:t", "u:{a}:r", "u:{b}"];
const credit = ["c:{a}", "c:{b}"];
const customers = ["u:{a}", "{a}", "u:{b}"];
export const bookKeys: readonly string[] = [...usage, ...credit];

const offsets = [{ fromMs: 0, offsetMs: 0 }];

export function periodOf(count: number, anchorMs: number = 0): Period {
  return { unit: "ms", count, anchorMs, zone: "UTC", zoneRules: { offsets, yearly: [] } };
}

/** Returns the rules for usage under `u:` and credit under `c:`, and the commands with which a node settles them. */
export function bookRules(version: number, count: number, keep: number | null, overdraft: boolean = false): Command {
  const window = { unit: "ms", count, anchorMs: 0, zone: "UTC", offsets, knownUntilMs: 2 ** 42 } as const;
  const rules: Rule[] = [
    { database: 0, prefix: bytesOf("u:"), window, maximum: 12, keep, overdraft },
    // A rate limit, which follows only the shortest periods.
    { database: 0, prefix: bytesOf("u:{a}:r"), window: { ...window, count: 20 } },
    { database: 0, prefix: bytesOf("c:"), minimum: 0, overdraft },
  ];
  const operations: Operation[] = [
    { type: "adoptRules", database: null, list: { version, rules } },
    { type: "enterWindows", database: 0, keys: usage.map(bytesOf) },
    { type: "settleWindows", database: null, version },
  ];
  return { type: "transaction", watches: [], conditions: [], atomicity: "each", operations };
}

const keyOf = (names: readonly string[]): fc.Arbitrary<Uint8Array> =>
  fc.constantFrom(names[0] as string, ...names).map(bytesOf);

function of<Type extends Operation["type"]>(
  type: Type,
  fields: Record<string, fc.Arbitrary<unknown>>,
): fc.Arbitrary<Operation> {
  return fc.record(fields).map((drawn) => ({ type, database: 0, ...drawn }) as unknown as Operation);
}

/** Mostly the credit and the usage of one customer, as a job has them. */
function amounts(most: number): fc.Arbitrary<readonly { key: Uint8Array; delta: number }[]> {
  const keys = fc.constantFrom(
    ["c:{a}", "u:{a}"],
    ["c:{a}", "u:{a}"],
    ["u:{a}"],
    ["c:{a}"],
    ["u:{a}:t", "u:{a}", "u:{b}"],
  );
  return fc
    .tuple(keys, fc.integer({ min: 1, max: most }))
    .map(([names, amount]) => names.map((name) => ({ key: bytesOf(name), delta: name[0] === "c" ? -amount : amount })));
}

const job = fc.nat(3).map((number) => bytesOf(`j${number}{a}`));
const grantId = fc.nat(5).map((number) => bytesOf(`g${number}`));
const timeMs = fc.constantFrom(20, 60, 150, 400, 3_000).map((ms) => epochMs + ms);
const { constant } = fc;
const settle = { key: job, counters: constant([]), indexes: constant([]), parts: constant(0) };

const onKeys = fc.oneof<fc.WeightedArbitrary<Operation>[]>(
  {
    weight: 8,
    arbitrary: of("grant", {
      key: keyOf(credit),
      id: grantId,
      amount: fc.constantFrom(4, 4, 4, 9),
      expiresAtMs: fc.option(timeMs),
      startsAtMs: fc.option(timeMs, { nil: undefined, freq: 2 }),
    }),
  },
  {
    weight: 4,
    arbitrary: of("revoke", { key: keyOf(credit), id: grantId, isChargeback: fc.constantFrom(false, false, true) }),
  },
  {
    weight: 9,
    arbitrary: of("hold", {
      key: job,
      lifetimeMs: fc.constantFrom(40, 300, 5_000, 5_000),
      amounts: amounts(4),
      ...{ owner: constant(null), upTo: constant(false), spread: constant(null) },
    }),
  },
  { weight: 6, arbitrary: of("settle", { ...settle, step: constant("part"), amounts: amounts(9) }) },
  { weight: 5, arbitrary: of("settle", { ...settle, step: constant("grow"), amounts: amounts(9) }) },
  { weight: 2, arbitrary: of("settle", { ...settle, amounts: fc.option(amounts(9), { freq: 2 }) }) },
  { weight: 1, arbitrary: of("release", { key: job, parts: constant(0) }) },
  { weight: 5, arbitrary: of("add", { key: keyOf(bookKeys), delta: fc.constantFrom(1, 2, 5, -1, -3) }) },
  { weight: 2, arbitrary: of("add", { key: keyOf(credit), delta: fc.constantFrom(-2, -4, 6) }) },
  { weight: 1, arbitrary: of("delete", { keys: fc.tuple(keyOf(bookKeys)) }) },
  {
    weight: 1,
    arbitrary: of("setKeyRule", { key: keyOf(bookKeys), change: fc.record({ maximum: fc.constantFrom(6, 20) }) }),
  },
  {
    weight: 1,
    arbitrary: of("windows", { key: keyOf(usage), range: fc.record({ afterMs: timeMs, untilMs: timeMs }) }),
  },
);

const onCustomers = fc.oneof(
  of("setPeriod", {
    key: keyOf(customers),
    period: fc.tuple(fc.constantFrom(30, 50, 200), fc.nat(40)).map(([count, anchorMs]) => periodOf(count, anchorMs)),
  }),
  // These have the same period often enough for a renewal to find it.
  of("setPeriod", { key: keyOf(customers), period: fc.constant(periodOf(50, 7)) }),
  of("renewZone", { key: keyOf(customers), period: fc.constant(periodOf(50, 7)) }),
  of("newPeriod", { key: keyOf(customers), id: grantId }),
  of("newPeriod", { key: keyOf(customers), id: grantId }),
  of("erase", { key: keyOf(customers) }),
  of("erase", {
    key: keyOf(customers),
    step: fc.record({ cursor: fc.constantFrom(0, 2 ** 32), erased: fc.nat(1), count: constant(100) }),
  }),
);

export const bookOperation: fc.Arbitrary<Operation> = fc.oneof({ weight: 9, arbitrary: onKeys }, onCustomers);

/** The same, some of it in transactions, which are often rolled back. */
export const bookCommand: fc.Arbitrary<Command> = fc.oneof<fc.WeightedArbitrary<Command>[]>(
  { weight: 6, arbitrary: bookOperation },
  {
    weight: 1,
    arbitrary: fc.record({
      type: constant("transaction" as const),
      watches: constant([]),
      conditions: constant([]),
      atomicity: fc.constantFrom("all" as const, "each" as const),
      operations: fc.array(bookOperation, { minLength: 2, maxLength: 4 }),
    }),
  },
);

export const changedBookRules: fc.Arbitrary<Command> = fc
  .tuple(
    fc.integer({ min: 2, max: 30 }),
    fc.constantFrom(50, 50, 120),
    fc.constantFrom(1, 2, 2, 40, null),
    fc.boolean(),
  )
  .map((drawn) => bookRules(...drawn));

/** Records with such commands. The first one has the rules, with windows so short that some end. */
export const bookSchedule: fc.Arbitrary<Step[]> = fc
  .tuple(fc.constantFrom(1, 40), schedule(bookCommand), schedule(bookCommand))
  .map(([keep, some, more]) => [{ afterMs: 0, commands: [bookRules(1, 20, keep)] }, ...some, ...more]);

/** Every read of the books. */
export const bookReads: readonly ReadOperation[] = [
  ...bookKeys.map(bytesOf).flatMap((key): ReadOperation[] => [
    { type: "info", database: 0, key },
    { type: "windows", database: 0, key, range: allWindows },
    { type: "ruleOf", database: 0, key },
  ]),
  ...customers.map((name): ReadOperation => ({ type: "customer", database: 0, key: bytesOf(name), range: allWindows })),
  ...[0, 1].map((number): ReadOperation => ({ type: "holdInfo", database: 0, key: bytesOf(`j${number}{a}`) })),
  { type: "scan", database: 0, cursor: 0, count: 1_000, pattern: null, range: allWindows },
  { type: "scan", database: 0, cursor: 0, count: 1_000, pattern: bytesOf("c:*"), range: allWindows },
  { type: "scan", database: 0, cursor: 0, count: 1_000, pattern: null, of: "period" },
  { type: "databaseSize", database: 0 },
];
