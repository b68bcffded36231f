/**
 * EXPIRE, PEXPIRE, EXPIREAT, PEXPIREAT: integer 1 or 0. If the time has come already, deletes the key and returns 1, as
 * in Redis.
 */
import { DecodeError } from "@quipu/core";
import { changeExpiry, refusalOfExpiry, resolveExpiry } from "../access/apply-expiry.ts";
import { type ExpiryChange, readExpiry, writeExpiry } from "../common/codec-fields.ts";
import type { KeyName } from "../common/keys.ts";
import { failure, one, zero } from "../common/outcomes.ts";
import { oneKey, readName, writeName, type WriteKind } from "./kind.ts";

/** Redis' NX, XX, GT and LT. XX can be combined with GT or LT. No expiry counts as infinite. */
export interface ExpireConditions {
  readonly ifNone: boolean;
  readonly ifSome: boolean;
  readonly ifLater: boolean;
  readonly ifEarlier: boolean;
}

export interface Expire extends KeyName {
  readonly type: "expire";
  readonly expiry: Extract<ExpiryChange, { readonly ms: number }>;
  readonly conditions: ExpireConditions;
}

export const expire: WriteKind<Expire> = {
  type: "expire",
  opcode: 23,
  level: 1,
  mode: "write",
  on: "anything",
  keys: oneKey,
  write(writer, operation) {
    writeName(writer, operation);
    writeExpiry(writer, operation.expiry);
    const { ifNone, ifSome, ifLater, ifEarlier } = operation.conditions;
    writer.u8((ifNone ? 1 : 0) | (ifSome ? 2 : 0) | (ifLater ? 4 : 0) | (ifEarlier ? 8 : 0));
  },
  read(reader) {
    const { database, key } = readName(reader);
    const expiry = readExpiry(reader);
    if (expiry.type !== "in" && expiry.type !== "at") throw new DecodeError("expire without a time");
    const bits = reader.u8();
    if (bits > 15) throw new DecodeError(`unknown expire conditions ${bits}`);
    const [ifNone, ifSome, ifLater, ifEarlier] = [
      (bits & 1) !== 0,
      (bits & 2) !== 0,
      (bits & 4) !== 0,
      (bits & 8) !== 0,
    ];
    return { type: "expire", database, key, expiry, conditions: { ifNone, ifSome, ifLater, ifEarlier } };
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
