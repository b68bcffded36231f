/** Calls of scripts for fast-check: the few that the model knows, or any bytes for the codec. */
import fc from "fast-check";
import type { Operation } from "../../src/operations/operations.ts";
import { modelScripts } from "../../src/testing/model-scripts.ts";
import { anyBytes, type Fields, wildFields } from "./fields.ts";

const anyHash = fc.uint8Array({ minLength: 20, maxLength: 20 });

function anyScript(fields: Fields): fc.Arbitrary<(typeof modelScripts)[number]> {
  return fields === wildFields ? fc.record({ hash: anyHash, source: anyBytes }) : fc.constantFrom(...modelScripts);
}

/** Half of the calls name only the hash, which the shard may not know. */
function script(fields: Fields, type: "runScript" | "readScript"): fc.Arbitrary<Operation> {
  const { database, key, value } = fields;
  return fc
    .record({
      database,
      keys: fc.array(key, { minLength: 1, maxLength: 2 }),
      args: fc.array(value, { minLength: 1, maxLength: 2 }),
      script: anyScript(fields),
      isKnown: fc.boolean(),
    })
    .map(({ script: { hash, source }, isKnown, ...call }) => ({
      type,
      ...call,
      hash,
      source: isKnown ? null : source,
    }));
}

export function scripts(fields: Fields): fc.WeightedArbitrary<Operation>[] {
  const loadScript = fc.record({
    type: fc.constant("loadScript" as const),
    database: fc.constant(null),
    script: fc.option(anyScript(fields), { nil: null, freq: 2 }),
  });
  return [
    { weight: 6, arbitrary: script(fields, "runScript") },
    { weight: 1, arbitrary: loadScript },
  ];
}

export function scriptReads(fields: Fields): fc.Arbitrary<Operation>[] {
  const hash = anyScript(fields).map((drawn) => drawn.hash);
  return [
    script(fields, "readScript"),
    fc.record({
      type: fc.constant("knownScripts" as const),
      database: fields.database,
      hashes: fc.array(hash, { maxLength: 3 }),
    }),
  ];
}
