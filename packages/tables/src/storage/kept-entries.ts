/**
 * A small table of objects that belong to the state. Most of its entries are created and deleted between two
 * checkpoints, so keys and values for the store are made only when needed.
 */
import { type ByteWriter, invariant, NumberMap } from "@quipu/core";
import type { ContentHash, HashSum } from "../common/hash.ts";
import { compareBytes } from "../common/store-key.ts";
import { ChangeTracker, type TrackedEntries } from "./change-tracker.ts";
import { ExpiryHeap, type KeyOrder } from "./expiry-heap.ts";

/** The functions by which a table stores and orders its items. */
export interface EntryKind<Item> {
  /** Returns the item's key in the store. It never changes, even after the item was removed. */
  storeKey(item: Item): Uint8Array;
  /** {@link bytesTie} of the store key. */
  storeKeyTie(item: Item): number;
  encode(writer: ByteWriter, item: Item): void;
}

export class KeptEntries<Item extends {}> implements TrackedEntries, KeyOrder {
  readonly #kind: EntryKind<Item>;
  readonly #writer: ByteWriter;
  readonly #items: (Item | undefined)[] = [];
  readonly #free: number[] = [];
  #size = 0;
  /** Removed items that the store may still contain, by id. A key never has two ids. */
  readonly #tombstones = new NumberMap<Item>();
  /** The ids of tombstones by the tie of their key. A tie seldom has several. */
  readonly #tombstonesByTie = new NumberMap<number | readonly number[]>();
  readonly tracker: ChangeTracker;
  readonly expiry: ExpiryHeap;

  constructor(kind: EntryKind<Item>, writer: ByteWriter, sum: HashSum) {
    this.#kind = kind;
    this.#writer = writer;
    this.tracker = new ChangeTracker(this, sum);
    this.expiry = new ExpiryHeap(this);
  }

  get size(): number {
    return this.#size;
  }

  get idLimit(): number {
    return this.#items.length;
  }

  /** Adds an item and returns its id. The table must not have an item with this key. */
  add(item: Item): number {
    const tombstone = this.#tombstones.size === 0 ? undefined : this.#tombstoneOf(item);
    const id = tombstone ?? this.#free.pop() ?? this.#items.length;
    if (id === this.#items.length) this.#items.push(undefined);
    this.tracker.beforeChange(id);
    if (tombstone !== undefined) this.#dropTombstone(tombstone);
    this.#items[id] = item;
    this.#size++;
    return id;
  }

  /** Call this before the item is changed. */
  beforeChange(id: number): void {
    this.tracker.beforeChange(id);
  }

  remove(id: number): void {
    const item = this.#items[id];
    invariant(item !== undefined, "an entry was removed twice");
    this.tracker.beforeChange(id);
    this.expiry.remove(id);
    this.#items[id] = undefined;
    this.#size--;
    if (this.tracker.isStored(id)) this.#leaveTombstone(id, item);
    this.tracker.afterRemoval(id);
  }

  #leaveTombstone(id: number, item: Item): void {
    const tie = this.#kind.storeKeyTie(item);
    const alike = this.#tombstonesByTie.get(tie);
    this.#tombstones.set(id, item);
    this.#tombstonesByTie.set(tie, alike === undefined ? id : [...listed(alike), id]);
  }

  #dropTombstone(id: number): void {
    const tie = this.#kind.storeKeyTie(this.#tombstones.get(id) as Item);
    const others = listed(this.#tombstonesByTie.get(tie) ?? []).filter((other) => other !== id);
    if (others.length === 0) this.#tombstonesByTie.delete(tie);
    else this.#tombstonesByTie.set(tie, others);
    this.#tombstones.delete(id);
  }

  #tombstoneOf(item: Item): number | undefined {
    const alike = this.#tombstonesByTie.get(this.#kind.storeKeyTie(item));
    if (alike === undefined) return undefined;
    return listed(alike).find((id) => compareBytes(this.storeKey(id), this.#kind.storeKey(item)) === 0);
  }

  item(id: number): Item {
    return this.#items[id] as Item;
  }

  /** All items, in no defined order. */
  *items(): Generator<Item, void> {
    for (const item of this.#items) if (item !== undefined) yield item;
  }

  isPresent(id: number): boolean {
    return this.#items[id] !== undefined;
  }

  hashEntry(id: number, hash: ContentHash): void {
    const key = this.storeKey(id);
    hash.start(key[0] as number);
    hash.bytes(key);
    hash.bytes(this.storeValue(id));
  }

  storeKey(id: number): Uint8Array {
    return this.#kind.storeKey(this.#items[id] ?? (this.#tombstones.get(id) as Item));
  }

  storeValue(id: number): Uint8Array {
    this.#writer.reset();
    this.#kind.encode(this.#writer, this.item(id));
    return this.#writer.copy();
  }

  forget(id: number): void {
    if (this.#tombstones.has(id)) this.#dropTombstone(id);
    this.#free.push(id);
  }

  keyTie(id: number): number {
    return this.#kind.storeKeyTie(this.item(id));
  }

  compareKeys(left: number, right: number): number {
    return compareBytes(this.storeKey(left), this.storeKey(right));
  }
}

function listed(ids: number | readonly number[]): readonly number[] {
  return typeof ids === "number" ? [ids] : ids;
}

/** 32 bits of a key, the same on every replica. */
export function bytesTie(key: Uint8Array): number {
  let tie = 0;
  for (const byte of key) tie = tieWith(tie, byte);
  return tie;
}

/** {@link bytesTie} with one more byte. */
export function tieWith(tie: number, byte: number): number {
  return (Math.imul(tie, 31) + byte) | 0;
}
