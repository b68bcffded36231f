/**
 * The highest fencing token that was issued in each slot. It is never deleted, so that the tokens of a lock only grow,
 * even if nobody holds the lock for years. There is not enough memory to keep a token for every lock that ever existed.
 *
 * Each slot has its own tokens, so that a machine that replays only one slot issues the same ones
 * (docs/design/backup.md#history).
 */
import { type ByteReader, type ByteWriter, DecodeError } from "@quipu/core";
import { slotCount } from "@quipu/routing";
import type { ContentHash, HashSum } from "../common/hash.ts";
import { makeStoreKey } from "../common/store-key.ts";
import { ChangeTracker, type TrackedEntries } from "../storage/change-tracker.ts";
import { Float64Column } from "../storage/columns.ts";
import type { StateTable } from "../storage/state-table.ts";
import { exportFacts, importedSlot, type TableMerge, valueOf } from "../storage/table-merge.ts";
import { copyToChild, type SplitChild, type TableSplit } from "../storage/table-split.ts";

/** First byte of its keys in the store. */
const prefix = 0x66; // f

export class FencingTokens implements StateTable, TrackedEntries {
  readonly prefix: number = prefix;
  readonly entries: this = this;
  readonly idLimit: number = slotCount;
  readonly #highest = new Float64Column(1);
  readonly #writer: ByteWriter;
  readonly tracker: ChangeTracker;

  constructor(writer: ByteWriter, sum: HashSum) {
    this.#writer = writer;
    this.tracker = new ChangeTracker(this, sum);
  }

  /** Returns the highest token of the slot, or 0 if none was issued. */
  highest(slot: number): number {
    return this.#highest.get(slot);
  }

  next(slot: number): number {
    const token = this.highest(slot) + 1;
    this.#set(slot, token);
    return token;
  }

  get highestOfAll(): number {
    let highest = 0;
    for (let slot = 0; slot < slotCount; slot++) highest = Math.max(highest, this.highest(slot));
    return highest;
  }

  /** Skips tokens, so that all later ones exceed both the earlier ones and `above` by at least `count`. */
  skip(above: number, count: number): void {
    for (let slot = 0; slot < slotCount; slot++) this.#set(slot, Math.max(this.highest(slot), above) + count);
  }

  /** Makes all later tokens exceed this one. */
  raiseTo(token: number): void {
    for (let slot = 0; slot < slotCount; slot++) if (this.highest(slot) < token) this.#set(slot, token);
  }

  #set(slot: number, token: number): void {
    this.tracker.beforeChange(slot);
    this.#highest.ensure(slot);
    this.#highest.set(slot, token);
  }

  isPresent(slot: number): boolean {
    return this.highest(slot) !== 0;
  }

  hashEntry(slot: number, hash: ContentHash): void {
    hash.start(prefix);
    hash.word(slot);
    hash.double(this.highest(slot));
  }

  storeKey(slot: number): Uint8Array {
    return makeStoreKey(prefix, slot, 0, 0);
  }

  storeValue(slot: number): Uint8Array {
    this.#writer.reset();
    this.#writer.varint(this.highest(slot));
    return this.#writer.copy();
  }

  split(child: SplitChild): TableSplit {
    return copyToChild(this, child);
  }

  /** The source also has old tokens of slots that it has lost in splits. Those stay behind. */
  merge(): TableMerge {
    return {
      export: (source) => exportFacts(this, source, (slot) => source.slots.has(slot)),
      import: (entry, target) => this.load(importedSlot(entry, target), entry.key, valueOf(entry)),
    };
  }

  load(slot: number, _: Uint8Array, reader: ByteReader): void {
    const token = reader.varint();
    if (token === 0) throw new DecodeError("fencing tokens begin with 1");
    this.#set(slot, token);
  }

  /** A token is only replaced by a higher one. */
  forget(): void {}
}
