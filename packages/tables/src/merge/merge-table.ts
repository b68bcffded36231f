/** The part that a shard has in a merge, as a table with at most one entry (docs/design/sharding.md#merges). */
import { type ByteReader, type ByteWriter, codec, DecodeError } from "@quipu/core";
import type { ShardMerge } from "@quipu/routing";
import type { HashSum } from "../common/hash.ts";
import { shardMergeCodec } from "../common/merge-command.ts";
import { makeStoreKey } from "../common/store-key.ts";
import type { ExpiryHeap } from "../storage/expiry-heap.ts";
import { KeptEntries } from "../storage/kept-entries.ts";
import type { EndContext, StateTable } from "../storage/state-table.ts";
import { staysInSource, type TableMerge } from "../storage/table-merge.ts";
import { copyToChild, type SplitChild, type TableSplit } from "../storage/table-split.ts";

/** First byte of its key in the store. */
const prefix = 0x67; // g

/** The states of a target and of a source. The design page has their diagram. */
const roleCodec = codec.union("type", {
  none: [0, {}],
  /** A target that takes the entries of the source. They are in its tables, but no client sees them yet. */
  importing: [
    1,
    {
      merge: shardMergeCodec,
      attempt: codec.varint,
      /** The number of the next step of the attempt. */
      next: codec.varint,
      /** The beginning of an entry that the next step continues. */
      rest: codec.copiedBytes,
    },
  ],
  /** A target whose attempt cannot go on. It still has some imported entries. */
  discarding: [2, { merge: shardMergeCodec }],
  /** A source that waits for its open transactions. Its latest drain keeps new ones away until the log time `untilMs`. */
  draining: [3, { untilMs: codec.varint, lengthMs: codec.varint }],
  /** A source that has ended. */
  frozen: [4, { merge: shardMergeCodec }],
});

const progressCodec = codec.struct({
  role: roleCodec,
  /** Merges up to this id are cancelled, so that their late steps do nothing. */
  cancelledId: codec.varint,
  /** True if this shard, or one that it was split from, has ever been a target. */
  hasImported: codec.flag,
  /** The newest rules that a target may adopt, once its source is about to freeze (M10). */
  rulesVersionMax: codec.nullable(codec.varint),
});

type MergeProgress = codec.ValueOf<typeof progressCodec>;

export class MergeTable implements StateTable {
  readonly prefix: number = prefix;
  readonly entries: KeptEntries<MergeTable>;
  #progress: MergeProgress = { role: { type: "none" }, cancelledId: 0, hasImported: false, rulesVersionMax: null };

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

  /** The merge of whose source this shard has entries that no client may see. */
  get imported(): ShardMerge | undefined {
    const { role } = this.#progress;
    return role.type === "importing" || role.type === "discarding" ? role.merge : undefined;
  }

  /** The merge that has ended this shard. */
  get frozen(): ShardMerge | undefined {
    const { role } = this.#progress;
    return role.type === "frozen" ? role.merge : undefined;
  }

  /** True if no transaction over shards may begin on this shard at this log time. */
  isDrainingAt(logTimeMs: number): boolean {
    const { role } = this.#progress;
    return role.type === "draining" && logTimeMs < role.untilMs;
  }

  /** Ends the attempt to import, if there is one. */
  stopImport(): void {
    const { role } = this.#progress;
    if (role.type === "importing") this.change({ role: { type: "discarding", merge: role.merge } });
  }

  change(changes: Partial<MergeProgress>): void {
    if (this.entries.size === 0) this.entries.add(this);
    else this.entries.beforeChange(0);
    this.#progress = { ...this.#progress, ...changes };
  }

  /** The new shard has to know if any of its entries may have been imported. */
  split(child: SplitChild): TableSplit {
    return copyToChild(this.entries, child);
  }

  /** The target has a part of its own. */
  merge(): TableMerge {
    return staysInSource;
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
