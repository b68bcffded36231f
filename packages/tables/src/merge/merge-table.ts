/** The part that a shard has in a merge, as a table with at most one entry (docs/design/sharding.md#merges). */
import { type ByteReader, type ByteWriter, codec, DecodeError } from "@quipu/core";
import type { ShardMerge } from "@quipu/routing";
import type { HashSum } from "../common/hash.ts";
import { shardMergeCodec } from "../common/merge-command.ts";
import { makeStoreKey } from "../common/store-key.ts";
import type { ExpiryHeap } from "../storage/expiry-heap.ts";
import { KeptEntries } from "../storage/kept-entries.ts";
import type { EndContext, StateTable } from "../storage/state-table.ts";

/** First byte of its key in the store. */
const prefix = 0x67; // g

export interface MergeProgress {
  /** The merge for which this shard imports entries. They are in its tables, but no client sees them yet. */
  readonly importing: ShardMerge | undefined;
  readonly attempt: number;
  /** The number of the next step of the attempt; 0 if it cannot go on. */
  readonly next: number;
  /** The beginning of an entry that the next step continues. */
  readonly rest: Uint8Array;
  /** Merges up to this id are cancelled, so that their late steps do nothing. */
  readonly cancelledId: number;
  /** True if this shard, or one that it was split from, has ever been a target. */
  readonly hasImported: boolean;
  /** Until this log time, no transaction over shards begins here, so that the shard can freeze. */
  readonly drainsUntilMs: number;
  /** The merge that has ended this shard. */
  readonly frozen: ShardMerge | undefined;
}

export const noMergeProgress: MergeProgress = {
  importing: undefined,
  attempt: 0,
  next: 0,
  rest: new Uint8Array(0),
  cancelledId: 0,
  hasImported: false,
  drainsUntilMs: 0,
  frozen: undefined,
};

const progressCodec = codec.struct<MergeProgress>({
  importing: codec.optional(shardMergeCodec),
  attempt: codec.varint,
  next: codec.varint,
  rest: codec.copiedBytes,
  cancelledId: codec.varint,
  hasImported: codec.flag,
  drainsUntilMs: codec.varint,
  frozen: codec.optional(shardMergeCodec),
});

export class MergeTable implements StateTable {
  readonly prefix: number = prefix;
  readonly entries: KeptEntries<MergeTable>;
  #progress = noMergeProgress;

  constructor(writer: ByteWriter, sum: HashSum) {
    const kind = {
      storeKey: () => makeStoreKey(prefix, 0, 0, 0),
      storeKeyTie: () => 0,
      encode: (out: ByteWriter) => progressCodec.write(out, this.#progress),
    };
    this.entries = new KeptEntries<MergeTable>(kind, writer, sum);
  }

  get progress(): MergeProgress {
    return this.#progress;
  }

  change(changes: Partial<MergeProgress>): void {
    if (this.entries.size === 0) this.entries.add(this);
    else this.entries.beforeChange(0);
    this.#progress = { ...this.#progress, ...changes };
  }

  load(_slot: number, _storeKey: Uint8Array, reader: ByteReader): void {
    if (this.entries.size > 0) throw new DecodeError("key twice");
    this.change(progressCodec.read(reader));
  }
}

/** With this many entries set aside, one pass over the heap is cheaper. All counters of a window are due together. */
const asideMax = 10_000;

/** Keeps an imported counter or hold that is due, because its source may still change it. It ends after the merge. */
export function keepImported(
  expiry: ExpiryHeap,
  id: number,
  context: EndContext,
  table: Pick<EndContext, "isImported"> = context,
): void {
  context.stayed++;
  expiry.setAside(id);
  if (expiry.asideCount % asideMax === 0)
    expiry.retire((each) => table.isImported(each) && expiry.timeOf(each) <= context.logTimeMs);
}
