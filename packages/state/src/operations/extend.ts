/**
 * Q.EXTEND: integer, the new end of the hold (Unix time in ms) | error. Never shortens the hold, so a retry is
 * harmless.
 */
import { codec } from "@quipu/core";
import { keyFields } from "../common/codec-fields.ts";
import type { KeyName } from "../common/keys.ts";
import { failure, integer } from "../common/outcomes.ts";
import {
  endedHold,
  findHold,
  forbiddenHold,
  isTooWideForBatch,
  type MayBeInBatch,
  spendOnHold,
  unknownHold,
} from "../holds/known-hold.ts";
import { type LimitedToWritable, mayChangeAll, writableFields } from "../holds/writable.ts";
import { endIn } from "../tables/holds/hold-ends.ts";
import { holdOpen } from "../tables/holds/hold.ts";
import { oneKey, type WriteKind } from "./kind.ts";

/** Extends a hold. `key` is the id of the hold. */
export interface Extend extends KeyName, LimitedToWritable, MayBeInBatch {
  readonly type: "extend";
  /** The new lifetime, counted from the time at which the command is applied. */
  readonly lifetimeMs: number;
}

export const extend: WriteKind<Extend> = {
  opcode: 43,
  level: 1,
  mode: "write",
  on: "anything",
  keys: oneKey,
  growsOnly: () => true,
  encoding: { ...keyFields, lifetimeMs: codec.safeInteger, ...writableFields },
  apply(state, operation) {
    const { database, key, lifetimeMs } = operation;
    const { holds, limits } = state;
    const wanted = endIn(lifetimeMs, state);
    const isValid = lifetimeMs > 0 && lifetimeMs <= limits.holdLifetimeMaxMs && Number.isSafeInteger(wanted.clockMs);
    if (!isValid) return failure("INVALID_ARGUMENT");
    const id = findHold(state, database, key);
    if (id < 0) return unknownHold(key);
    if (holds.state(id) !== holdOpen) return endedHold(state, id);
    spendOnHold(state, id);
    if (!mayChangeAll(state, id, operation)) return forbiddenHold(key);
    if (isTooWideForBatch(state, id, operation)) return failure("CROSS_SLOT");
    holds.extend(id, wanted);
    return integer(holds.endsAtMs(id));
  },
};
