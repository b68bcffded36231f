/** MGET: array of bytes | integer | nil. */
import { hashValue } from "../common/hash-value.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import { array, failure, nil, outcomeBytes } from "../common/outcomes.ts";
import { get } from "./get.ts";
import { allKeys, type KeyNames, keysFields, type ReadKind } from "./kind.ts";

export interface GetMany extends KeyNames {
  readonly type: "getMany";
}

export const getMany: ReadKind<GetMany> = {
  opcode: 65,
  level: 1,
  mode: "read",
  on: "anything",
  keys: allKeys,
  encoding: keysFields,
  evaluate(state, { database, keys }, bytesMax, nowMs) {
    const items: OutcomeValue[] = [];
    let bytesLeft = bytesMax;
    for (const key of keys) {
      const found = get.evaluate(state, { type: "get", database, key }, bytesLeft, nowMs);
      // As in Redis, MGET returns nil for a hash.
      const item = found.type === "bytes" && found.value === hashValue ? nil : found;
      bytesLeft -= outcomeBytes(item);
      if (bytesLeft < 0) return failure("VALUE_TOO_LARGE");
      items.push(item);
    }
    return array(items);
  },
  hits: (outcome) => (outcome.type === "array" ? outcome.items.filter(({ type }) => type !== "nil").length : 0),
};
