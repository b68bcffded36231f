/**
 * The keys of one database by slot, and by customer (docs/design/books.md#customers).
 *
 * A small slot is searched. A large one has an index: for each hash tag, a burst trie of the bytes before the tag (Heinz,
 * Zobel and Williams, 2002). So a search visits the customer's keys, and at most {@link listKeysMax} others. The index
 * differs between replicas, and only decides speed.
 */
import { stringOfBytes } from "@quipu/core";
import { keySlot, type SlotSet } from "@quipu/routing";
import { bookLimits } from "../common/limits.ts";
import { isOfCustomer, prefixOfCustomer, tagOf } from "../rules/period.ts";
import { fromSlab } from "../storage/byte-column.ts";
import type { ByteTable } from "../storage/byte-table.ts";
import { Int32Column } from "../storage/columns.ts";
import { fieldNextOfSlot, fieldPreviousOfSlot } from "../storage/counter-fields.ts";
import { listKeysMax, positionEnd, SlotLists } from "../storage/slot-lists.ts";
import type { PagedLists } from "./key-page.ts";

/** A larger slot gets its index before anybody searches it, because building one takes a few milliseconds at this size. */
const unindexedKeysMax = 8_192;
/** The most bytes of keys that a search reads without an index. */
const searchedBytesMax = 64 * 1024;

/** The keys with one hash tag that begin with the same bytes. */
class TrieNode {
  /** The first id of its own list plus one; 0 if that is empty. */
  first = 0;
  size = 0;
  /** By the next byte, once the list has become too long. The list then has only the keys without a next byte. */
  children: Map<number, TrieNode> | undefined = undefined;
}

/** The roots of a slot, by hash tag. */
type Index = Map<string, TrieNode>;

export class KeyLists extends SlotLists {
  readonly #table: ByteTable;
  readonly #indexes = new Map<number, Index>();
  /** The links of the lists in the tries. They are ids plus one. */
  readonly #next = new Int32Column();
  readonly #previous = new Int32Column();

  constructor(table: ByteTable) {
    super(table, fieldNextOfSlot, fieldPreviousOfSlot);
    this.#table = table;
  }

  override add(slot: number, id: number): void {
    super.add(slot, id);
    const index = this.#indexes.size === 0 ? undefined : this.#indexes.get(slot);
    if (index !== undefined) this.#addTo(index, id);
    else if (this.sizeOf(slot) > unindexedKeysMax) this.#build(slot);
  }

  override remove(slot: number, id: number): void {
    super.remove(slot, id);
    const index = this.#indexes.size === 0 ? undefined : this.#indexes.get(slot);
    if (index === undefined) return;
    const place = this.#placeOf(id);
    if (place !== undefined && this.#remove(index.get(place.tag) as TrieNode, id, place.path, 0))
      index.delete(place.tag);
    if (this.sizeOf(slot) === 0) this.#indexes.delete(slot);
  }

  override clear(slots: SlotSet): void {
    super.clear(slots);
    for (const slot of this.#indexes.keys()) if (slots.has(slot)) this.#indexes.delete(slot);
  }

  /** Returns the keys of the customer with this valid name, in no order. Undefined if it has more than `countMax`. */
  ofCustomer(name: Uint8Array, countMax: number): readonly number[] | undefined {
    const found: number[] = [];
    for (const id of this.#candidates(name)) {
      if (this.#isOf(name, id) && found.push(id) > countMax) return undefined;
    }
    return found;
  }

  /**
   * Returns the lists with only the customer's keys, for one page. The slot has an order but also the keys of others, and
   * the index has neither. So both are walked at the same pace, until the page is full or the index is exhausted.
   */
  forPageOf(name: Uint8Array): PagedLists {
    const candidates = this.#candidates(name)[Symbol.iterator]();
    const indexed: number[] = [];
    const collect = (slot: number, position: number, found: number[]): number => {
      const listed: number[] = [];
      const end = this.collect(slot, position, listed);
      for (const id of listed) if (this.#isOf(name, id)) found.push(id);
      for (let turn = 0; turn <= listed.length; turn++) {
        const next = candidates.next();
        if (next.done === true) {
          for (const id of indexed) if (this.positionOf(id) >= end && this.#isOf(name, id)) found.push(id);
          return positionEnd;
        }
        indexed.push(next.value);
      }
      return end;
    };
    return { collect, sizeOf: (slot) => this.sizeOf(slot), positionOf: (id) => this.positionOf(id) };
  }

  #isOf(name: Uint8Array, id: number): boolean {
    return isOfCustomer(name, this.#table.viewKey(id, fromSlab));
  }

  #candidates(name: Uint8Array): Iterable<number> {
    const slot = keySlot(name);
    if (!this.#indexes.has(slot) && this.sizeOf(slot) <= listKeysMax) {
      const ids = this.idsOf(slot);
      if (ids.reduce((sum, id) => sum + this.#table.keyLength(id), 0) <= searchedBytesMax) return ids;
    }
    const index = this.#indexes.get(slot) ?? this.#build(slot);
    let node = index.get(stringOfBytes(tagOf(name) as Uint8Array));
    for (const byte of prefixOfCustomer(name)) if (node?.children !== undefined) node = node.children.get(byte);
    return node === undefined ? [] : this.#idsBelow(node);
  }

  *#idsBelow(root: TrieNode): Generator<number, void> {
    const nodes = [root];
    for (let node = nodes.pop(); node !== undefined; node = nodes.pop()) {
      for (let link = node.first; link !== 0; link = this.#next.get(link - 1)) yield link - 1;
      if (node.children !== undefined) nodes.push(...node.children.values());
    }
  }

  #build(slot: number): Index {
    const index: Index = new Map();
    for (const id of this.idsOf(slot)) this.#addTo(index, id);
    this.#indexes.set(slot, index);
    return index;
  }

  /** Returns the hash tag of a key, and the bytes before it that a customer can have. Undefined if it has no customer. */
  #placeOf(id: number): { readonly tag: string; readonly path: Uint8Array } | undefined {
    const key = this.#table.viewKey(id, fromSlab);
    const tag = tagOf(key);
    if (tag === undefined || tag.length > bookLimits.customerBytesMax) return undefined;
    const length = Math.min(tag.byteOffset - key.byteOffset, bookLimits.customerPrefixBytesMax);
    return { tag: stringOfBytes(tag), path: key.subarray(0, length) };
  }

  #addTo(index: Index, id: number): void {
    const place = this.#placeOf(id);
    if (place !== undefined) this.#insert(nodeIn(index, place.tag), id, place.path, 0);
  }

  #insert(node: TrieNode, id: number, path: Uint8Array, depth: number): void {
    const byte = path[depth];
    if (node.children !== undefined && byte !== undefined)
      return this.#insert(nodeIn(node.children, byte), id, path, depth + 1);
    this.#next.ensure(id);
    this.#next.set(id, node.first);
    this.#previous.ensure(id);
    this.#previous.set(id, 0);
    if (node.first !== 0) this.#previous.set(node.first - 1, id + 1);
    node.first = id + 1;
    if (++node.size > listKeysMax && node.children === undefined) this.#burst(node, depth);
  }

  #burst(node: TrieNode, depth: number): void {
    const ids = [...this.#idsBelow(node)];
    node.first = node.size = 0;
    node.children = new Map();
    for (const id of ids) this.#insert(node, id, this.#placeOf(id)?.path as Uint8Array, depth);
  }

  /** Returns true if the node is empty afterwards. */
  #remove(node: TrieNode, id: number, path: Uint8Array, depth: number): boolean {
    const byte = path[depth];
    if (node.children !== undefined && byte !== undefined) {
      if (this.#remove(node.children.get(byte) as TrieNode, id, path, depth + 1)) node.children.delete(byte);
    } else {
      const [next, previous] = [this.#next.get(id), this.#previous.get(id)];
      if (next !== 0) this.#previous.set(next - 1, previous);
      if (previous === 0) node.first = next;
      else this.#next.set(previous - 1, next);
      node.size--;
    }
    return node.size === 0 && (node.children?.size ?? 0) === 0;
  }
}

function nodeIn<Name>(nodes: Map<Name, TrieNode>, name: Name): TrieNode {
  let node = nodes.get(name);
  if (node === undefined) nodes.set(name, (node = new TrieNode()));
  return node;
}
