/**
 * Tracks the fields of each hash. Fields are counters (field-name.ts). The hash itself is an entry under its key, which
 * exists as long as it has fields. It has the expiry, and its version changes with each change of a field.
 * A large set or sorted set is a hash for this module: its fields are its pages.
 *
 * A hash may have millions of fields, so deleting it does not touch them. Their list moves to a *leftover*, an entry
 * that is due at once, and each record removes some of its fields, just as it ends expired keys
 * (docs/design/state-machine.md#expiry). No command sees them meanwhile, even if there is a new hash under the same
 * key.
 */
import { ByteReader, DecodeError, type Int64, type Lsn } from "@quipu/core";
import { type Collection, collectionValue, inFields, type KeyType } from "../common/counter-entry.ts";
import {
  clientDatabaseOf,
  fieldOf,
  firstFieldDatabase,
  hashKeyEnd,
  hashKeyStart,
  hashNameOf,
  isLeftoverDatabase,
  isListedBySlot,
  leftoverName,
} from "../common/field-name.ts";
import { keyText, type Position } from "../common/keys.ts";
import type { ByteTable } from "../storage/byte-table.ts";
import { Float64Column, Int32Column } from "../storage/columns.ts";
import { fieldFlags, fieldNextOfSlot, fieldPreviousOfSlot, hasOrdinal, isOfHash } from "../storage/counter-fields.ts";
import { positionEnd, SlotLists } from "../storage/slot-lists.ts";

/** The methods of the counter table that this module uses. */
interface Store {
  readonly tracker: { beforeChange(id: number): void };
  readonly collections: { typeOf(id: number): KeyType };
  setCollection(id: number, collection: Collection): void;
  find(database: number, bytes: Uint8Array, start?: number, end?: number): number;
  ensure(database: number, key: Uint8Array): number;
  isPresent(id: number): boolean;
  database(id: number): number;
  key(id: number): Uint8Array;
  versionLsn(id: number): number;
  versionIndex(id: number): number;
  setValue(id: number, value: Int64 | Uint8Array): void;
  setVersion(id: number, lsn: number, index: number): void;
  setExpiry(id: number, timeMs: number): void;
  remove(id: number, lsn: number, index: number): void;
  drop(id: number): void;
}

/** The fields of a leftover that are removed next, in reverse order. */
interface Ending {
  list: number;
  /** Fields before this position are gone, or in `ids`. */
  from: number;
  ids: number[];
  /** The field that is being removed. */
  removing: number;
}

/** The place of an entry in a hash, as the undo journal saves it. */
export interface HashLink {
  readonly list: number;
  /** The birth of the hash if the entry owns the list, as a hash or a leftover. Null for a field. */
  readonly birth: Position | null;
}

/** The size up to which a hash keeps its fields in the order of insertion: Redis' default for `hash-max-listpack-entries`. */
export const orderedFieldsMax = 512;

const newHash: Collection = { type: "hash", packed: inFields };

export class HashFields {
  /** Deleted hashes that still have fields. */
  leftovers = 0;
  /** Called when a leftover is created. */
  leftoverCame: () => void = () => undefined;
  readonly lists: SlotLists;
  readonly #store: Store;
  readonly #table: ByteTable;
  /** By id of a field, a hash or a leftover: the number of its list plus one. */
  readonly #listOf = new Int32Column();
  /**
   * By list: the hash or leftover that owns it. -1 if the list is free, or its owner has moved to another shard before
   * its fields.
   */
  readonly #owners: number[] = [];
  /** By list: the first version of the hash. Later fields of the same name are newer, earlier ones are older. */
  readonly #births = new Float64Column(2);
  /** By id of a field that has one. */
  readonly #ordinals = new Float64Column();
  /** By list: one more than its highest ordinal, or 0 if that is not known. */
  readonly #nextOrdinals = new Float64Column();
  /** Lists that were free when they were added here. A rollback may have given them back to their owners since. */
  readonly #free: number[] = [];
  /** By list: true if it is in `#free`. */
  readonly #isListedFree: boolean[] = [];
  /** Hashes that may have no fields any more. */
  #emptied: number[] = [];
  #ending: Ending = { list: -1, from: 0, ids: [], removing: -1 };
  /** The fields that the running script has written. Undefined if no script runs. */
  #inScript: number[] | undefined;
  /** The fields and leftovers that were loaded, in any order. Undefined if no load is in progress. */
  #loaded: number[] | undefined;

  /** `table` is that of the store. Fields are in no slot list, so their lists reuse the same words of an entry. */
  constructor(store: Store, table: ByteTable) {
    this.#store = store;
    this.#table = table;
    this.lists = new SlotLists(table, fieldNextOfSlot, fieldPreviousOfSlot, 0);
  }

  // Reading

  /** True if the entry is a hash, or a set or sorted set that is not packed. */
  hasFields(id: number): boolean {
    const list = this.#listOf.get(id) - 1;
    return list >= 0 && this.#owners[list] === id && !isLeftoverDatabase(this.#store.database(id));
  }

  /** The list of a hash in {@link HashFields.lists}. */
  listOf(id: number): number {
    return this.#listOf.get(id) - 1;
  }

  /** The number of fields of a hash. */
  count(id: number): number {
    return this.lists.sizeOf(this.listOf(id));
  }

  /** Returns the hash or leftover of a field, or -1 if the entry is not a field. */
  ownerOf(id: number): number {
    const list = this.listOf(id);
    const owner = list < 0 ? -1 : (this.#owners[list] as number);
    return owner === id ? -1 : owner;
  }

  /** True if the hash of the field was deleted. */
  isLeft(id: number): boolean {
    const owner = this.ownerOf(id);
    return owner >= 0 && isLeftoverDatabase(this.#store.database(owner));
  }

  /**
   * Copies the name of the field `id` into `target` at `at`. `from` is the offset of the name in the key of the entry.
   */
  copyName(id: number, target: Uint8Array, at: number, from: number): void {
    this.#table.copyKey(id, target, at, from);
  }

  /** Returns the position at which a hash was created; null for other entries. */
  birth(id: number): Position | null {
    // Check the database first: it is in the entry, so checkpoints read no other memory for the many fields.
    if (this.#store.database(id) >= firstFieldDatabase) return null;
    return this.hasFields(id) ? this.#birthOf(this.listOf(id)) : null;
  }

  #birthOf(list: number): Position {
    return { lsn: this.#births.get(list) as Lsn, index: this.#births.get(list, 1) };
  }

  /** See {@link CounterContent}. */
  ordinalOf(id: number): number {
    return (this.#table.entries.word(id, fieldFlags) & hasOrdinal) === 0 ? 0 : this.#ordinals.get(id);
  }

  // Changes, which come from the store

  setOrdinal(id: number, ordinal: number): void {
    if (ordinal === this.ordinalOf(id)) return;
    this.#store.tracker.beforeChange(id);
    const { entries } = this.#table;
    entries.setWord(id, fieldFlags, (entries.word(id, fieldFlags) & ~hasOrdinal) | (ordinal > 0 ? hasOrdinal : 0));
    this.#ordinals.ensure(id);
    this.#ordinals.set(id, ordinal);
    if (this.listOf(id) >= 0) this.#nextOrdinals.set(this.listOf(id), 0);
  }

  #putLast(id: number, list: number): void {
    let next = this.#nextOrdinals.get(list);
    if (next === 0) for (const field of this.lists.idsOf(list)) next = Math.max(next, this.ordinalOf(field) + 1);
    this.setOrdinal(id, next);
    this.#nextOrdinals.set(list, next + 1);
  }

  /** Sets the birth of a hash or leftover. Does nothing for a field, whose `birth` is null. */
  setBirth(id: number, birth: Position | null): void {
    if (birth === null) return;
    const { lsn, index } = birth;
    const list = this.listOf(id);
    this.#births.ensure(list);
    this.#births.set(list, lsn);
    this.#births.set(list, index, 1);
  }

  /** Makes the entry a hash or a leftover without fields, unless it is one. */
  open(id: number): void {
    if (this.#listOf.get(id) !== 0) return;
    this.#own(id, this.#takeFreeList());
    this.setBirth(id, { lsn: 0 as Lsn, index: 0 });
  }

  #takeFreeList(): number {
    for (let list = this.#free.pop(); list !== undefined; list = this.#free.pop()) {
      this.#isListedFree[list] = false;
      if (this.#isFree(list)) return list;
    }
    this.#isListedFree.push(false);
    return this.#owners.length;
  }

  #isFree(list: number): boolean {
    return this.#owners[list] === -1 && this.lists.sizeOf(list) === 0;
  }

  #releaseIfFree(list: number): void {
    if (!this.#isFree(list) || this.#isListedFree[list] === true) return;
    this.#isListedFree[list] = true;
    this.#free.push(list);
  }

  #own(id: number, list: number): void {
    this.#owners[list] = id;
    this.#assign(id, list);
    if (isLeftoverDatabase(this.#store.database(id))) this.leftovers++;
    this.#nextOrdinals.ensure(list);
    this.#nextOrdinals.set(list, 0);
    if (this.#ending.list === list) this.#ending.list = -1;
  }

  #assign(id: number, list: number): void {
    this.#listOf.ensure(id);
    this.#listOf.set(id, list + 1);
    const { entries } = this.#table;
    entries.setWord(id, fieldFlags, entries.word(id, fieldFlags) | isOfHash);
  }

  /** Adds a new field to its hash, and creates the hash for the first field. */
  join(id: number): void {
    const store = this.#store;
    if (this.#loaded !== undefined) return void this.#loaded.push(id);
    if (isLeftoverDatabase(store.database(id))) return;
    const database = clientDatabaseOf(store.database(id));
    // Without a view of the key: V8 takes longer to create one than to find the hash.
    const key = store.key(id);
    const end = hashKeyEnd(key, 0, key.length);
    const start = Math.min(hashKeyStart(key, 0), end);
    let hash = store.find(database, key, start, end);
    if (hash < 0) {
      hash = store.ensure(database, key.slice(start, end));
      store.setValue(hash, collectionValue);
      store.setCollection(hash, newHash);
      store.setVersion(hash, 0, 0);
    }
    this.#link(id, this.listOf(hash));
    if (this.count(hash) <= orderedFieldsMax && store.collections.typeOf(hash) === "hash")
      this.#putLast(id, this.listOf(hash));
  }

  #link(id: number, list: number): void {
    this.#assign(id, list);
    this.lists.add(list, id);
  }

  /** Updates the version of the hash after one of its fields was written. */
  written(id: number, lsn: number, index: number): void {
    const list = this.listOf(id);
    const owner = list < 0 ? -1 : (this.#owners[list] as number);
    if (owner < 0 || owner === id) return;
    this.#inScript?.push(id);
    // Check the version first: it is about to be written anyway, while reading the birth would cost each addition
    // another cache miss.
    const isNew = this.#store.versionLsn(owner) === 0 && this.#births.get(list) === 0;
    this.#store.setVersion(owner, lsn, index);
    if (isNew) this.setBirth(owner, { lsn: lsn as Lsn, index });
  }

  /**
   * Called before a command or an expiry removes the entry. For a field, returns its hash, whose version must change;
   * otherwise -1.
   */
  beforeRemoval(id: number): number {
    if (this.hasFields(id)) this.#leaveFields(id);
    const owner = this.ownerOf(id);
    return owner >= 0 && this.hasFields(owner) ? owner : -1;
  }

  /**
   * Starts recording the fields that a script writes. All commands of a script have one position, so a version cannot
   * show if such a field belongs to a hash that the script deletes, or to the next hash with this key. These fields are
   * therefore removed at once with their hash. There are no more of them than the script has written.
   */
  beginScript(): void {
    this.#inScript = [];
  }

  endScript(): void {
    this.#inScript = undefined;
  }

  #leaveFields(id: number): void {
    const list = this.listOf(id);
    for (const field of this.#inScript ?? []) {
      if (this.#store.isPresent(field) && this.ownerOf(field) === id) this.#store.drop(field);
    }
    if (this.lists.sizeOf(list) === 0) return;
    const store = this.#store;
    const { database, key } = leftoverName({ database: store.database(id), key: store.key(id) }, this.#birthOf(list));
    const leftover = store.ensure(database, key);
    this.#listOf.set(id, 0);
    this.#own(leftover, list);
    store.setVersion(leftover, 0, 0);
    store.setExpiry(leftover, 0);
    this.leftoverCame();
  }

  /** Unlinks an entry that is being removed. The last field of a list takes its hash or leftover with it. */
  leave(id: number): void {
    const owner = this.ownerOf(id);
    this.detach(id);
    if (owner < 0 || this.count(owner) > 0) return;
    if (isLeftoverDatabase(this.#store.database(owner))) this.#store.drop(owner);
    else this.#emptied.push(owner);
  }

  /** Takes a field out of its list, or the list from its owner. Changes no other entry. */
  detach(id: number): void {
    const list = this.listOf(id);
    if (list < 0) return;
    this.#listOf.set(id, 0);
    if (this.#owners[list] !== id) {
      this.lists.remove(list, id);
      if (this.ordinalOf(id) + 1 === this.#nextOrdinals.get(list)) this.#nextOrdinals.set(list, 0);
      if (this.#ending.list === list && this.#ending.removing !== id) this.#ending.list = -1;
    } else {
      if (isLeftoverDatabase(this.#store.database(id))) this.leftovers--;
      this.#owners[list] = -1;
    }
    this.#releaseIfFree(list);
  }

  /** Returns the entry's place in a hash, or null if it is not a hash, a field or a leftover. */
  linkOf(id: number): HashLink | null {
    const list = this.listOf(id);
    return list < 0 ? null : { list, birth: this.#owners[list] === id ? this.#birthOf(list) : null };
  }

  /** Reverses {@link HashFields.detach}. */
  attach(id: number, { list, birth }: HashLink): void {
    if (this.#ending.list === list) this.#ending.list = -1;
    if (birth === null) return this.#link(id, list);
    this.#own(id, list);
    this.setBirth(id, birth);
  }

  get hasEmptied(): boolean {
    return this.#emptied.length > 0;
  }

  /**
   * Removes the hashes that have no fields left. Call it only at the end of an operation, which may remove the last
   * field and add another.
   */
  removeEmptied(lsn: number, index: number): void {
    const emptied = this.#emptied;
    this.#emptied = [];
    for (const id of emptied) {
      if (this.#store.isPresent(id) && this.hasFields(id) && this.count(id) === 0) this.#store.remove(id, lsn, index);
    }
  }

  /**
   * Removes the next field of a leftover, and with the last one the leftover. The order is the same on all replicas.
   */
  endNext(leftover: number): void {
    const ending = this.#ending;
    const list = this.listOf(leftover);
    if (ending.list !== list) Object.assign(ending, { list, from: 0, ids: [] });
    while (ending.ids.length === 0 && ending.from < positionEnd) this.#collect(ending);
    ending.removing = ending.ids.pop() as number;
    this.#store.drop(ending.removing);
    ending.removing = -1;
  }

  #collect(ending: Ending): void {
    ending.from = this.lists.collect(ending.list, ending.from, ending.ids);
    if (ending.ids.length < 2) return;
    const placed = ending.ids.map((id) => ({ id, position: this.lists.positionOf(id) }));
    placed.sort((left, right) => right.position - left.position || this.#table.compareKeys(right.id, left.id));
    ending.ids = placed.map(({ id }) => id);
  }

  // Loading

  /** Until {@link HashFields.finishLoad}, fields may come before their hashes. */
  beginLoad(): void {
    this.#loaded ??= [];
  }

  /** Finds the hash, or the leftover, of each loaded field. Throws DecodeError. */
  finishLoad(): void {
    const store = this.#store;
    const loaded = this.#loaded ?? [];
    this.#loaded = undefined;
    const leftovers = new Map<string, number[]>();
    const fields: number[] = [];
    // A split takes back the entries that change, and may load others under the same ids.
    const isUnlinked = (id: number): boolean =>
      store.isPresent(id) && !isListedBySlot(store.database(id)) && this.listOf(id) < 0;
    for (const id of loaded) {
      if (!isUnlinked(id)) continue;
      if (!isLeftoverDatabase(store.database(id))) {
        fields.push(id);
        continue;
      }
      const key = store.key(id);
      const name = hashNameOf({ database: store.database(id), key });
      this.open(id);
      this.setBirth(id, readBirth(fieldOf(key)));
      const text = keyText(name.database, name.key);
      leftovers.set(text, [...(leftovers.get(text) ?? []), id]);
    }
    for (const id of fields) if (this.listOf(id) < 0) this.#link(id, this.#listOfLoaded(id, leftovers));
  }

  /**
   * Returns the list of a loaded field: that of the hash or leftover with the latest birth before the field's version.
   * A hash with the same key may have been deleted more than once.
   */
  #listOfLoaded(id: number, leftovers: ReadonlyMap<string, readonly number[]>): number {
    const store = this.#store;
    const database = clientDatabaseOf(store.database(id));
    const name = store.key(id);
    const end = hashKeyEnd(name, 0, name.length);
    const start = Math.min(hashKeyStart(name, 0), end);
    const version = { lsn: store.versionLsn(id) as Lsn, index: store.versionIndex(id) };
    const hash = store.find(database, name, start, end);
    const candidates =
      leftovers.size === 0 ? [] : [...(leftovers.get(keyText(database, name.slice(start, end))) ?? [])];
    if (hash >= 0 && this.hasFields(hash)) candidates.push(hash);
    let best: number | undefined;
    for (const candidate of candidates) {
      const birth = this.#birthOf(this.listOf(candidate));
      const isOlder = isAtLeast(version, birth);
      if (isOlder && (best === undefined || isAtLeast(birth, this.#birthOf(this.listOf(best))))) best = candidate;
    }
    if (best === undefined) throw new DecodeError("a field without its hash");
    return this.listOf(best);
  }
}

function isAtLeast(position: Position, other: Position): boolean {
  return position.lsn > other.lsn || (position.lsn === other.lsn && position.index >= other.index);
}

function readBirth(bytes: Uint8Array): Position {
  const reader = new ByteReader(bytes);
  return { lsn: reader.varint() as Lsn, index: reader.varint() };
}
