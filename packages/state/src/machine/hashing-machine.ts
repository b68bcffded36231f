/**
 * Computes the state hash of stored entries without keeping the counters. The hash is a sum over entries, and a hash and
 * its fields share a slot. So counters are loaded a few slots at a time, into machines of which only the sums are kept.
 */
import { slotCount } from "@quipu/routing";
import type { EntryCursor } from "@quipu/tables/common/store-entry";
import { finishLoad } from "./checkpoint.ts";
import { CounterMachine } from "./machine.ts";

/** About 100,000 counters. Beside them, a new machine costs little. */
const defaultSliceBytes = 4 * 1024 * 1024;

/** The counters of some slots. */
class Slice extends CounterMachine {
  bytes = 0;
  firstSlot: number = slotCount;
  lastSlot = -1;

  /** Completes the load, and returns the sum of the entries' hashes. */
  finish(): { readonly low: number; readonly high: number } {
    finishLoad(this.state, true);
    this.stateHash();
    return this.state.sum;
  }
}

/** Takes entries in the order of their keys. It then has their position and state hash, but must not apply records. */
export class HashingMachine extends CounterMachine {
  /** The number of keys of all databases, once the load is finished. */
  keyCount = 0;
  /** The number of keys in each slot. Only a later entry says which slots are imported for a merge. */
  readonly #keysOfSlots = new Uint32Array(slotCount);
  readonly #sliceBytes: number;
  #slice: Slice | undefined;

  /** A slice ends with the slot in which its entries reach `sliceBytes`. */
  constructor(sliceBytes: number = defaultSliceBytes) {
    super();
    this.#sliceBytes = sliceBytes;
  }

  override expectEntries(): void {
    // The counters do not stay, so they need no room.
  }

  override load(entry: EntryCursor): void {
    if (entry.prefix !== this.state.counters.prefix) return super.load(entry);
    const last = this.#slice;
    if (last !== undefined && last.bytes >= this.#sliceBytes && last.lastSlot !== entry.slot) this.#endSlice();
    const slice = (this.#slice ??= new Slice());
    const { start } = entry;
    slice.load(entry);
    slice.bytes += entry.end - start;
    slice.firstSlot = Math.min(slice.firstSlot, entry.slot);
    slice.lastSlot = entry.slot;
  }

  override finishLoad(): void {
    this.#endSlice();
    super.finishLoad();
    this.keyCount = this.#keysOfSlots.reduce((sum, keys, slot) => sum + (this.state.isImporting(slot) ? 0 : keys), 0);
  }

  #endSlice(): void {
    if (this.#slice === undefined) return;
    const [{ sum }, { low, high }] = [this.state, this.#slice.finish()];
    sum.low = (sum.low + low) | 0;
    sum.high = (sum.high + high) | 0;
    const { databases, firstSlot, lastSlot } = this.#slice;
    for (const { database } of databases) {
      for (let slot = firstSlot; slot <= lastSlot; slot++)
        this.#keysOfSlots[slot] = (this.#keysOfSlots[slot] as number) + this.#slice.keysInSlot(database, slot);
    }
    this.#slice = undefined;
  }
}
