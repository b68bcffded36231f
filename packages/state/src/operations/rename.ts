/** RENAME, and its two halves for keys on different shards. */
import { codec, type Int64 } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { keyFields } from "@quipu/tables/common/codec-fields";
import type { KeyName } from "@quipu/tables/common/keys";
import {
  array,
  bytes,
  failure,
  integer,
  nil,
  ok,
  one,
  type OutcomeValue,
  unmet,
  valueOutcome,
  zero,
} from "@quipu/tables/common/outcome";
import { compareBytes } from "@quipu/tables/common/store-key";
import { expiresAt } from "@quipu/tables/rules/window-entry";
import type { State } from "@quipu/tables/state";
import { refusalOfEntry } from "../access/bounds.ts";
import { refusalOfRemoval, refusalOfValue } from "../access/hold-refusal.ts";
import {
  copyCollection,
  encodeMoved,
  movedBytesOf,
  movedCodec,
  type MovedCollection,
  putMoved,
  refusalOfMoved,
  tooLargeToMove,
  valueCodec,
} from "../access/moved-collection.ts";
import { findForRead } from "../access/overdue.ts";
import { storedForm } from "../access/steps.ts";
import { expiryOfNew, refusalOfRules } from "../access/windows.ts";
import { exemptionsOfRename } from "../users/shares.ts";
import { define, oneKey } from "./kind.ts";

/** What RENAME moves. */
interface Moved {
  /** Not used for a collection. */
  readonly value: Int64 | Uint8Array;
  /** The absolute expiry time, or -1 if the entry does not expire. */
  readonly expiresAtMs: number;
  readonly collection?: MovedCollection | undefined;
}

/** Returns undefined if the key is too large. Throws OutOfSteps. */
function readMoved(state: State, name: KeyName, id: number): Moved | undefined {
  const expiresAtMs = expiresAt(state, id);
  if (!state.counters.collections.has(id)) return { value: state.counters.value(id), expiresAtMs };
  const collection = copyCollection(state, name, id);
  return collection && { value: 0, expiresAtMs, collection };
}

/** Returns the error if the entry breaks a rule or a limit under its new key. `hasRoom` is asked for a plain value. */
function refusalOfTarget(
  state: State,
  target: KeyName,
  { value, collection }: Moved,
  hasRoom: () => boolean,
): OutcomeValue | undefined {
  return state.context.exempt(exemptionsOfRename(state, target.key), () => {
    if (collection !== undefined) return refusalOfMoved(state, target, collection);
    const refusal = refusalOfEntry(state.counters, target, value) ?? (hasRoom() ? null : "OVERLOADED");
    return refusal === null ? undefined : refusalOfValue(state, target, value, refusal);
  });
}

/** Replaces the target. If its rule has windows, it expires with the current one. If it has a rate, it drains. */
function writeMoved(state: State, target: KeyName, { value, expiresAtMs, collection }: Moved): void {
  const { counters, lsn, index } = state;
  const replaced = counters.find(target.database, target.key);
  if (replaced >= 0 && (collection !== undefined || counters.collections.has(replaced)))
    counters.remove(replaced, lsn, index);
  // Ended holds on the replaced counter must not affect the new one.
  else if (replaced >= 0) counters.setHeldMark(replaced, null);
  const id =
    collection === undefined ? counters.ensure(target.database, target.key) : putMoved(state, target, collection);
  if (collection === undefined) counters.write(id, value, lsn, index);
  if (counters.rules.hasRates) counters.rates.start(id);
  if (counters.rates.drains(id)) counters.rates.alignEnd(id, expiresAtMs);
  else counters.setExpiry(id, expiryOfNew(state, id, expiresAtMs));
}

/** Returns the error if this key cannot be renamed, whatever the other key is. */
function refusalOfKey(state: State, database: number, key: Uint8Array): OutcomeValue | undefined {
  const { counters } = state;
  const ruled = refusalOfRules(state, [{ database, key }]);
  if (ruled !== undefined) return failure(ruled);
  const tooLarge = state.refusalOfLength(key);
  if (tooLarge !== null) return failure(tooLarge);
  const id = counters.find(database, key);
  return id < 0 ? failure("NOT_FOUND") : refusalOfGrants(state, id);
}

/** The ids of grants belong to the key, so a payment could be granted again under a new one. */
function refusalOfGrants({ counters }: State, id: number): OutcomeValue | undefined {
  if (id < 0 || !counters.grants.has(id)) return undefined;
  return failure("WRONG_TYPE", { type: "grant", key: counters.key(id), problem: "rename" });
}

type Refusal = Extract<OutcomeValue, { readonly type: "error" }>;

/**
 * Chooses the error of a RENAME, on one shard and on several. `source` and `target` are the outcomes of renaming each key
 * to itself. An absent target is no error, and a source whose name is too long is absent.
 */
export function refusalOfRenamedKeys(
  source: OutcomeValue | undefined,
  target: OutcomeValue | undefined,
): Refusal | undefined {
  const first = (code: Refusal["code"], ...outcomes: readonly (OutcomeValue | undefined)[]): Refusal | undefined =>
    outcomes.find((each): each is Refusal => each?.type === "error" && each.code === code);
  return (
    first("ONLY_UP", source, target) ??
    first("KEPT", source, target) ??
    first("KEY_TOO_LARGE", target) ??
    first("WRONG_TYPE", source, target) ??
    (source?.type === "error" ? { type: "error", code: "NOT_FOUND" } : undefined)
  );
}

/** Only a collection costs steps. Not Infinity, so that a counter is still renamed in a request that has none left. */
const stepsMax = 1_000_000;

/**
 * RENAME: ok | error NOT_FOUND, HELD. RENAMENX (ifAbsent): integer 1, or 0 if `target` exists. Moves value and
 * expiry; rules stay with their keys. The value must satisfy the rule of the target.
 */
const rename = define("rename", { ...keyFields, target: codec.bytes, ifAbsent: codec.flag }).writes({
  opcode: 28,
  on: "anything",
  stepsMax,
  keys({ key, target }, take) {
    take(key);
    take(target);
  },
  // It checks ONLYUP and KEEP itself, together with the other reasons to refuse a key.
  growsOnly: () => true,
  apply(state, { database, key, target, ifAbsent }) {
    const { counters } = state;
    const ofKeys = refusalOfRenamedKeys(refusalOfKey(state, database, key), refusalOfKey(state, database, target));
    if (ofKeys !== undefined) return ofKeys;
    const source = counters.find(database, key);
    const replaced = counters.find(database, target);
    if (compareBytes(key, target) === 0) return ifAbsent ? unmet(zero) : ok;
    const moved = readMoved(state, { database, key }, source);
    if (moved === undefined) return tooLargeToMove;
    if (counters.fields.hasFields(source) && keySlot(key) !== keySlot(target))
      state.context.copiedBytes += movedBytesOf(moved.collection as MovedCollection, 0);
    if (ifAbsent && replaced >= 0) return unmet(zero);
    const freedBytes = key.length + (replaced < 0 ? 0 : target.length + counters.textBytes(replaced));
    const refusal =
      refusalOfRemoval(counters, source) ??
      refusalOfRemoval(counters, counters.lookup(database, target, 0, target.length)) ??
      refusalOfTarget(state, { database, key: target }, moved, () => state.hasRoomFor(target.length - freedBytes));
    if (refusal !== undefined) return refusal;
    counters.remove(source, state.lsn, state.index);
    writeMoved(state, { database, key: target }, moved);
    return ifAbsent ? one : ok;
  },
});

/** The first half of a RENAME over shards: nil, or array [value, expiry time, encoded collection | nil]. */
const dump = define("dump", keyFields).reads({
  opcode: 79,
  on: "anything",
  stepsMax,
  returnsValues: () => true,
  keys: oneKey,
  evaluate(state, name) {
    const id = findForRead(state, name.database, name.key);
    if (id < 0) return nil;
    const moved = readMoved(state, name, id);
    if (moved === undefined) return tooLargeToMove;
    const { value, expiresAtMs, collection } = moved;
    return array([valueOutcome(value), integer(expiresAtMs), collection ? bytes(encodeMoved(collection)) : nil]);
  },
});

/**
 * Writes a whole entry, as `dump` has returned it for another key: the second half of a RENAME over shards.
 * Replaces the expiry too. If the expiry has passed, deletes the key. ok | error HELD, WRONG_TYPE.
 */
const putEntry = define("putEntry", {
  ...keyFields,
  value: valueCodec,
  expiresAtMs: codec.safeInteger,
  collection: codec.optional(movedCodec),
}).writes({
  opcode: 29,
  on: "anything",
  stepsMax,
  keys: oneKey,
  apply(state, operation) {
    const { counters } = state;
    const { database, key, expiresAtMs, collection } = operation;
    const text = typeof operation.value === "object" ? operation.value : undefined;
    const tooLarge = state.refusalOfLength(key, text);
    if (tooLarge !== null) return failure(tooLarge);
    const value = text === undefined ? operation.value : storedForm(text);
    const present = counters.find(database, key);
    const kept =
      refusalOfGrants(state, present) ?? refusalOfRemoval(counters, counters.lookup(database, key, 0, key.length));
    if (kept !== undefined) return kept;
    const { window, rate } = counters.rules.find(database, key);
    if (expiresAtMs >= 0 && expiresAtMs <= state.commandTimeMs && window === null && rate === null) {
      if (present >= 0) counters.remove(present, state.lsn, state.index);
      return ok;
    }
    const moved = { value, expiresAtMs: Math.max(-1, expiresAtMs), collection };
    const hasRoom = (): boolean => state.refusalOfStoring(present, database, key.length, value) === null;
    const refusal = refusalOfTarget(state, operation, moved, hasRoom);
    if (refusal !== undefined) return refusal;
    writeMoved(state, operation, moved);
    return ok;
  },
});

export const renameKinds = [rename, dump, putEntry];
