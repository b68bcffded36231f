/**
 * SET with all options, SETNX, SETEX, GETSET. returnPrevious: bytes/integer | nil; else ok | nil (condition failed).
 */
import { codec } from "@quipu/core";
import { changeExpiry, refusalOfExpiry, resolveExpiry } from "../access/apply-expiry.ts";
import { refusalOfWrite } from "../access/bounds.ts";
import { refusalOfValue } from "../access/hold-refusal.ts";
import { storedForm } from "../access/steps.ts";
import { ensureCounter } from "../access/windows.ts";
import { type ExpiryChange, expiryCodec, keyFields } from "../common/codec-fields.ts";
import { maximumEnd, minimumEnd } from "../common/counter-entry.ts";
import type { KeyName } from "../common/keys.ts";
import { failure, nil, ok, valueOutcome } from "../common/outcomes.ts";
import { oneKey, type WriteKind } from "./kind.ts";

export interface SetValue extends KeyName {
  readonly type: "set";
  readonly value: Uint8Array;
  readonly condition: "always" | "ifAbsent" | "ifPresent";
  readonly returnPrevious: boolean;
  readonly expiry: ExpiryChange;
}

export const set: WriteKind<SetValue> = {
  opcode: 18,
  level: 1,
  mode: "write",
  keys: oneKey,
  encoding: {
    ...keyFields,
    value: codec.bytes,
    condition: codec.oneOf(["always", "ifAbsent", "ifPresent"]),
    returnPrevious: codec.flag,
    expiry: expiryCodec,
  },
  apply(state, { database, key, value: text, condition, returnPrevious, expiry }) {
    const { counters } = state;
    const tooLarge = state.refusalOfLength(key, text);
    if (tooLarge !== null) return failure(tooLarge);
    const found = counters.find(database, key);
    const previous = returnPrevious && found >= 0 ? valueOutcome(counters.value(found)) : nil;
    if (returnPrevious && !state.takesOutcome(previous)) return failure("VALUE_TOO_LARGE");
    if (condition === (found >= 0 ? "ifAbsent" : "ifPresent")) return previous;
    const value = storedForm(text);
    const expiresAtMs = resolveExpiry(state, expiry);
    if (expiresAtMs === undefined) return failure("INVALID_ARGUMENT");
    const refusal = refusalOfWrite(state, { database, key }, found, value);
    if (refusal !== null) return refusalOfValue(counters, { database, key }, value, refusal);
    const held = refusalOfExpiry(state, found, expiresAtMs);
    if (held !== undefined) return held;
    const id = found >= 0 ? found : ensureCounter(state, database, key);
    counters.write(id, value, state.lsn, state.index);
    if (state.failpoint === "bounds-lost-on-set") {
      counters.setBound(id, minimumEnd, null);
      counters.setBound(id, maximumEnd, null);
    }
    changeExpiry(state, id, expiresAtMs);
    return returnPrevious ? previous : ok;
  },
  // When the condition fails, SET NX GET returns the existing value, and SET XX GET returns nil.
  isRefusal: ({ condition, returnPrevious }, { type }) =>
    returnPrevious && condition === "ifAbsent" ? type !== "nil" : condition !== "always" && type === "nil",
};
