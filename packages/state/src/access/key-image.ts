/**
 * Images of keys: everything about a key that a script can notice. A script whose keys are on several shards runs on
 * their images, and its changes are written back (docs/design/transactions.md#cross-shard-scripts).
 */
import { ByteReader, ByteWriter, codec, type Int64, int64Saturate, lsn } from "@quipu/core";
import { listOf } from "@quipu/tables/common/codec-fields";
import { type CounterContent, maximumEnd, minimumEnd } from "@quipu/tables/common/counter-entry";
import { firstFieldDatabase } from "@quipu/tables/common/field-name";
import type { KeyName, Position } from "@quipu/tables/common/keys";
import { compareBytes } from "@quipu/tables/common/store-key";
import { storeGrants } from "@quipu/tables/counters/grant-list";
import { type Floors, floorsAbove, floorsCodec } from "@quipu/tables/rules/floors";
import { type RuleList, rulesCodec } from "@quipu/tables/rules/rule";
import { expiresAt } from "@quipu/tables/rules/window-entry";
import type { State } from "@quipu/tables/state";
import { changeCodec, type EntryChange } from "@quipu/tables/transactions/branch";
import { grantsForRead, valueForRead } from "./grant-ends.ts";
import { redoEntries } from "./key-changes.ts";
import { findForRead } from "./overdue.ts";

/** The size of all keys of a script with keys in several slots. Their images and changes must fit into one command. */
export const imagesBytesMax: number = 512 * 1024;
/** The size that a key or field counts besides its name and its string. */
const entryBytes = 64;
/** Steps to copy an entry into an image, or to write it back. */
export const entrySteps = 40;

export interface KeyImage {
  /** See {@link sizeOfKey}. Above {@link imagesBytesMax}, the image has no entries. */
  readonly bytes: number;
  /** The key, its fields by name, its own rule and its customer's period, as far as they exist. Versions are left out. */
  readonly entries: readonly EntryChange[];
  /** Amounts that reserve as much as all open holds on the key. Empty if it has none. */
  readonly held: readonly Int64[];
  /** The rules whose prefixes the key has. */
  readonly rules: RuleList;
  /** The floors whose prefixes the key has. They are encoded only if there are any, which needs feature level 3. */
  readonly floors: Floors;
}

const imageCodec = codec.struct<Omit<KeyImage, "floors">>({
  bytes: codec.varint,
  entries: listOf(changeCodec),
  held: listOf(codec.int64),
  rules: rulesCodec,
});

/** Stands for a counter's mark for holds, which stays on its shard. */
const someMark: Position = { lsn: lsn(0), index: 0 };

/** Returns the size of a key with its fields, or just more than `bytesMax`. Throws OutOfSteps. */
export function sizeOfKey(state: State, { database, key }: KeyName, bytesMax: number = imagesBytesMax): number {
  const { counters } = state;
  const id = findForRead(state, database, key);
  if (id < 0) return 0;
  const count = counters.fields.hasFields(id) ? counters.fields.count(id) : 0;
  let bytes = (1 + count) * entryBytes + key.length + counters.textBytes(id);
  if (count > 0 && bytes <= bytesMax) {
    state.budget.spend(2 * count);
    for (const field of fieldsOf(state, id)) bytes += counters.keyLength(field) + counters.textBytes(field);
  }
  return Math.min(bytes, bytesMax + 1);
}

/** Returns the fields of an entry, in an order that differs between replicas. */
export function fieldsOf({ counters: { fields } }: State, id: number): readonly number[] {
  return fields.hasFields(id) ? fields.lists.idsOf(fields.listOf(id)) : [];
}

/** Returns the image of a key, which is the same on every replica. Throws OutOfSteps. */
export function imageOf(state: State, name: KeyName): KeyImage {
  const { database, key } = name;
  const { version, rules: all } = state.counters.rules.listInForce;
  const bytes = sizeOfKey(state, name);
  state.budget.spend(all.length * (1 + (key.length >> 6)));
  const rules = all.filter((rule) => rule.database === database && rule.prefix.every((byte, at) => key[at] === byte));
  const id = bytes > imagesBytesMax ? -1 : findForRead(state, database, key);
  const entries = id < 0 ? [] : entriesOf(state, id, bytes);
  for (const each of [state.counters.keyRules.idOf(database, key), state.counters.periods.idFor(database, key)])
    if (each >= 0) entries.push(entryOf(state, each, null, -1));
  const floors = floorsAbove(state.counters.rules.floors, database, key);
  return { bytes, entries, held: heldOf(state, name), rules: { version, rules }, floors };
}

function entriesOf(state: State, id: number, bytes: number): EntryChange[] {
  const ids = fieldsOf(state, id);
  state.budget.spend((1 + ids.length) * entrySteps + (bytes >> 3));
  const fields = ids
    .map((each) => entryOf(state, each, null, -1))
    .sort((left, right) => compareBytes(left.key, right.key));
  return [entryOf(state, id, someMark, expiresAt(state, id)), ...fields];
}

function entryOf(state: State, id: number, heldMark: Position | null, expiresAtMs: number): EntryChange {
  const { counters } = state;
  // The image of a counter that drains must not change with time.
  const isOlder = !counters.rules.areWindowsSettled && counters.ruleOf(id).rate !== null;
  const drain =
    counters.rates.get(id) ?? (isOlder ? { changedAtMs: counters.rules.windowsSinceMs, remainder: 0 } : undefined);
  const content = {
    value: drain === undefined || counters.grants.has(id) ? valueForRead(state, id) : counters.storedValue(id),
    drain,
    collection: counters.collections.get(id),
    ordinal: counters.fields.ordinalOf(id),
    versionLsn: 0,
    versionIndex: 0,
    expiresAtMs,
    heldMark,
    warned: 0,
    grants: storeGrants(grantsForRead(state, id)),
  };
  return { database: counters.database(id), key: counters.key(id), wasRemoved: false, content };
}

function heldOf({ counters }: State, { database, key }: KeyName): readonly Int64[] {
  const id = counters.lookup(database, key, 0, key.length);
  if (id < 0 || counters.held.holds(id) === 0) return [];
  const amounts: Int64[] = [];
  for (const end of [minimumEnd, maximumEnd] as const) {
    // A sum may have 65 bits.
    let rest = BigInt(counters.held.sum(id, end));
    do {
      amounts.push(int64Saturate(rest));
      rest -= BigInt(int64Saturate(rest));
    } while (rest !== 0n);
  }
  return amounts;
}

const writer = new ByteWriter(256);

export function encodeImage(image: KeyImage): Uint8Array {
  writer.reset();
  imageCodec.write(writer, image);
  if (image.floors.length > 0) floorsCodec.write(writer, image.floors);
  return writer.copy();
}

export function decodeImage(bytes: Uint8Array): KeyImage {
  const reader = new ByteReader(bytes);
  return { ...imageCodec.read(reader), floors: reader.remaining > 0 ? floorsCodec.read(reader) : [] };
}

/** Applies the changes that a script has made to the present image of one key. Version index 0 means "as it is". */
export function writeBack(state: State, changes: readonly EntryChange[]): void {
  const { counters } = state;
  const own = changes.map(({ database, key, wasRemoved, content }): EntryChange => {
    const id = counters.find(database, key);
    // The script has created and deleted the key. The undo journal must see that, for clients that watch it.
    if (id < 0 && content === null && database < firstFieldDatabase) counters.ensure(database, key);
    // A field of a hash that was deleted earlier is in no image.
    const isReplaced = wasRemoved || (id >= 0 && counters.fields.isLeft(id));
    const kept = isReplaced ? -1 : id;
    return { database, key, wasRemoved: isReplaced, content: content && contentHere(state, kept, content) };
  });
  redoEntries(state, own);
}

/** Completes the content for entry `id`, or for a new one (-1), with what an image leaves out. */
function contentHere({ counters }: State, id: number, content: CounterContent): CounterContent {
  if (id < 0) return { ...content, heldMark: null };
  const { versionIndex, heldMark } = content;
  return {
    ...content,
    versionLsn: versionIndex === 0 ? counters.versionLsn(id) : -1,
    versionIndex: counters.versionIndex(id),
    heldMark: heldMark && counters.heldMark(id),
  };
}
