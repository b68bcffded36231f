/**
 * Versions of keys that do not exist. If a key was created and removed while a client watched it, the client must see a
 * change. There is not enough memory for all names that ever existed. So each removal stores its position at one of
 * 16,384 buckets, chosen by a hash of database and key. Two keys seldom share a bucket. If they do, removing one makes
 * the other look changed, and its watcher has to try again.
 */
import type { ByteReader, ByteWriter, Lsn } from "@quipu/core";
import { type ShardMerge, slotCount, type SlotSet } from "@quipu/routing";
import { ContentHash, type HashSum } from "../common/hash.ts";
import type { KeyName, Position } from "../common/keys.ts";
import { makeStoreKey } from "../common/store-key.ts";
import { ChangeTracker, type TrackedEntries } from "../storage/change-tracker.ts";
import { Float64Column } from "../storage/columns.ts";
import type { StateTable } from "../storage/state-table.ts";
import { exportFacts, type TableMerge, valueOf } from "../storage/table-merge.ts";
import { copyToChild, type SplitChild, type TableSplit } from "../storage/table-split.ts";

/** First byte of its keys in the store. */
const prefix = 0x72; // r

/** The number of buckets. It equals the number of slots, because the store key of a bucket encodes it as a slot. */
const bucketCount: number = slotCount;

// The two fields of a bucket: a position. LSN 0: no removal yet (LSNs begin at 1).
const fieldLsn = 0;
const fieldIndex = 1;

const hash = new ContentHash();

/** The bucket of the key, equal on every replica. */
export function removalBucket({ database, key }: KeyName): number {
  hash.start(prefix);
  hash.word(database);
  hash.bytes(key);
  hash.finish();
  return (hash.low >>> 0) % bucketCount;
}

export class Removals implements StateTable, TrackedEntries {
  readonly prefix: number = prefix;
  readonly entries: this = this;
  readonly idLimit: number = bucketCount;
  readonly #positions = new Float64Column(2);
  readonly #writer: ByteWriter;
  readonly tracker: ChangeTracker;
  readonly recent: RecentRemovals = new RecentRemovals();
  /** The record of the last {@link Removals.addAll} on this replica. */
  allRemovedAt = 0;

  constructor(writer: ByteWriter, sum: HashSum) {
    this.#writer = writer;
    this.tracker = new ChangeTracker(this, sum);
  }

  get(bucket: number): Position {
    return { lsn: this.#positions.get(bucket, fieldLsn) as Lsn, index: this.#positions.get(bucket, fieldIndex) };
  }

  /** Records the removal of a key. */
  add(name: KeyName, lsn: number, index: number): void {
    // Without a spread: V8 takes microseconds to add a property to the copy.
    this.recent.add({ database: name.database, key: name.key, lsn: lsn as Lsn });
    this.set(removalBucket(name), lsn, index);
  }

  /** Records a removal at every bucket, for a flush of too many keys to list. */
  addAll(lsn: number, index: number): void {
    this.recent.since = lsn;
    this.allRemovedAt = lsn;
    for (let bucket = 0; bucket < bucketCount; bucket++) this.set(bucket, lsn, index);
  }

  set(bucket: number, lsn: number, index: number): void {
    this.tracker.beforeChange(bucket);
    this.#positions.ensure(bucket);
    this.#positions.set(bucket, lsn, fieldLsn);
    this.#positions.set(bucket, index, fieldIndex);
  }

  isPresent(bucket: number): boolean {
    return this.#positions.get(bucket, fieldLsn) !== 0;
  }

  hashEntry(bucket: number, entryHash: ContentHash): void {
    entryHash.start(prefix);
    entryHash.word(bucket);
    entryHash.double(this.#positions.get(bucket, fieldLsn));
    entryHash.word(this.#positions.get(bucket, fieldIndex));
  }

  storeKey(bucket: number): Uint8Array {
    return makeStoreKey(prefix, bucket, 0, 0);
  }

  storeValue(bucket: number): Uint8Array {
    this.#writer.reset();
    this.#writer.varint(this.#positions.get(bucket, fieldLsn));
    this.#writer.u32(this.#positions.get(bucket, fieldIndex));
    return this.#writer.copy();
  }

  /** Both shards get all places, which do not depend on slots. */
  split(child: SplitChild, twin: Removals): TableSplit {
    return { ...copyToChild(this, child), finish: () => twin.recent.inherit(this.recent) };
  }

  merge(): TableMerge {
    return {
      export: (source) => exportFacts(this, source),
      import: (entry, { merge }) => this.#import(entry.slot, valueOf(entry), merge),
    };
  }

  load(bucket: number, _: Uint8Array, reader: ByteReader): void {
    this.set(bucket, reader.varint(), reader.u32());
  }

  /** Takes the removal of a merge's source at this bucket, if it is the later one. */
  #import(bucket: number, reader: ByteReader, { id, sourceSlots: slots }: ShardMerge): void {
    const [own, lsn, index] = [this.get(bucket), reader.varint(), reader.u32()];
    if (lsn > (this.recent.unnamed.get(id)?.lastLsn ?? 0)) this.recent.unnamed.set(id, { slots, lastLsn: lsn });
    if ((lsn - own.lsn || index - own.index) > 0) this.set(bucket, lsn, index);
  }

  /** Removals are only overwritten. */
  forget(): void {}
}

export interface Removal extends KeyName {
  readonly lsn: Lsn;
}

/** The source of a merge has removed keys of these slots up to `lastLsn`. The target does not get their names. */
export interface UnnamedRemovals {
  readonly slots: SlotSet;
  readonly lastLsn: number;
}

/** The fewest recent removals that are remembered. At most twice as many are. */
export const removalsRemembered = 4_096;

/**
 * The names of recently removed keys, for watchers that missed the removal (docs/design/interfaces.md#events). This is
 * not part of the state: each replica remembers what it has applied since it started.
 */
class RecentRemovals {
  #removals: Removal[] = [];
  /** All removals after this position are remembered, except the unnamed ones. */
  since = 0;
  /** By the id of the merge. */
  unnamed: Map<number, UnnamedRemovals> = new Map();

  /** Gives a split child what its parent remembers. */
  inherit(parent: RecentRemovals): void {
    this.#removals = [...parent.#removals];
    this.since = parent.since;
    this.unnamed = new Map(parent.unnamed);
  }

  add(removal: Removal): void {
    if (this.#removals.length === 2 * removalsRemembered) {
      this.since = Math.max(this.since, (this.#removals[removalsRemembered - 1] as Removal).lsn);
      this.#removals = this.#removals.slice(removalsRemembered);
    }
    this.#removals.push(removal);
  }

  /** Returns the removals after `lsn`, the oldest first. */
  after(lsn: number): readonly Removal[] {
    return this.#removals.filter((removal) => removal.lsn > lsn);
  }
}
