/** Moves open holds to another shard, in a split or a merge. */
import { keySlot, type SlotSet } from "@quipu/routing";
import { writeEntry } from "../common/store-entry.ts";
import { compareBytes, makeStoreKey, storeKeyHeadBytes } from "../common/store-key.ts";
import type { ChangeTracker, TrackedEntries } from "../storage/change-tracker.ts";
import { importedSlot, type MergeSource, type TableExport, type TableMerge } from "../storage/table-merge.ts";
import type { SplitChild, TableSplit } from "../storage/table-split.ts";
import { type HoldContent, idOfPart, type Portion, portionsOf, spreadHold } from "./hold.ts";

/** The members of the hold store that this file uses. */
interface Holds extends TrackedEntries {
  readonly prefix: number;
  readonly idLimit: number;
  readonly tracker: ChangeTracker;
  readonly lostNames: { sweep(count: number): number };
  find(database: number, name: Uint8Array): number;
  database(id: number): number;
  name(id: number): Uint8Array;
  content(id: number): HoldContent;
  counterOf(database: number, key: Uint8Array, portion: Portion): number;
  isImported(id: number): boolean;
  image(id: number): Uint8Array | null;
  storeValueWith(id: number, content: HoldContent): Uint8Array;
  putImage(database: number, name: Uint8Array, image: Uint8Array): void;
  drop(database: number, name: Uint8Array): void;
  dropEntry(id: number): void;
}

/** A hold is in the slot of its id. If its counters are in both halves, it gets parts. */
export function splitHolds(holds: Holds, { slots: leaving, put }: SplitChild): TableSplit {
  const leaves = (name: Uint8Array): boolean => leaving.has(keySlot(name));
  return {
    prepare: (count) => holds.lostNames.sweep(count),
    copy(id) {
      const content = contentToCut(holds, leaving, id);
      if (content === undefined) {
        if (!leaves(holds.name(id)) || isReplacedPart(holds, leaving, id)) return false;
        put(holds.storeKey(id), holds.storeValue(id));
        return true;
      }
      for (const { name, content: own } of spreadHold(holds.name(id), content))
        if (leaves(name)) put(storeKeyOf(holds, id, name), holds.storeValueWith(id, own));
      return true;
    },
    cut(id) {
      const [database, name, content] = [holds.database(id), holds.name(id), contentToCut(holds, leaving, id)];
      if (content === undefined && !leaves(name)) return false;
      const entries = content === undefined ? [] : spreadHold(name, content);
      const staying = entries
        .filter((entry) => !leaves(entry.name))
        .map((entry) => ({ name: entry.name, image: holds.storeValueWith(id, entry.content) }));
      holds.drop(database, name);
      for (const entry of entries) holds.drop(database, entry.name);
      for (const entry of staying) holds.putImage(database, entry.name, entry.image);
      return true;
    },
  };
}

/** True if a split would do more to the entry than to leave it in its slot. */
export function isChangedBySplit(holds: Holds, leaving: SlotSet, id: number): boolean {
  return contentToCut(holds, leaving, id) !== undefined || isReplacedPart(holds, leaving, id);
}

/**
 * Returns the content of a hold with counters in both halves. Undefined if it is all in one half, or already has parts.
 */
function contentToCut(holds: Holds, leaving: SlotSet, id: number): HoldContent | undefined {
  const content = holds.content(id);
  if (content.spread !== null) return undefined;
  const leaves = leaving.has(keySlot(holds.name(id)));
  return content.amounts.some(({ key }) => leaving.has(keySlot(key)) !== leaves) ? content : undefined;
}

/**
 * True if the entry is an old part that the split replaces. A part ends a little after its primary, and is remembered
 * longer, so its id may belong to a new hold. If the split gives that hold a part of the same name, the old part is
 * dropped.
 */
function isReplacedPart(holds: Holds, leaving: SlotSet, id: number): boolean {
  const name = holds.name(id);
  const holdName = idOfPart(name);
  if (holdName === undefined) return false;
  const hold = holds.find(holds.database(id), holdName);
  const content = hold < 0 ? undefined : contentToCut(holds, leaving, hold);
  return content !== undefined && spreadHold(holdName, content).some((entry) => compareBytes(entry.name, name) === 0);
}

function storeKeyOf(holds: Holds, id: number, name: Uint8Array): Uint8Array {
  const key = makeStoreKey(holds.prefix, keySlot(name), holds.database(id), name.length);
  key.set(name, storeKeyHeadBytes);
  return key;
}

export function mergeHolds(holds: Holds): TableMerge {
  return {
    export: (source) => exportHolds(holds, source),
    import(entry, target) {
      importedSlot(entry, target);
      const [database, name] = [entry.key[3] as number, entry.key.slice(storeKeyHeadBytes)];
      holds.drop(database, name);
      if (!entry.isDeletion) holds.putImage(database, name, entry.value.slice());
    },
    discard() {
      for (let id = 0; id < holds.idLimit; id++) if (holds.isPresent(id) && holds.isImported(id)) holds.dropEntry(id);
      return true;
    },
  };
}

function exportHolds(holds: Holds, { out, sendCounter }: MergeSource): TableExport {
  /** The ids of the holds that were never looked at. Holds beyond the end count as changed, so it is always reached. */
  const unseen = { next: 0, end: Infinity };
  /** The other ids whose holds have changed, each with the store key under which it was sent, if it was. */
  const changed = new Map<number, Uint8Array | undefined>();
  /** A hold comes after its counters, because it takes its amounts from them when it arrives. */
  const write = (id: number): void => {
    const image = holds.image(id);
    if (image === null) return;
    for (const amount of holds.content(id).amounts) {
      for (const portion of portionsOf(amount)) {
        const counter = holds.counterOf(holds.database(id), amount.key, portion);
        if (counter >= 0) sendCounter(counter);
      }
    }
    writeEntry(out, holds.storeKey(id), image);
  };
  return {
    writeChanged() {
      for (const key of changed.values()) if (key !== undefined) writeEntry(out, key, undefined);
      for (const id of changed.keys()) write(id);
      changed.clear();
    },
    writeNext(hasRoom) {
      unseen.end = Math.min(unseen.end, holds.idLimit);
      const hasWork = unseen.next < unseen.end;
      while (unseen.next < unseen.end && hasRoom()) write(unseen.next++);
      return hasWork;
    },
    close: holds.tracker.listen((id) => {
      if ((id >= unseen.next && id < unseen.end) || changed.has(id)) return;
      changed.set(id, holds.isPresent(id) ? holds.storeKey(id) : undefined);
    }),
  };
}
