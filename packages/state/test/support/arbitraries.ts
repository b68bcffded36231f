/** Commands for fast-check: `any…` with any field there can be, for the codec; `tame…` for the state machine. */
import fc from "fast-check";
import type { Int64 } from "@quipu/core";
import type { ExpiryChange } from "@quipu/tables/common/codec-fields";
import { errorNumbers } from "@quipu/tables/common/codec-outcome";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import { ownedId } from "@quipu/tables/common/owners";
import type { Rule } from "@quipu/tables/rules/rule";
import type { Operation } from "../../src/operations/operations.ts";
import type { Command, OnceCommand, SessionCommand, TransactionCommand } from "../../src/record/command.ts";
import type { BranchWork, TransactionStep } from "../../src/record/step-commands.ts";
import { anySplit } from "./any-split.ts";
import { anyBytes, anyCount, anyInt64, bytesOf, epochMs, type Fields, tameFields, wildFields } from "./fields.ts";
import { hashReads, hashWrites } from "./hash-operations.ts";
import { addWithin, throttles } from "./limiter-arbitraries.ts";
import { condition, lockReads, locks } from "./lock-arbitraries.ts";
import { anyPlanOperation } from "./plan-arbitraries.ts";
import { scriptReads, scripts } from "./script-arbitraries.ts";
import { setReads, setWrites } from "./set-operations.ts";

export { anyInt64, bytesOf, epochMs, keyNames, tameInt64, textOf } from "./fields.ts";

const flag = fc.boolean();
const orNull = <T>(arbitrary: fc.Arbitrary<T>): fc.Arbitrary<T | null> => fc.option(arbitrary, { nil: null, freq: 2 });

/**
 * Negative and zero times reach the machine through EXPIRE only: SET and its kin refuse them at the protocol server.
 */
function expiryOf(timeMs: fc.Arbitrary<number>): fc.Arbitrary<Extract<ExpiryChange, { readonly ms: number }>> {
  return fc.oneof(
    fc.record({ type: fc.constant("in" as const), ms: timeMs }),
    fc.record({ type: fc.constant("at" as const), ms: timeMs.map((ms) => absolute(ms)) }),
  );
}

const absolute = (ms: number): number => (Math.abs(ms) < 1e9 ? epochMs + ms : ms);

function writes(fields: Fields): fc.WeightedArbitrary<Operation>[] {
  const { database, key, value, int64 } = fields;
  const expiry: fc.Arbitrary<ExpiryChange> = fc.oneof(
    fc.constantFrom<ExpiryChange>({ type: "clear" }, { type: "keep" }),
    expiryOf(fields.setTimeMs),
  );
  const on = { database, key };
  const pair = fc.record({ key, value });
  const keys = fc.array(key, { minLength: 1, maxLength: 3 });
  return [
    { weight: 12, arbitrary: fc.record({ type: fc.constant("add" as const), ...on, delta: int64 }) },
    { weight: 3, arbitrary: fc.record({ type: fc.constant("addDecimal" as const), ...on, increment: fields.decimal }) },
    { weight: 4, arbitrary: addWithin(fields, expiry) },
    { weight: 4, arbitrary: throttles(fields) },
    { weight: 2, arbitrary: fc.record({ type: fc.constant("append" as const), ...on, value }) },
    { weight: 2, arbitrary: fc.record({ type: fc.constant("deleteIf" as const), ...on, value, isEqual: flag }) },
    {
      weight: 5,
      arbitrary: fc.record({
        type: fc.constant("set" as const),
        ...on,
        value,
        condition: fc.constantFrom("always" as const, "ifAbsent" as const, "ifPresent" as const),
        returnPrevious: flag,
        expiry,
      }),
    },
    {
      weight: 3,
      arbitrary: fc.record({
        type: fc.constant("setMany" as const),
        database,
        pairs: fc.array(pair, { minLength: 1, maxLength: 3 }),
        ifNoneExists: flag,
      }),
    },
    {
      weight: 3,
      arbitrary: fc.record({ type: fc.constant("rename" as const), ...on, target: key, ifAbsent: flag }),
    },
    { weight: 2, arbitrary: putEntry(fields) },
    { weight: 1, arbitrary: fc.record({ type: fc.constant("getAndDelete" as const), ...on }) },
    { weight: 2, arbitrary: fc.record({ type: fc.constant("getAndExpire" as const), ...on, expiry }) },
    { weight: 2, arbitrary: fc.record({ type: fc.constant("delete" as const), database, keys }) },
    {
      weight: 5,
      arbitrary: fc.record({
        type: fc.constant("expire" as const),
        ...on,
        expiry: expiryOf(fields.timeMs),
        conditions: conditions(fields),
      }),
    },
    { weight: 1, arbitrary: fc.record({ type: fc.constant("persist" as const), ...on }) },
    {
      weight: 1,
      arbitrary: fc.record({ type: fc.constant("publish" as const), ...on, isSharded: fc.boolean(), message: on.key }),
    },
    { weight: 5, arbitrary: keyRule(fields) },
    { weight: 4, arbitrary: compareAndSet(fields) },
    ...holds(fields),
    ...locks(fields),
    ...scripts(fields),
    { weight: 10, arbitrary: hashWrites(fields) },
    { weight: 8, arbitrary: setWrites(fields) },
  ];
}

const anyIndexes = fc.array(fc.nat(200), { maxLength: 3 });
const anyWord = fc.integer({ min: -(2 ** 31), max: 2 ** 31 - 1 });
const request = fc.record({ low: anyWord, high: anyWord });
const anySpread: fc.Arbitrary<Extract<Operation, { readonly type: "hold" }>["spread"]> = orNull(
  fc.oneof(
    fc.record({ type: fc.constant("part" as const), primary: anyBytes, request }),
    fc.record({
      type: fc.constant("primary" as const),
      request,
      indexes: anyIndexes,
      parts: fc.array(
        fc.record({ key: anyBytes, indexes: anyIndexes, counters: fc.array(anyBytes, { maxLength: 2 }) }),
        {
          maxLength: 2,
        },
      ),
    }),
  ),
);

/** Mostly of a user who may change all keys. */
export function ofUser(operation: fc.Arbitrary<Operation>): fc.Arbitrary<Operation> {
  const writable = fc.constantFrom<(readonly string[] | undefined)[]>(undefined, undefined, undefined, ["a"], [""], []);
  return fc
    .tuple(operation, writable)
    .map(([drawn, prefixes]) =>
      prefixes === undefined ? drawn : ({ ...drawn, writable: prefixes.map(bytesOf) } as Operation),
    );
}

function holds(fields: Fields): fc.WeightedArbitrary<Operation>[] {
  const { database, holdId: key } = fields;
  const lifetimeMs = fc.oneof({ weight: 9, arbitrary: fields.setTimeMs }, { weight: 1, arbitrary: fields.timeMs });
  const amount = fc.record({ key: fields.key, delta: fields.amount });
  const [on, timeMs] = [{ database, key }, fields.timeMs.map((ms) => Math.abs(absolute(ms)))];
  return [
    {
      weight: 4,
      arbitrary: fc.record({
        type: fc.constant("grant" as const),
        database,
        key: fields.key,
        id: key,
        amount: fc.constantFrom(0, 3, 3, 7, Number.MAX_SAFE_INTEGER),
        expiresAtMs: orNull(timeMs),
        startsAtMs: fc.option(timeMs, { nil: undefined, freq: 2 }),
      }),
    },
    {
      weight: 2,
      arbitrary: fc.record({
        type: fc.constant("revoke" as const),
        database,
        key: fields.key,
        id: key,
        isChargeback: flag,
      }),
    },
    {
      weight: 8,
      arbitrary: fc.record({
        type: fc.constant("hold" as const),
        ...on,
        lifetimeMs,
        owner: orNull(fields.value),
        upTo: flag,
        amounts: fc.array(amount, { minLength: 1, maxLength: 3 }),
        spread: fields === wildFields ? anySpread : fc.constant(null),
      }),
    },
    {
      weight: 6,
      arbitrary: ofUser(
        fc.record({
          type: fc.constant("settle" as const),
          step: fc.constantFrom(undefined, undefined, "part" as const, "grow" as const),
          ...on,
          amounts: orNull(fc.array(amount, { maxLength: 3 })),
          indexes: anyIndexes,
          counters: fields === wildFields ? fc.array(anyBytes, { maxLength: 2 }) : fc.constant([]),
          parts: fields === wildFields ? anyCount : fc.constantFrom(0, 0, 0, 0, 0, 0, 0, 1),
          hasExpired: fc.constantFrom(undefined, undefined, true as const),
        }),
      ),
    },
    {
      weight: 2,
      arbitrary: ofUser(
        fc.record({
          type: fc.constant("release" as const),
          ...on,
          parts: fields === wildFields ? anyCount : fc.constantFrom(0, 0, 0, 0, 0, 0, 0, 1),
          hasExpired: fc.constantFrom(undefined, undefined, true as const),
        }),
      ),
    },
    { weight: 2, arbitrary: ofUser(fc.record({ type: fc.constant("extend" as const), ...on, lifetimeMs })) },
    {
      weight: 1,
      arbitrary: fc.record({ type: fc.constant("book" as const), ...on, key: fields.key, delta: fields.int64 }),
    },
    {
      weight: 1,
      arbitrary: fc.record({
        type: fc.constant("followPrimary" as const),
        ...on,
        isOpen: fc.boolean(),
        expiresAtMs: fields.timeMs.map((ms) => Math.max(0, ms)),
      }),
    },
  ];
}

function putEntry({ database, key, value, int64, timeMs }: Fields): fc.Arbitrary<Operation> {
  return fc.record({
    type: fc.constant("putEntry" as const),
    database,
    key,
    value: fc.oneof(value, int64),
    expiresAtMs: fc.oneof(fc.constant(-1), timeMs.map(absolute)),
  });
}

function conditions(fields: Fields): fc.Arbitrary<Extract<Operation, { type: "expire" }>["conditions"]> {
  const any = fc.record({ ifNone: flag, ifSome: flag, ifLater: flag, ifEarlier: flag });
  if (fields === wildFields) return any;
  // Redis refuses NX with any other, and GT with LT.
  return any.filter((c) => !(c.ifNone && (c.ifSome || c.ifLater || c.ifEarlier)) && !(c.ifLater && c.ifEarlier));
}

function keyRule(fields: Fields): fc.Arbitrary<Operation> {
  const { database, key, int64 } = fields;
  const end = (usual: fc.Arbitrary<Int64>): fc.Arbitrary<Int64 | null | "rule"> =>
    fc.oneof(
      { weight: 1, arbitrary: fc.constantFrom(null, "rule" as const) },
      { weight: 1, arbitrary: int64 },
      { weight: fields === wildFields ? 0 : 3, arbitrary: usual },
    );
  const minimum = end(fc.integer({ min: -9, max: 2 }));
  const maximum = end(fc.integer({ min: 0, max: 9 }));
  const warning = fc.oneof(fc.constant("rule" as const), warningLevel);
  const change = fc.oneof(
    fc.record({ minimum, maximum, warnBelow: warning, warnAbove: warning }, { requiredKeys: [] }),
    fc.record({ maximum }, { requiredKeys: [] }),
    fc.record({ minimum, maximum }),
  );
  return fc.oneof(
    { weight: 3, arbitrary: fc.record({ type: fc.constant("setKeyRule" as const), database, key, change }) },
    { weight: 1, arbitrary: fc.record({ type: fc.constant("deleteKeyRule" as const), database, key }) },
  );
}

function compareAndSet({ database, key, int64, version }: Fields): fc.Arbitrary<Operation> {
  return fc.record({
    type: fc.constant("compareAndSet" as const),
    database,
    key,
    expected: fc.oneof(
      fc.constant({ type: "absent" as const }),
      fc.record({ type: fc.constant("value" as const), value: int64 }),
      fc.record({ type: fc.constant("version" as const), version }),
    ),
    value: int64,
  });
}

function reads(fields: Fields): fc.Arbitrary<Operation> {
  const { database, key } = fields;
  const keys = fc.array(key, { minLength: 1, maxLength: 3 });
  return fc.oneof<fc.Arbitrary<Operation>[]>(
    fc.record({
      type: fc.constantFrom("get", "lengthOf", "typeOf", "describe", "versionOf", "info", "holdHead", "holdInfo"),
      database,
      key,
    }),
    fc.record({ type: fc.constantFrom("getMany", "exists", "available"), database, keys }),
    fc.record({
      type: fc.constant("timeToLive" as const),
      database,
      key,
      unit: fc.constantFrom("ms" as const, "s" as const),
      absolute: flag,
    }),
    fc.record({ type: fc.constant("databaseSize" as const), database }),
    ...scriptReads(fields),
    fc.record({ type: fc.constant("ruleOf" as const), database, key }),
    fc.record({ type: fc.constant("listRules" as const), database, prefix: key }),
    fc.record({
      type: fc.constant("holdsList" as const),
      database,
      counter: orNull(key),
      owner: orNull(fields.value),
      olderThanMs: fields.count,
      count: fields.count,
    }),
    lockReads(fields),
    hashReads(fields),
    setReads(fields),
    fc.record(
      {
        type: fc.constant("scan" as const),
        database,
        cursor: fields.cursor,
        count: fields.count,
        pattern: orNull(fields.pattern),
        of: fc.constantFrom("rule" as const, "period" as const),
      },
      { requiredKeys: ["type", "database", "cursor", "count", "pattern"] },
    ),
    fc.record({ type: fc.constant("keys" as const), database, pattern: fields.pattern }),
    fc.record({ type: fc.constant("randomKey" as const), database, choice: fc.integer({ min: 0, max: 2 ** 32 - 1 }) }),
  );
}

const warningLevel = orNull(
  fc.oneof(
    fc.record({ amount: fc.integer({ min: -15, max: 25 }), isPercent: fc.constant(false) }),
    fc.record({ amount: fc.integer({ min: 1, max: 100 }), isPercent: fc.constant(true) }),
  ),
);

/** Versions are drawn, so that about every second list is newer than the one before. */
const adoptRules = (fields: Fields): fc.Arbitrary<Operation> => {
  const { int64, key, count } = fields;
  const isTame = fields !== wildFields;
  const end = (usual: fc.Arbitrary<Int64>): fc.Arbitrary<Int64 | null> => orNull(isTame ? usual : int64);
  const rule = fc
    .record(
      {
        database: fields.database,
        prefix: isTame ? fc.constantFrom("", "a", "{a}", "{a}c", "b").map(bytesOf) : key,
        minimum: end(fc.integer({ min: -4, max: 1 })),
        maximum: end(fc.integer({ min: -1, max: 5 })),
        onlyUp: flag,
        overdraft: flag,
        retentionMs: orNull(fc.integer({ min: 1, max: 2_000 })),
        refusalRetentionMs: orNull(fc.integer({ min: 1, max: 60 })),
        warnBelow: warningLevel,
        warnAbove: warningLevel,
      },
      { requiredKeys: ["database", "prefix"] },
    )
    .map((drawn) => drawn as Rule);
  return fc.record({
    type: fc.constant("adoptRules" as const),
    database: fc.constant(null),
    list: fc.record({ version: count, rules: fc.array(rule, { maxLength: 4 }) }),
  });
};

/** Rare: it changes all 16,384 slots, which is slow to hash and to snapshot. */
const flush = ({ database }: Fields): fc.Arbitrary<Operation> =>
  fc.record({ type: fc.constant("flush" as const), database: orNull(database) });

const operation = (fields: Fields): fc.Arbitrary<Operation> =>
  fc.oneof(
    { weight: 1, arbitrary: flush(fields) },
    { weight: 8, arbitrary: adoptRules(fields) },
    { weight: 250, arbitrary: fc.oneof(...writes(fields), { weight: 12, arbitrary: reads(fields) }) },
  );

function transaction(fields: Fields): fc.Arbitrary<TransactionCommand> {
  return fc.record({
    type: fc.constant("transaction" as const),
    watches: fc.array(fc.record({ database: fields.database, key: fields.key, version: fields.version }), {
      maxLength: 2,
    }),
    conditions: fc.oneof({ weight: 3, arbitrary: fc.constant([]) }, fc.array(condition(fields), { maxLength: 2 })),
    atomicity: fc.constantFrom("each" as const, "all" as const),
    operations: fc.array(operation(fields), { maxLength: 4 }),
  });
}

function once(
  fields: Fields,
  times: { id: fc.Arbitrary<Uint8Array>; retentionMs: fc.Arbitrary<number>; bornAtMs: fc.Arbitrary<number | null> },
): fc.Arbitrary<OnceCommand> {
  return fc
    .record({
      type: fc.constant("once" as const),
      ...times,
      terms: fc.constantFrom(
        {},
        { forgetsRefusals: true } as const,
        { describes: true } as const,
        {
          forgetsRefusals: true,
          describes: true,
        } as const,
      ),
      command: fc.oneof({ weight: 3, arbitrary: operation(fields) }, { weight: 1, arbitrary: transaction(fields) }),
    })
    .map(({ terms, ...command }) => ({ ...command, ...terms }));
}

export const anyOperation: fc.Arbitrary<Operation> = operation(wildFields);

const anyTransaction = fc.record({
  primarySlot: fc.nat(16_383),
  node: anyCount,
  incarnation: anyCount,
  number: anyCount,
});
const anySlots = fc.array(fc.nat(16_383), { maxLength: 3 });
const word = fc.integer({ min: -(2 ** 31), max: 2 ** 31 - 1 });
const anyOnce = orNull(
  fc.record({
    id: anyBytes,
    retentionMs: anyCount,
    bornAtMs: orNull(anyCount),
    first: fc.record({ database: wildFields.database, key: anyBytes }),
    fingerprint: fc.record({ low: word, high: word }),
  }),
);
const anyWork: fc.Arbitrary<BranchWork> = transaction(wildFields).map(({ type: _, ...work }) => ({
  ...work,
  indexes: work.operations.map((__, index) => index * 3),
}));

const ofTransaction = { transaction: anyTransaction, deadlineMs: anyCount };
const timed = { ...ofTransaction, startedAtMs: anyCount, work: anyWork, participants: anySlots, once: anyOnce };

const anyStep: fc.Arbitrary<TransactionStep> = fc.oneof(
  fc.record({
    type: fc.constant("prepare" as const),
    ...timed,
    protocol: fc.constantFrom("two" as const, "three" as const),
    remembers: flag,
  }),
  fc.record({ type: fc.constant("decide" as const), ...timed, preparedAtMs: anyCount }),
  fc.record({ type: fc.constant("resolve" as const), ...ofTransaction }),
  fc.record({ type: fc.constant("attempt" as const), ...ofTransaction, attempt: anyCount }),
  fc.record({
    type: fc.constant("preCommit" as const),
    ...ofTransaction,
    attempt: anyCount,
    commit: flag,
    decidedAtMs: anyCount,
  }),
  fc.record({ type: fc.constant("finish" as const), ...ofTransaction, commit: flag, decidedAtMs: anyCount }),
  fc.record({ type: fc.constant("forget" as const), transactions: fc.array(anyTransaction, { maxLength: 3 }) }),
);

export const tameEndSessions: fc.Arbitrary<Operation> = fc.record({
  type: fc.constant("endSessions" as const),
  database: fc.constant(null),
  owner: fc.constantFrom("shop", "office"),
});

export const anyCommand: fc.Arbitrary<Command> = fc.oneof(
  { weight: 1, arbitrary: anySplit },
  { weight: 2, arbitrary: anyStep },
  { weight: 4, arbitrary: anyOperation },
  { weight: 1, arbitrary: anyPlanOperation },
  { weight: 1, arbitrary: tameEndSessions },
  { weight: 1, arbitrary: transaction(wildFields) },
  { weight: 1, arbitrary: once(wildFields, { id: anyBytes, retentionMs: anyCount, bornAtMs: orNull(anyCount) }) },
  {
    weight: 1,
    arbitrary: fc.record({
      type: fc.constant("session" as const),
      session: anyBytes,
      expiresAtMs: anyCount,
      number: anyCount,
      lowestOpen: anyCount,
      operations: fc.array(anyOperation, { maxLength: 4 }),
    }),
  },
);

export const anyOutcome: fc.Arbitrary<OutcomeValue> = fc.letrec<{ outcome: OutcomeValue }>((tie) => ({
  outcome: fc.oneof(
    { depthSize: "small", maxDepth: 7 },
    fc.constantFrom<OutcomeValue>({ type: "ok" }, { type: "nil" }),
    fc.record({ type: fc.constant("integer" as const), value: anyInt64 }),
    fc.record({ type: fc.constant("bytes" as const), value: anyBytes }),
    fc.record({
      type: fc.constant("error" as const),
      code: fc.constantFrom(...(Object.keys(errorNumbers) as (keyof typeof errorNumbers)[])),
    }),
    fc.record({ type: fc.constant("array" as const), items: fc.array(tie("outcome"), { maxLength: 4 }) }),
  ),
})).outcome;

export const tameOperation: fc.Arbitrary<Operation> = operation(tameFields);
export const tameHashes: fc.Arbitrary<Operation> = fc.oneof(
  { weight: 4, arbitrary: hashWrites(tameFields) },
  { weight: 1, arbitrary: hashReads(tameFields) },
);
export const tameHolds: fc.Arbitrary<Operation> = fc.oneof(...holds(tameFields));
export const tameRules: fc.Arbitrary<Operation> = adoptRules(tameFields);
export const tameFlush: fc.Arbitrary<Operation> = flush(tameFields);
export const tameTransaction: fc.Arbitrary<TransactionCommand> = transaction(tameFields);

export const tameOnce: fc.Arbitrary<OnceCommand> = once(tameFields, {
  id: fc.constantFrom(bytesOf("k1"), ownedId("shop", bytesOf("k1"))),
  retentionMs: fc.constantFrom(1, 50, 2000),
  bornAtMs: orNull(fc.integer({ min: epochMs - 100, max: epochMs + 2000 })),
});

export const tameSession: fc.Arbitrary<SessionCommand> = fc
  .record({
    type: fc.constant("session" as const),
    session: fc.constant(ownedId("shop", bytesOf("s1"))),
    expiresAtMs: fc.constantFrom(
      epochMs + 50,
      ...[1, 2, 3, 4].map((s) => epochMs + s * 1000),
      epochMs + 9 * 86_400_000,
    ),
    number: fc.integer({ min: 1, max: 5 }),
    lowestOpen: fc.integer({ min: 1, max: 5 }),
    operations: fc.array(tameOperation, { maxLength: 3 }),
  })
  .map((session) => ({ ...session, lowestOpen: Math.min(session.lowestOpen, session.number) }));

export const tameCommand: fc.Arbitrary<Command> = fc.oneof(
  { weight: 10, arbitrary: tameOperation },
  { weight: 2, arbitrary: tameTransaction },
  { weight: 2, arbitrary: tameOnce },
  { weight: 2, arbitrary: tameSession },
);

/** Sessions and idempotency keys alone, so that they meet more often. */
export const tameRetries: fc.Arbitrary<Command> = fc.oneof(
  { weight: 8, arbitrary: tameOnce },
  { weight: 8, arbitrary: tameSession },
  { weight: 1, arbitrary: tameEndSessions },
);
