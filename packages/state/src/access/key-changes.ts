/**
 * The prepared changes of a key on which a transaction has an exclusive intent. `prepare` reads them from the undo
 * journal, and `finish` redoes them. Nobody else changes the key in between, so redoing them cannot fail.
 */
import { type CounterContent, collectionValue } from "@quipu/tables/common/counter-entry";
import { firstFieldDatabase, hashNameOf, isLeftoverDatabase } from "@quipu/tables/common/field-name";
import { type KeyName, keyText } from "@quipu/tables/common/keys";
import { keyOfReceipt } from "@quipu/tables/holds/receipt";
import type { State } from "@quipu/tables/state";
import type { EntryChange, HoldChange, KeyChanges, ReservedRoom } from "@quipu/tables/transactions/branch";
import { putContent } from "./put-content.ts";

interface Found {
  readonly entries: EntryChange[];
  readonly holds: HoldChange[];
  readonly room: { keys: number; bytes: number };
}

/** Returns the changes under the innermost journal, and the room that they need, by {@link keyText} of their key. */
export function changesInJournal(state: State): Map<string, KeyChanges & { readonly room: ReservedRoom }> {
  const { counters, holds, journal } = state;
  const found = new Map<string, Found>();
  const under = ({ database, key }: KeyName): Found => {
    const text = keyText(database, key);
    const known = found.get(text) ?? { entries: [], holds: [], room: { keys: 0, bytes: 0 } };
    found.set(text, known);
    return known;
  };
  for (const [id, { before, wasRemoved }] of journal.changedCounters) {
    const database = counters.database(id);
    // Skip leftovers: redoing the removal of the hash creates its leftover again.
    if (isLeftoverDatabase(database)) continue;
    const name = { database, key: counters.key(id) };
    const exists = counters.isPresent(id) && !counters.fields.isLeft(id);
    const content = exists ? counters.content(id) : null;
    const { entries, room } = under(database >= firstFieldDatabase ? hashNameOf(name) : name);
    entries.push({ database, key: name.key, wasRemoved: wasRemoved || !exists, content });
    const isNew = exists && before === null;
    room.keys += Number(isNew);
    room.bytes += Math.max(0, textBytes(content) - textBytes(before?.content ?? null) + (isNew ? name.key.length : 0));
  }
  for (const id of journal.changedHolds.keys()) {
    // A hold is removed only when it is due, and that happens without this transaction too.
    const image = holds.image(id);
    if (image === null) continue;
    const [database, name] = [holds.database(id), holds.briefName(id)];
    const counter = keyOfReceipt(name);
    under({ database, key: counter ?? name }).holds.push({ name: counter === undefined ? null : name, image });
  }
  return found;
}

/** Returns the size of the names, texts and holds that a branch would store for these changes. */
export function bytesOfChanges(changes: Iterable<KeyChanges>): number {
  let bytes = 0;
  for (const { entries, holds } of changes) {
    for (const { name, image } of holds) bytes += (name?.length ?? 0) + image.length;
    for (const { key, content } of entries) bytes += key.length + textBytes(content);
  }
  return bytes;
}

function textBytes(content: CounterContent | null): number {
  if (content?.collection) return content.collection.packed.length;
  return typeof content?.value === "object" ? content.value.length : (content?.grants?.list.length ?? 0);
}

/**
 * Redoes the changes of one key at the current position. The caller must drop the holds that change before, and restore
 * them afterwards.
 */
export function redoEntries(state: State, entries: readonly EntryChange[]): void {
  for (const change of entries) if (change.wasRemoved && !isOfField(change)) redoRemoval(state, change);
  for (const change of entries) if (change.wasRemoved && isOfField(change)) redoRemoval(state, change);
  // Fields and the rule come first: the first field creates its hash, which then gets its expiry.
  for (const change of entries)
    if (change.content !== null && isOfField(change)) redoContent(state, change, change.content);
  for (const change of entries)
    if (change.content !== null && !isOfField(change)) redoContent(state, change, change.content);
  state.counters.fields.removeEmptied(state.lsn, state.index);
}

function isOfField({ database }: KeyName): boolean {
  return database >= firstFieldDatabase;
}

function redoRemoval({ counters, lsn, index }: State, { database, key }: KeyName): void {
  const id = counters.find(database, key);
  if (id >= 0) counters.remove(id, lsn, index);
  // The transaction has created and deleted the key. Clients that watch it have to see a change.
  else if (database < firstFieldDatabase) counters.removals.add({ database, key }, lsn, index);
}

function redoContent(state: State, { database, key }: KeyName, content: CounterContent): void {
  const { counters } = state;
  const { versionLsn, versionIndex } = content;
  const before = counters.find(database, key);
  const isSameVersion =
    before >= 0 && counters.versionLsn(before) === versionLsn && counters.versionIndex(before) === versionIndex;
  // The change gets the current position as its version. With that of the prepare, readers of events that are already
  // past it would miss the change.
  putContent(state, database, key, content);
  const id = counters.find(database, key);
  counters.setGrants(id, content.grants);
  // A hold only marks its counter, which does not change the version.
  if (isSameVersion) counters.setVersion(id, versionLsn, versionIndex);
  // A hash keeps the birth that it has just been given. A counter with open holds was not removed, and still has its
  // mark.
  if (content.value !== collectionValue && counters.held.holdsByMark(id) === 0)
    counters.setHeldMark(id, content.heldMark);
}
