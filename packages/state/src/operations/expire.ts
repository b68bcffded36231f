/**
 * EXPIRE, PEXPIRE, EXPIREAT, PEXPIREAT: integer 1 or 0. If the time has come already, deletes the key and returns 1, as
 * in Redis.
 */
import { codec } from "@quipu/core";
import { changeExpiry, refusalOfExpiry, resolveExpiry } from "../access/apply-expiry.ts";
import { keyFields, type TimedExpiry, timedExpiryCodec } from "../common/codec-fields.ts";
import type { KeyName } from "../common/keys.ts";
import { failure, one, zero } from "../common/outcomes.ts";
import { oneKey, type WriteKind } from "./kind.ts";

/** Redis' NX, XX, GT and LT. XX can be combined with GT or LT. No expiry counts as infinite. */
export interface ExpireConditions {
  readonly ifNone: boolean;
  readonly ifSome: boolean;
  readonly ifLater: boolean;
  readonly ifEarlier: boolean;
}

export interface Expire extends KeyName {
  readonly type: "expire";
  readonly expiry: TimedExpiry;
  readonly conditions: ExpireConditions;
}

export const expire: WriteKind<Expire> = {
  opcode: 23,
  level: 1,
  mode: "write",
  on: "anything",
  keys: oneKey,
  encoding: {
    ...keyFields,
    expiry: timedExpiryCodec,
    conditions: codec.bits(["ifNone", "ifSome", "ifLater", "ifEarlier"]),
  },
  apply(state, { database, key, expiry, conditions }) {
    const { counters } = state;
    const id = counters.find(database, key);
    if (id < 0) return zero;
    const timeMs = resolveExpiry(state, expiry);
    if (timeMs === undefined) return failure("INVALID_ARGUMENT");
    if (!conditionsHold(conditions, counters.expiresAt(id), timeMs)) return zero;
    const held = refusalOfExpiry(state, id, timeMs);
    if (held !== undefined) return held;
    counters.setVersion(id, state.lsn, state.index);
    changeExpiry(state, id, timeMs);
    return one;
  },
};

/**
 * True if the conditions allow the new expiry. `present` is -1 if the key does not expire, which counts as later than
 * any time.
 */
function conditionsHold(conditions: ExpireConditions, present: number, timeMs: number): boolean {
  if (conditions.ifNone && present >= 0) return false;
  if (conditions.ifSome && present < 0) return false;
  if (conditions.ifLater && (present < 0 || timeMs <= present)) return false;
  return !(conditions.ifEarlier && present >= 0 && timeMs >= present);
}
