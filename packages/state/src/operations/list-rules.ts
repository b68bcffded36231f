/**
 * The rules of a database whose prefix begins with `prefix`, as bytes that `decodeRules` reads. On `systemDatabase`:
 * those of all databases.
 */
import { codec } from "@quipu/core";
import { databaseCodec, systemDatabase } from "../common/codec-fields.ts";
import type { Database } from "../common/keys.ts";
import { bytes, failure } from "../common/outcomes.ts";
import { compareBytes } from "../common/store-key.ts";
import { encodeRules } from "../tables/rules/rule.ts";
import type { ReadKind } from "./kind.ts";

export interface ListRules {
  readonly type: "listRules";
  readonly database: Database;
  readonly prefix: Uint8Array;
}

export const listRules: ReadKind<ListRules> = {
  opcode: 75,
  level: 1,
  mode: "read",
  stepsMax: Infinity,
  keys: null,
  encoding: { database: databaseCodec, prefix: codec.bytes },
  evaluate({ counters, budget }, { database, prefix }, bytesMax) {
    const { version, rules } = counters.rules.list;
    budget.spend(rules.length * (4 + (prefix.length >> 5)));
    const isWanted = (rule: (typeof rules)[number]): boolean =>
      (database === systemDatabase || rule.database === database) &&
      compareBytes(rule.prefix.subarray(0, prefix.length), prefix) === 0;
    const encoded = encodeRules({ version, rules: rules.filter(isWanted) });
    budget.spend(encoded.length >> 2);
    return encoded.length > bytesMax ? failure("VALUE_TOO_LARGE") : bytes(encoded);
  },
};
