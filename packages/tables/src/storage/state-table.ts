/**
 * The interface of a table: one kind of entries in the state, such as counters, sessions or transactions. Checkpoints,
 * snapshots, the state hash, expiry, splits and merges work on all tables, so a new table needs only a file with its class,
 * and its lines in {@link State}.
 */
import type { ByteReader, Lsn } from "@quipu/core";
import type { ChangeTracker, TrackedEntries } from "./change-tracker.ts";
import type { Needs } from "./intents.ts";
import type { ExpiryHeap } from "./expiry-heap.ts";
import type { TableMerge } from "./table-merge.ts";
import type { SplitChild, TableSplit } from "./table-split.ts";

export interface StateTable {
  /** First byte of its keys in the store, different from that of every other table. Never changes. */
  readonly prefix: number;
  readonly entries: TrackedEntries & {
    readonly tracker: ChangeTracker;
    /** One past the highest id. */
    readonly idLimit: number;
  };
  /** Adds an entry of a snapshot or checkpoint, whose key is in `slot`. Throws DecodeError. */
  load(slot: number, storeKey: Uint8Array, reader: ByteReader): void;
  /**
   * Called when all tables have their entries. `needsOfBytes` returns the keys that an encoded command needs. Throws
   * DecodeError.
   */
  finishLoad?(needsOfBytes: (bytes: Uint8Array) => Needs): void;
  /** Says where the entries go when the shard is split. `twin` is this table in the new shard. */
  split(child: SplitChild, twin: this): TableSplit;
  /** Says how the entries get to the target when the shard is merged. */
  merge(): TableMerge;
  /** Frees the memory that removed entries have left, after a checkpoint. It yields about every millisecond. */
  shrink?(): Generator<void>;
}

/** The part of the state that a table can access when one of its entries ends. */
export interface EndContext {
  readonly lsn: Lsn;
  readonly index: number;
  readonly logTimeMs: number;
  readonly clockMs: number;
  expiredKeys: number;
  /** Incremented for each entry that is due, but stays. */
  stayed: number;
  /** Grows by the work, in keys, of ending entries ahead of their turn. */
  costAhead: number;
  /** True while a transaction is amended. Its keys must stay, although they have no intents for that moment. */
  readonly isAmending: boolean;
  /** True if the counter with this id is a copy for a merge. */
  isImported(key: number): boolean;
  /** True if a cross-shard transaction has an intent on a key. `key` is its id among the counters. */
  hasIntent(key: number): boolean;
  /** True if a cross-shard transaction has an intent on the id of a hold, or on the name of a lock. */
  nameHasIntent(database: number, name: Uint8Array): boolean;
}

/** A table with entries that end by themselves: keys expire, replies are forgotten, commands have waited too long. */
export interface EndingTable extends StateTable {
  /** The times at which its entries end, in log time. */
  readonly expiry: ExpiryHeap;
  /** Handles an entry that is due. Afterwards it must not be the next one in `expiry`. */
  end(id: number, context: EndContext): void;
  /** The work of ending an entry, in keys. It must be equal on all replicas. Default: 1. */
  costOf?(id: number): number;
  /** The time by which a due entry may be late before a tick is written just to end it. Default: 0 ms. */
  readonly tickDelayMs?: number;
}

/** A table and its expiry heap. These objects all have one shape, for speed: every record checks all of them. */
export interface Ending {
  readonly expiry: ExpiryHeap;
  readonly table: Pick<EndingTable, "end" | "costOf" | "tickDelayMs">;
}

export function endingsOf(tables: readonly StateTable[]): readonly Ending[] {
  return tables
    .filter((table) => "end" in table)
    .map((table) => ({ expiry: (table as EndingTable).expiry, table: table as EndingTable }));
}
