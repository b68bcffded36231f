/** Operations on hashes for fast-check, as a protocol server makes them. */
import fc from "fast-check";
import { fieldName } from "@quipu/tables/common/field-name";
import type { Operation } from "../../src/operations/operations.ts";
import { anyBytes, bytesOf, type Fields, wildFields } from "./fields.ts";

const fieldNames = fc.constantFrom("f", "f", "g", "").map(bytesOf);

/** Writes of fields of one hash. */
export function hashWrites(fields: Fields): fc.Arbitrary<Operation> {
  const { value, int64 } = fields;
  const field = fields === wildFields ? anyBytes : fieldNames;
  const name = fc
    .record({ database: fields.database, key: fields.key, field })
    .map((drawn) => fieldName(drawn.database, drawn.key, drawn.field));
  const pairs = fc
    .record({
      ...{ database: fields.database, key: fields.key },
      pairs: fc.array(fc.record({ field, value }), { minLength: 1, maxLength: 3 }),
    })
    .map((drawn) => {
      const named = drawn.pairs.map((pair) => ({
        ...fieldName(drawn.database, drawn.key, pair.field),
        value: pair.value,
      }));
      return { database: 32 + drawn.database, pairs: named.map(({ key, value: text }) => ({ key, value: text })) };
    });
  const expiry = { type: "clear" } as const;
  const condition = { condition: "ifAbsent", returnPrevious: false, expiry } as const;
  return fc.oneof(
    {
      weight: 4,
      arbitrary: fc.record({ name, delta: int64 }).map((it) => ({ type: "add", ...it.name, delta: it.delta })),
    },
    { weight: 2, arbitrary: pairs.map((drawn) => ({ type: "setFields", ...drawn })) },
    {
      weight: 1,
      arbitrary: fc.record({ name, value }).map((it) => ({ type: "set", ...it.name, value: it.value, ...condition })),
    },
    {
      weight: 3,
      arbitrary: pairs.map((drawn) => ({
        ...{ type: "delete", database: drawn.database },
        keys: drawn.pairs.map(({ key }) => key),
      })),
    },
  ) as fc.Arbitrary<Operation>;
}

export function hashReads(fields: Fields): fc.Arbitrary<Operation> {
  const { database, key, pattern, count } = fields;
  const cursor = fields === wildFields ? fields.cursor : fc.constant(0);
  return fc.oneof(
    fc.record({ type: fc.constantFrom("countFields", "measure"), database, key }),
    fc.record({ type: fc.constant("fields" as const), database, key, what: fc.constantFrom("all", "names", "values") }),
    fc.record({
      ...{ type: fc.constant("scanFields" as const), database, key, cursor, count },
      ...{ pattern: fc.option(pattern, { nil: null }), withValues: fc.boolean() },
    }),
    fc
      .record({ type: fc.constantFrom("get", "typeOf"), database, key, field: fieldNames })
      .map((drawn) => ({ type: drawn.type, ...fieldName(drawn.database, drawn.key, drawn.field) })),
  ) as fc.Arbitrary<Operation>;
}
