/**
 * Writes a whole entry, as `describe` has returned it for another key: the second half of a RENAME over shards.
 * Replaces bounds and expiry too. If the expiry has passed, deletes the key. ok.
 */
import { type Codec, codec, type Int64, int64Compare } from "@quipu/core";
import { ownBoundsAt, refusalOfEntry } from "../access/bounds.ts";
import { refusalOfRemoval } from "../access/hold-refusal.ts";
import { putEntryIn } from "../access/put-content.ts";
import { storedForm } from "../access/steps.ts";
import { int64OrNull, keyFields } from "../common/codec-fields.ts";
import { isUnbounded, maximumEnd, minimumEnd } from "../common/counter-entry.ts";
import type { KeyName } from "../common/keys.ts";
import { failure, ok } from "../common/outcomes.ts";
import { exemptionsOfRename } from "../users/shares.ts";
import { oneKey, type WriteKind } from "./kind.ts";

export interface PutEntry extends KeyName {
  readonly type: "putEntry";
  readonly value: Int64 | Uint8Array;
  /** The entry's own bounds. Null if the rule of the new key applies. */
  readonly minimum: Int64 | null;
  readonly maximum: Int64 | null;
  /** The absolute expiry time, or -1 if the entry does not expire. */
  readonly expiresAtMs: number;
}

/** A flag says whether the value is a byte string. */
const valueCodec: Codec<PutEntry["value"]> = {
  bytesMin: 2,
  write(writer, value) {
    codec.flag.write(writer, typeof value === "object");
    if (typeof value === "object") writer.bytesWithLength(value);
    else writer.int64(value);
  },
  read: (reader) => (codec.flag.read(reader) ? reader.bytes() : reader.int64()),
};

export const putEntry: WriteKind<PutEntry> = {
  opcode: 29,
  level: 1,
  mode: "write",
  keys: oneKey,
  encoding: {
    ...keyFields,
    value: valueCodec,
    minimum: int64OrNull,
    maximum: int64OrNull,
    expiresAtMs: codec.safeInteger,
  },
  apply(state, operation) {
    const { counters } = state;
    const { database, key, minimum, maximum, expiresAtMs } = operation;
    const bytes = typeof operation.value === "object" ? operation.value : undefined;
    const tooLarge = state.refusalOfLength(key, bytes);
    if (tooLarge !== null) return failure(tooLarge);
    const value = bytes === undefined ? operation.value : storedForm(bytes);
    const isBounded =
      (minimum !== null && !isUnbounded(minimum, minimumEnd)) ||
      (maximum !== null && !isUnbounded(maximum, maximumEnd));
    if (typeof value === "object" && isBounded) return failure("INVALID_ARGUMENT");
    if (minimum !== null && maximum !== null && int64Compare(minimum, maximum) > 0) return failure("INVALID_ARGUMENT");
    const present = counters.find(database, key);
    const held = refusalOfRemoval(counters, counters.lookup(database, key, 0, key.length));
    if (held !== undefined) return held;
    const isInWindows = counters.rules.find(database, key).window !== null;
    if (expiresAtMs >= 0 && expiresAtMs <= state.logTimeMs && !isInWindows) {
      if (present >= 0) counters.remove(present, state.lsn, state.index);
      return ok;
    }
    const own = ownBoundsAt(counters, operation, operation);
    const refusal =
      refusalOfEntry(counters, operation, { value, ...own }) ??
      state.exempt(exemptionsOfRename(state, key), () => state.refusalOfStoring(present, database, key.length, value));
    if (refusal !== null) return failure(refusal);
    // Ended holds on the replaced counter must not affect the new one.
    if (present >= 0) counters.setHeldMark(present, null);
    putEntryIn(state, database, key, { value, ...own, expiresAtMs: Math.max(-1, expiresAtMs) });
    return ok;
  },
};
