/**
 * Finds the keys of a customer in a group of keys, such as a slot (docs/design/books.md#customers).
 *
 * A small group is searched. A large one has an index: for each hash tag, a burst trie of the bytes before the tag (Heinz,
 * Zobel and Williams, 2002). So a search visits the customer's keys, and at most {@link listKeysMax} others. The index
 * differs between replicas, and only decides speed.
 */
import { stringOfBytes } from "@quipu/core";
import { prefixOfCustomer, tagOf } from "../common/customer-name.ts";
import { bookLimits } from "../common/limits.ts";
import { Int32Column } from "./columns.ts";
import { listKeysMax } from "./slot-lists.ts";

/** A larger group gets its index before anybody searches it, because building one takes a few milliseconds at this size. */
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

/** The roots of a group, by hash tag. */
type Index = Map<string, TrieNode>;

/** The keys that a {@link CustomerIndex} finds. An id is in one group at most. */
interface Groups {
  sizeOf(group: number): number;
  idsOf(group: number): readonly number[];
  key(id: number): Uint8Array;
  keyLength(id: number): number;
}

export class CustomerIndex {
  readonly #groups: Groups;
  readonly #indexes = new Map<number, Index>();
  /** The links of the lists in the tries. They are ids plus one. */
  readonly #next = new Int32Column();
  readonly #previous = new Int32Column();

  constructor(groups: Groups) {
    this.#groups = groups;
  }

  /** Call it after the key has joined its group. */
  add(group: number, id: number): void {
    const index = this.#indexes.size === 0 ? undefined : this.#indexes.get(group);
    if (index !== undefined) this.#addTo(index, id);
    else if (this.#groups.sizeOf(group) > unindexedKeysMax) this.#build(group);
  }

  /** Call it after the key has left its group, while its bytes can still be read. */
  remove(group: number, id: number): void {
    const index = this.#indexes.size === 0 ? undefined : this.#indexes.get(group);
    if (index === undefined) return;
    const place = this.#placeOf(id);
    if (place !== undefined && this.#remove(index.get(place.tag) as TrieNode, id, place.path, 0))
      index.delete(place.tag);
    if (this.#groups.sizeOf(group) === 0) this.#indexes.delete(group);
  }

  /** Call it after groups were emptied at once. */
  dropEmpty(): void {
    for (const group of this.#indexes.keys()) if (this.#groups.sizeOf(group) === 0) this.#indexes.delete(group);
  }

  /** Returns the keys of the customer with this valid name among a few others, in no order. */
  candidates(group: number, name: Uint8Array): Iterable<number> {
    if (!this.#indexes.has(group) && this.#groups.sizeOf(group) <= listKeysMax) {
      const ids = this.#groups.idsOf(group);
      if (ids.reduce((sum, id) => sum + this.#groups.keyLength(id), 0) <= searchedBytesMax) return ids;
    }
    const index = this.#indexes.get(group) ?? this.#build(group);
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

  #build(group: number): Index {
    const index: Index = new Map();
    for (const id of this.#groups.idsOf(group)) this.#addTo(index, id);
    this.#indexes.set(group, index);
    return index;
  }

  /** Returns the hash tag of a key, and the bytes before it that a customer can have. Undefined if it has no customer. */
  #placeOf(id: number): { readonly tag: string; readonly path: Uint8Array } | undefined {
    const key = this.#groups.key(id);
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
