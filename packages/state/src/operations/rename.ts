/**
 * RENAME: ok | error NOT_FOUND, HELD. RENAMENX (ifAbsent): integer 1, or 0 if `target` exists. Moves value, own bounds
 * and expiry, and replaces those of the target. The value must satisfy the rule of the target.
 */
import { codec } from "@quipu/core";
import { ownBoundsAt, refusalOfEntry } from "../access/bounds.ts";
import { refusalOfRemoval } from "../access/hold-refusal.ts";
import { putEntryIn } from "../access/put-content.ts";
import { keyFields } from "../common/codec-fields.ts";
import type { KeyName } from "../common/keys.ts";
import { failure, isZero, ok, one, zero } from "../common/outcomes.ts";
import { compareBytes } from "../common/store-key.ts";
import { exemptionsOfRename } from "../users/shares.ts";
import type { WriteKind } from "./kind.ts";

export interface Rename extends KeyName {
  readonly type: "rename";
  readonly target: Uint8Array;
  readonly ifAbsent: boolean;
}

export const rename: WriteKind<Rename> = {
  opcode: 28,
  level: 1,
  mode: "write",
  keys({ key, target }, take) {
    take(key);
    take(target);
  },
  encoding: { ...keyFields, target: codec.bytes, ifAbsent: codec.flag },
  apply(state, { database, key, target, ifAbsent }) {
    const { counters } = state;
    const tooLarge = state.refusalOfLength(target);
    if (tooLarge !== null) return failure(tooLarge);
    const source = counters.find(database, key);
    if (source < 0) return failure("NOT_FOUND");
    const replaced = counters.find(database, target);
    if (ifAbsent && replaced >= 0) return zero;
    if (compareBytes(key, target) === 0) return ok;
    const held =
      refusalOfRemoval(counters, source) ??
      refusalOfRemoval(counters, counters.lookup(database, target, 0, target.length));
    if (held !== undefined) return held;
    const freedBytes = replaced < 0 ? 0 : target.length + counters.textBytes(replaced);
    const newBytes = target.length - key.length - freedBytes;
    if (!state.exempt(exemptionsOfRename(state, target), () => state.hasRoomFor(newBytes)))
      return failure("OVERLOADED");
    const present = counters.content(source);
    const content = { ...present, ...ownBoundsAt(counters, { database, key: target }, present) };
    const refusal = refusalOfEntry(counters, { database, key: target }, content);
    if (refusal !== null) return failure(refusal);
    counters.remove(source, state.lsn, state.index);
    // Ended holds on the replaced counter must not affect the new one.
    if (replaced >= 0) counters.setHeldMark(replaced, null);
    putEntryIn(state, database, target, content);
    return ifAbsent ? one : ok;
  },
  isRefusal: ({ ifAbsent }, outcome) => ifAbsent && isZero(outcome),
};
