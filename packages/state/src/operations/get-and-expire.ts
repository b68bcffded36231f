/** GETEX: value | nil. */
import { changeExpiry, clearExpiry, keepExpiry, refusalOfExpiry, resolveExpiry } from "../access/apply-expiry.ts";
import { type ExpiryChange, expiryCodec, keyFields } from "../common/codec-fields.ts";
import type { KeyName } from "../common/keys.ts";
import { failure, nil, valueOutcome } from "../common/outcomes.ts";
import { oneKey, type WriteKind } from "./kind.ts";

export interface GetAndExpire extends KeyName {
  readonly type: "getAndExpire";
  readonly expiry: ExpiryChange;
}

export const getAndExpire: WriteKind<GetAndExpire> = {
  opcode: 21,
  level: 1,
  mode: "write",
  keys: oneKey,
  encoding: { ...keyFields, expiry: expiryCodec },
  apply(state, { database, key, expiry }) {
    const { counters } = state;
    const id = counters.find(database, key);
    if (id < 0) return nil;
    const resolved = resolveExpiry(state, expiry);
    if (resolved === undefined) return failure("INVALID_ARGUMENT");
    const held = refusalOfExpiry(state, id, resolved);
    if (held !== undefined) return held;
    const value = valueOutcome(counters.value(id));
    if (!state.takesOutcome(value)) return failure("VALUE_TOO_LARGE");
    if (resolved === clearExpiry ? counters.expiresAt(id) >= 0 : resolved !== keepExpiry) {
      counters.setVersion(id, state.lsn, state.index);
      changeExpiry(state, id, resolved);
    }
    return value;
  },
};
