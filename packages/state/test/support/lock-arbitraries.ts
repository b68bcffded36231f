/** Locks for fast-check, and conditions, of which a held lock is one. */
import fc from "fast-check";
import type { Operation } from "../../src/operations/operations.ts";
import type { Condition } from "../../src/record/step-commands.ts";
import { anyCount, type Fields, wildFields } from "./fields.ts";

const orNull = <T>(arbitrary: fc.Arbitrary<T>): fc.Arbitrary<T | null> => fc.option(arbitrary, { nil: null, freq: 2 });

export function locks(fields: Fields): fc.WeightedArbitrary<Operation>[] {
  const isTame = fields !== wildFields;
  const timeMs = isTame ? fields.setTimeMs : anyCount;
  const on = { database: fields.database, key: fields.holdId };
  const token = isTame ? fc.integer({ min: 1, max: 6 }) : anyCount;
  const none = fc.constant(0);
  return [
    {
      weight: 6,
      arbitrary: fc.record({
        type: fc.constant("lock" as const),
        ...on,
        leaseMs: fc.oneof({ weight: 9, arbitrary: timeMs }, { weight: 1, arbitrary: none }),
        waitMs: fc.oneof(none, timeMs),
        permits: isTame ? fc.constantFrom(1, 1, 0, 2) : anyCount,
        delayMs: fc.oneof(none, timeMs),
        owner: orNull(fields.value),
      }),
    },
    { weight: 3, arbitrary: fc.record({ type: fc.constant("unlock" as const), ...on, token }) },
    { weight: 2, arbitrary: fc.record({ type: fc.constant("renewLock" as const), ...on, token, leaseMs: timeMs }) },
    // A machine answers it later.
    { weight: isTame ? 0 : 1, arbitrary: fc.record({ type: fc.constant("awaitLock" as const), ...on, token }) },
  ];
}

export function lockReads(fields: Fields): fc.Arbitrary<Operation> {
  return fc.record({
    type: fc.constant("locksList" as const),
    database: fields.database,
    pattern: orNull(fields.pattern),
    owner: orNull(fields.value),
    count: fields.count,
  });
}

export function condition({ database, key, int64, holdId }: Fields): fc.Arbitrary<Condition> {
  const token = fc.oneof(fc.integer({ min: 1, max: 4 }), int64);
  return fc.oneof(
    fc.record({ type: fc.constant("locked" as const), database, key: holdId, value: token }),
    fc.record({ type: fc.constant("exists" as const), database, key, expected: fc.boolean() }),
    fc.record({
      type: fc.constantFrom("equals" as const, "atLeast" as const, "atMost" as const),
      database,
      key,
      value: int64,
    }),
  );
}
