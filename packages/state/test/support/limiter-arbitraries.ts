/** INCREX and CL.THROTTLE for fast-check. */
import fc from "fast-check";
import type { Int64 } from "@quipu/core";
import type { ExpiryChange } from "@quipu/tables/common/codec-fields";
import type { Operation } from "../../src/operations/operations.ts";
import { bytesOf, type Fields, textOf, wildFields } from "./fields.ts";

const flag = fc.boolean();
const orNull = <T>(arbitrary: fc.Arbitrary<T>): fc.Arbitrary<T | null> => fc.option(arbitrary, { nil: null, freq: 2 });

/** Mostly small buckets, which are empty after a few commands. */
export function throttles({ database, key, int64 }: Fields): fc.Arbitrary<Operation> {
  const few = (min: number, max: number): fc.Arbitrary<Int64> =>
    fc.oneof({ weight: 12, arbitrary: fc.integer({ min, max }) }, { weight: 1, arbitrary: int64 });
  return fc.record({
    type: fc.constant("throttle" as const),
    database,
    key,
    maxBurst: few(-1, 3),
    count: few(1, 7),
    periodSeconds: few(1, 3),
    quantity: few(-1, 3),
  });
}

export function addWithin(fields: Fields, expiry: fc.Arbitrary<ExpiryChange>): fc.Arbitrary<Operation> {
  const { database, key, int64, decimal } = fields;
  const integer = fc.record({
    type: fc.constant("integer" as const),
    delta: int64,
    lower: orNull(int64),
    upper: orNull(int64),
  });
  const tameDecimal = fields === wildFields ? decimal : fc.constantFrom("-3.5", "-1", "0", "2.5", "1e2").map(bytesOf);
  return fc.record({
    type: fc.constant("addWithin" as const),
    database,
    key,
    by: fc.oneof(
      // Redis refuses a lower bound above the upper one before it looks at the key.
      fields === wildFields
        ? integer
        : integer.filter((by) => by.lower === null || by.upper === null || by.lower <= by.upper),
      fc
        .record({
          type: fc.constant("decimal" as const),
          increment: decimal,
          lower: orNull(tameDecimal),
          upper: orNull(tameDecimal),
        })
        .filter(
          (by) =>
            fields === wildFields ||
            Number(by.lower && textOf(by.lower)) <= Number(by.upper && textOf(by.upper)) ||
            by.lower === null ||
            by.upper === null,
        ),
    ),
    saturate: flag,
    expiry,
    expiryOnlyIfNone: flag,
  });
}
