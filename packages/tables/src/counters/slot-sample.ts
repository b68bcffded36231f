/** Finds out in which slots the memory of a shard is. With hash tags or large hashes, a few slots may have most of it. */
import type { KeyStore } from "./key-store.ts";

/** The entries that are looked at: about a tenth of a millisecond. */
const sampleSize = 1_024;
/** The golden ratio spreads the sample evenly, and matches no pattern in the order of the keys. */
const step = (Math.sqrt(5) - 1) / 2;
const entryBytes = 64;

/** Returns `count` slots in ascending order, each of which stands for an equal share of the memory. None if there are no keys. */
export function sampleSlots(counters: KeyStore, count: number): readonly number[] {
  const sample: { readonly slot: number; readonly bytes: number }[] = [];
  // After splits, most ids may be free.
  for (let turn = 0; turn < 16 * sampleSize && sample.length < sampleSize && counters.size > 0; turn++) {
    const id = Math.floor(((turn * step) % 1) * counters.idLimit);
    if (!counters.isPresent(id)) continue;
    sample.push({ slot: counters.slot(id), bytes: entryBytes + counters.keyLength(id) + counters.textBytes(id) });
  }
  const shareBytes = sample.reduce((sum, { bytes }) => sum + bytes, 0) / count;
  const slots: number[] = [];
  let below = 0;
  for (const { slot, bytes } of sample.sort((left, right) => left.slot - right.slot)) {
    for (below += bytes; (slots.length + 0.5) * shareBytes < below;) slots.push(slot);
  }
  return slots;
}
