/** The type of each key, and the members of the small sets and sorted sets (docs/design/state-machine.md#collections). */
import { type Collection, inFields, type KeyType, keyTypes } from "../common/counter-entry.ts";
import type { ContentHash } from "../common/hash.ts";
import { ByteColumn, fromSlab } from "../storage/byte-column.ts";
import type { EntryChunks } from "../storage/byte-table.ts";
import { fieldFlags, typeMask, typeShift } from "../storage/counter-fields.ts";

export class Collections {
  /** Hashes, sets and sorted sets that exist. */
  size = 0;
  readonly #words: EntryChunks;
  readonly #packed = new ByteColumn();
  /** The collection that was used last. A script or transaction usually has several commands on it. */
  #lastId = -1;
  #last: Collection | null = null;

  constructor(words: EntryChunks) {
    this.#words = words;
  }

  has(id: number): boolean {
    return (this.#words.word(id, fieldFlags) & typeMask) !== 0;
  }

  typeOf(id: number): KeyType {
    return keyTypes[(this.#words.word(id, fieldFlags) & typeMask) >>> typeShift] as KeyType;
  }

  /** Returns null for a counter or a string. */
  get(id: number): Collection | null {
    const type = this.typeOf(id);
    if (type === "string") return null;
    if (id !== this.#lastId) {
      this.#lastId = id;
      this.#last = { type, packed: this.bytesOf(id) === 0 ? inFields : this.#packed.get(id, fromSlab) };
    }
    return this.#last;
  }

  /** The size of the packed members. */
  bytesOf(id: number): number {
    return Math.max(0, this.#packed.lengthOf(id));
  }

  /** Only for {@link KeyStore.setCollection}, which tracks the change. */
  set(id: number, collection: Collection | null): void {
    this.size += Number(collection !== null) - Number(this.has(id));
    const type = keyTypes.indexOf(collection?.type ?? "string");
    this.#words.setWord(id, fieldFlags, (this.#words.word(id, fieldFlags) & ~typeMask) | (type << typeShift));
    if (this.bytesOf(id) > 0) this.#packed.delete(id);
    if (collection !== null && collection.packed.length > 0) this.#packed.set(id, collection.packed);
    this.#lastId = id;
    this.#last = collection;
  }

  shrink(idLimit: number): Generator<void> {
    return this.#packed.shrink(idLimit);
  }

  hash(id: number, hash: ContentHash): void {
    if (this.bytesOf(id) > 0) this.#packed.hash(id, hash);
  }
}
