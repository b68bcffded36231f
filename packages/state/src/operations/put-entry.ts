/**
 * Writes a whole entry, as `describe` has returned it for another key: the second half of a RENAME over shards.
 * Replaces bounds and expiry too. If the expiry has passed, deletes the key. ok.
 */
import { type Int64, int64Compare } from "@quipu/core";
import { ownBoundsAt, refusalOfEntry } from "../access/bounds.ts";
import { refusalOfRemoval } from "../access/hold-refusal.ts";
import { putEntryIn } from "../access/put-content.ts";
import { storedForm } from "../access/steps.ts";
import { readFlag, readOptionalInt64, writeFlag, writeOptionalInt64 } from "../common/codec-fields.ts";
import { isUnbounded, maximumEnd, minimumEnd } from "../common/counter-entry.ts";
import type { KeyName } from "../common/keys.ts";
import { failure, ok } from "../common/outcomes.ts";
import { exemptionsOfRename } from "../users/shares.ts";
import { oneKey, readName, writeName, type WriteKind } from "./kind.ts";

export interface PutEntry extends KeyName {
  readonly type: "putEntry";
  readonly value: Int64 | Uint8Array;
  /** The entry's own bounds. Null if the rule of the new key applies. */
  readonly minimum: Int64 | null;
  readonly maximum: Int64 | null;
  /** The absolute expiry time, or -1 if the entry does not expire. */
  readonly expiresAtMs: number;
}

export const putEntry: WriteKind<PutEntry> = {
  type: "putEntry",
  opcode: 29,
  level: 1,
  mode: "write",
  keys: oneKey,
  write(writer, operation) {
    const { value } = operation;
    writeName(writer, operation);
    writeFlag(writer, typeof value === "object");
    if (typeof value === "object") writer.bytesWithLength(value);
    else writer.int64(value);
    writeOptionalInt64(writer, operation.minimum);
    writeOptionalInt64(writer, operation.maximum);
    writer.int64(operation.expiresAtMs);
  },
  read(reader) {
    const { database, key } = readName(reader);
    const value = readFlag(reader) ? reader.bytes() : reader.int64();
    const minimum = readOptionalInt64(reader);
    const maximum = readOptionalInt64(reader);
    return { type: "putEntry", database, key, value, minimum, maximum, expiresAtMs: reader.safeInteger() };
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
