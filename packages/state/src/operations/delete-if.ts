/**
 * DELEX with a condition: integer 1 if the key was deleted, otherwise 0. A key that does not exist meets no condition.
 */
import { codec, int64Parse } from "@quipu/core";
import { refusalOfRemoval } from "../access/hold-refusal.ts";
import { keyFields } from "../common/codec-fields.ts";
import type { KeyName } from "../common/keys.ts";
import { isZero, one, zero } from "../common/outcomes.ts";
import { compareBytes } from "../common/store-key.ts";
import { oneKey, type WriteKind } from "./kind.ts";

export interface DeleteIf extends KeyName {
  readonly type: "deleteIf";
  readonly value: Uint8Array;
  /** True if the key must have this value; false if it must have a different one. */
  readonly isEqual: boolean;
}

export const deleteIf: WriteKind<DeleteIf> = {
  opcode: 31,
  level: 1,
  mode: "write",
  keys: oneKey,
  encoding: { ...keyFields, value: codec.bytes, isEqual: codec.flag },
  apply({ counters, lsn, index }, { database, key, value, isEqual }) {
    const found = counters.find(database, key);
    if (found < 0) return zero;
    const held = counters.value(found);
    const isHeld = typeof held === "object" ? compareBytes(held, value) === 0 : held === int64Parse(value);
    if (isHeld !== isEqual) return zero;
    const refused = refusalOfRemoval(counters, found);
    if (refused !== undefined) return refused;
    counters.remove(found, lsn, index);
    return one;
  },
  isRefusal: (_, outcome) => isZero(outcome),
};
