/**
 * Adds the entries of a merge's source to the tables of its target, and removes them if the attempt fails
 * (docs/design/sharding.md#merges).
 */
import { databaseEnd } from "@quipu/tables/common/field-name";
import { ByteReader, DecodeError } from "@quipu/core";
import { keySlot, type ShardMerge } from "@quipu/routing";
import { isDatabase, systemDatabase } from "@quipu/tables/common/codec-fields";
import { type CounterContent, readContent } from "@quipu/tables/common/counter-entry";
import { samePosition } from "@quipu/tables/common/keys";
import type { ImportStep } from "@quipu/tables/common/merge-command";
import { EntryCursor } from "@quipu/tables/common/store-entry";
import { storeKeyHeadBytes } from "@quipu/tables/common/store-key";
import { importMeta, metaPrefix } from "@quipu/tables/meta-entry";
import { closedHoldPrefix, isRetainedPrefix } from "@quipu/tables/retained/retained-entry";
import type { State } from "@quipu/tables/state";
import type { SlotLists } from "@quipu/tables/storage/slot-lists";
import { pageOf } from "../access/key-search.ts";
import { joinReplies } from "../apply/apply-session.ts";

/** The counters that one record discards: a few milliseconds. */
const discardedMax = 4_000;
/** The steps (budget.ts) that take as long as the import of a byte. */
const stepsPerByte = 0.25;

const reader = new ByteReader();

/** Imports the entries that the step completes, and returns the beginning of the next one. Throws DecodeError. */
export function importEntries(state: State, rest: Uint8Array, step: ImportStep): Uint8Array {
  const bytes = new Uint8Array(rest.length + step.entries.length);
  bytes.set(rest);
  bytes.set(step.entries, rest.length);
  state.budget.worked(Math.ceil(step.entries.length * stepsPerByte));
  const entry = new EntryCursor();
  let at = 0;
  for (; isWhole(entry, bytes, at); at = entry.end) {
    if (!state.needsEntry(entry)) continue;
    reader.reset(bytes, entry.valueStart, entry.end);
    if (entry.prefix === state.counters.prefix) importCounter(state, ownedBy(state, entry));
    else if (isRetainedPrefix(entry.prefix)) importRetained(state, ownedBy(state, entry), step);
    else if (entry.prefix === state.holds.prefix) importHold(state, ownedBy(state, entry));
    else importOther(state, entry);
  }
  if (step.isLast && at < bytes.length) throw new DecodeError("the last entry is incomplete");
  return bytes.slice(at);
}

function isWhole(entry: EntryCursor, bytes: Uint8Array, at: number): boolean {
  try {
    if (at < bytes.length) entry.moveTo(bytes, at, bytes.length);
    return at < bytes.length;
  } catch (error) {
    if (error instanceof DecodeError) return false;
    throw error;
  }
}

function ownedBy(state: State, entry: EntryCursor): EntryCursor {
  if (!state.isImporting(entry.slot)) throw new DecodeError(`slot ${entry.slot} is not being imported`);
  return entry;
}

/** A hash comes before its fields, and takes them with it when it is deleted or replaced. */
function importCounter({ counters }: State, { bytes, keyStart, keyEnd, isDeletion }: EntryCursor): void {
  const [database, start] = [bytes[keyStart + 3] as number, keyStart + storeKeyHeadBytes];
  if (!isDatabase(database) || database === systemDatabase) throw new DecodeError(`no database ${database}`);
  const content = isDeletion ? undefined : readContent(reader);
  const { fields } = counters;
  let id = counters.lookup(database, bytes, start, keyEnd);
  if (id >= 0 && counters.isPresent(id) && (content === undefined || !isSameKey(counters, id, content))) {
    if (fields.hasFields(id)) for (const field of fields.lists.idsOf(fields.listOf(id))) counters.dropAlone(field);
    counters.dropAlone(id);
    id = counters.lookup(database, bytes, start, keyEnd);
  }
  if (content === undefined) return;
  if (id < 0 || !counters.isPresent(id)) id = counters.create(database, bytes, start, keyEnd, id);
  counters.restore(id, { content, link: null });
}

/** False if the source has made the key anew, so that the fields or holds of the entry do not belong to the content. */
function isSameKey(counters: State["counters"], id: number, { collection, heldMark }: CounterContent): boolean {
  if (counters.collections.typeOf(id) !== (collection?.type ?? "string")) return false;
  if (counters.fields.hasFields(id) !== (collection?.packed.length === 0)) return false;
  const mark = counters.heldMark(id);
  return mark === null || (heldMark !== null && samePosition(mark, heldMark));
}

function importHold({ holds, failpoint }: State, entry: EntryCursor): void {
  const [database, name] = [entry.key[3] as number, entry.key.slice(storeKeyHeadBytes)];
  holds.drop(database, name);
  if (!entry.isDeletion && failpoint !== "merge-forgets-holds") holds.putImage(database, name, entry.value.slice());
}

function importRetained({ retained, holds, failpoint }: State, entry: EntryCursor, step: ImportStep): void {
  if (failpoint === "merge-forgets-requests") return;
  retained.import(entry, step.postponedMs, (firstOfName, payload, out) => {
    if (entry.prefix === closedHoldPrefix) holds.closed.importHead(firstOfName, payload, step.flushes, out);
  });
}

function importOther(state: State, entry: EntryCursor): void {
  const { counters, locks, sessions, decisions, fencingTokens, warnings, failpoint } = state;
  const { slot, key } = entry;
  // Tables may keep views of their entries, which must not keep the whole step in memory.
  reader.reset(entry.value.slice());
  switch (entry.prefix) {
    case metaPrefix:
      return importMeta(state, reader);
    case counters.rules.prefix:
      return counters.rules.import(reader);
    case counters.removals.prefix:
      return counters.removals.import(slot, reader, state.merge.imported as ShardMerge);
    case fencingTokens.prefix:
      return failpoint === "merge-forgets-tokens"
        ? undefined
        : fencingTokens.load(ownedBy(state, entry).slot, key, reader);
    case decisions.prefix:
      return decisions.import(slot, key, reader);
    case sessions.prefix:
      return sessions.import(key, reader, failpoint === "merge-keeps-one-share" ? (own) => own : joinReplies);
    case warnings.prefix:
      return warnings.import(ownedBy(state, entry).slot, key, reader, state.lsn);
    case locks.prefix:
      return locks.load(ownedBy(state, entry).slot, key, reader);
    default:
      throw new DecodeError(`entries with prefix ${entry.prefix} are not imported`);
  }
}

/**
 * Removes a slice of the imported entries that may be out of date. Returns true if none are left. The others, such as
 * idempotency keys, state facts that stay true.
 */
export function discardImported(state: State): boolean {
  const { counters, holds, locks, warnings } = state;
  const importing = state.merge.imported;
  if (importing === undefined) return true;
  for (let id = 0; id < holds.idLimit; id++) {
    if (holds.isPresent(id) && holds.isImported(id)) holds.dropEntry(id);
  }
  for (let id = 0; id < locks.entries.idLimit; id++) {
    if (locks.entries.isPresent(id) && state.isImporting(keySlot(locks.entries.item(id).name.key))) locks.drop(id);
  }
  for (let id = 0; id < warnings.entries.idLimit; id++) {
    const slot = warnings.entries.isPresent(id) ? warnings.slotOf(id) : undefined;
    if (slot !== undefined && state.isImporting(slot)) warnings.drop(id);
  }
  let left = discardedMax;
  for (let database = 0; database < databaseEnd; database++) {
    const lists = counters.slotLists(database);
    if (lists === undefined || database === systemDatabase) continue;
    for (const [first, last] of importing.sourceSlots.ranges)
      for (let slot = first; slot <= last && left > 0; slot++) left = discardList(state, lists, slot, left);
  }
  return left > 0;
}

/** Removes about `count` entries of a slot or a hash, the same ones on every replica. Returns the rest of `count`. */
function discardList(state: State, lists: SlotLists, list: number, count: number): number {
  if (lists.sizeOf(list) === 0) return count;
  const { counters, budget } = state;
  const { fields } = counters;
  budget.begin();
  const { ids } = pageOf(state, lists, list, 0, { keys: count, bytes: Infinity, isEmpty: true });
  let left = count - ids.length;
  // Each hash of the page gets the same share, because their order differs between replicas.
  const share = Math.ceil(discardedMax / ids.length);
  for (const id of ids) {
    if (fields.hasFields(id)) left -= share - discardList(state, fields.lists, fields.listOf(id), share);
    if (!fields.hasFields(id) || fields.count(id) === 0) counters.dropAlone(id);
  }
  return lists.sizeOf(list) === 0 ? left : Math.min(left, 0);
}
