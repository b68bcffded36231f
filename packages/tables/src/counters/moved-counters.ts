/**
 * Moves keys and fields to another shard, in a split or a merge. There may be millions, so both copy them ahead, while
 * commands still change them.
 */
import { type Budget, ByteReader, ByteWriter, DecodeError } from "@quipu/core";
import type { Collections } from "../collections/collections.ts";
import type { HashFields } from "../collections/hash-fields.ts";
import { isDatabase, systemDatabase } from "../common/codec-fields.ts";
import { type CounterContent, readContent } from "../common/counter-entry.ts";
import { databaseEnd, isLeftoverDatabase } from "../common/field-name.ts";
import { type Position, samePosition } from "../common/keys.ts";
import { EntryCursor, writeEntry } from "../common/store-entry.ts";
import { storeKeyHeadBytes } from "../common/store-key.ts";
import type { LargeTable } from "../storage/copied-entries.ts";
import { EarlyCopy } from "../storage/early-copy.ts";
import type { SlotLists } from "../storage/slot-lists.ts";
import type { StateTable } from "../storage/state-table.ts";
import {
  entriesAtOnce,
  importedSlot,
  type MergeTarget,
  type TableExport,
  type TableMerge,
} from "../storage/table-merge.ts";
import type { SplitChild, TableSplit } from "../storage/table-split.ts";
import { pageOf } from "./key-page.ts";

/** The members of the counter store that this file uses. */
interface Counters extends Pick<StateTable, "entries">, LargeTable {
  readonly fields: HashFields;
  readonly collections: Collections;
  find(database: number, bytes: Uint8Array, start: number): number;
  lookup(database: number, bytes: Uint8Array, start: number, end: number): number;
  isPresent(id: number): boolean;
  database(id: number): number;
  slot(id: number): number;
  keyLength(id: number): number;
  heldMark(id: number): Position | null;
  slotLists(database: number): SlotLists | undefined;
  writeEntry(id: number, out: ByteWriter): void;
  create(database: number, bytes: Uint8Array, start: number, end: number, found: number): number;
  restore(id: number, image: { readonly content: CounterContent; readonly link: null }): void;
  dropAlone(id: number): void;
}

/** The counters that one record discards: a few milliseconds. */
const discardedMax = 4_000;

const reader = new ByteReader();

function findStored(counters: Counters, storeKey: Uint8Array): number {
  return counters.find(storeKey[3] as number, storeKey, storeKeyHeadBytes);
}

/** Keys move with their slots. Those of the system database stay in the first shard, whatever their slots are. */
export function splitCounters(counters: Counters, child: SplitChild, twin: Counters): TableSplit {
  const [buffer, entry] = [new ByteWriter(), new EntryCursor()];
  const copy = new EarlyCopy({
    table: counters,
    leaves: (id) => counters.database(id) !== systemDatabase && child.slots.has(counters.slot(id)),
    copy(id) {
      buffer.truncate(0);
      counters.writeEntry(id, buffer);
      entry.moveTo(buffer.buffer, 0, buffer.length);
      child.put(entry.key, entry.value);
      return buffer.length;
    },
    takeBack: (key) => twin.drop(findStored(twin, key)),
  });
  return {
    prepare(count) {
      // First sweep the departed entries of an earlier split or a flush, because a table has only one set of them.
      const left = counters.departed?.sweep(count) ?? count;
      return left > 0 ? copy.next(left) : left;
    },
    close: () => copy.close(),
    finish() {
      for (let database = 0; database < databaseEnd; database++)
        if (database !== systemDatabase) counters.slotLists(database)?.clear(child.slots);
      copy.copied.depart();
    },
  };
}

export function mergeCounters(counters: Counters): TableMerge {
  return {
    export: ({ out }) => exportCounters(counters, out),
    import(entry, target) {
      importedSlot(entry, target);
      importCounter(counters, entry);
    },
    discard: (target) => discardCounters(counters, target),
  };
}

function exportCounters(counters: Counters, out: ByteWriter): TableExport {
  /** The store keys of counters that have changed since they were sent. They may be deleted by now. */
  const changedKeys: Uint8Array[] = [];
  /** False for the remains of a deleted hash, and for the shard's own notes in the system database. */
  const isLive = (id: number): boolean => {
    const database = counters.database(id);
    return database !== systemDatabase && !isLeftoverDatabase(database) && !counters.fields.isLeft(id);
  };
  const copy: EarlyCopy = new EarlyCopy({
    table: counters,
    leaves: isLive,
    copy(id) {
      const [before, hash] = [out.length, counters.fields.ownerOf(id)];
      if (hash >= 0) copy.copyNow(hash);
      counters.writeEntry(id, out);
      return out.length - before;
    },
    takeBack: (key) => void changedKeys.push(key),
  });
  return {
    writeChanged() {
      for (const key of changedKeys.splice(0)) {
        const id = findStored(counters, key);
        if (id >= 0 && isLive(id)) copy.copyNow(id);
        else writeEntry(out, key, undefined);
      }
      copy.next(1);
    },
    writeNext: () => copy.advance(entriesAtOnce) <= 0,
    writeNow: (id) => void copy.copyNow(id),
    close: () => copy.close(),
  };
}

/** A hash comes before its fields, and takes them with it when it is deleted or replaced. */
function importCounter(counters: Counters, entry: EntryCursor): void {
  const { bytes, keyStart, keyEnd, isDeletion } = entry;
  reader.reset(bytes, entry.valueStart, entry.end);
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
function isSameKey(counters: Counters, id: number, { collection, heldMark }: CounterContent): boolean {
  if (counters.collections.typeOf(id) !== (collection?.type ?? "string")) return false;
  if (counters.fields.hasFields(id) !== (collection?.packed.length === 0)) return false;
  const mark = counters.heldMark(id);
  return mark === null || (heldMark !== null && samePosition(mark, heldMark));
}

function discardCounters(counters: Counters, { merge, budget }: MergeTarget): boolean {
  let left = discardedMax;
  for (let database = 0; database < databaseEnd; database++) {
    const lists = counters.slotLists(database);
    if (lists === undefined || database === systemDatabase) continue;
    for (const [first, last] of merge.sourceSlots.ranges)
      for (let slot = first; slot <= last && left > 0; slot++) left = discardList(counters, budget, lists, slot, left);
  }
  return left > 0;
}

/** Removes about `count` entries of a slot or a hash, the same ones on every replica. Returns the rest of `count`. */
function discardList(counters: Counters, budget: Budget, lists: SlotLists, list: number, count: number): number {
  if (lists.sizeOf(list) === 0) return count;
  const { fields } = counters;
  budget.begin();
  const { ids } = pageOf({ counters, budget }, lists, list, 0, { keys: count, bytes: Infinity, isEmpty: true });
  let left = count - ids.length;
  // Each hash of the page gets the same share, because their order differs between replicas.
  const share = Math.ceil(discardedMax / ids.length);
  for (const id of ids) {
    if (fields.hasFields(id)) left -= share - discardList(counters, budget, fields.lists, fields.listOf(id), share);
    if (!fields.hasFields(id) || fields.count(id) === 0) counters.dropAlone(id);
  }
  return lists.sizeOf(list) === 0 ? left : Math.min(left, 0);
}
