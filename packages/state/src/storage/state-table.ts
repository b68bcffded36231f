/**
 * A kind of entries that the state consists of: counters, sessions, transactions, … Checkpoints, snapshots, the state hash and the end of
 * entries in log time go over all tables, so a new one is a file with its class, and its lines in {@link State}.
 */
import type { ByteReader, Lsn } from "@quipu/core";
import type { ChangeTracker, TrackedEntries } from "./change-tracker.ts";
import type { Needs } from "./intents.ts";
import type { ExpiryHeap } from "./expiry-heap.ts";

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
  /** Called when all tables have their entries. `needsOfBytes`: which keys an encoded command needs. Throws DecodeError. */
  finishLoad?(needsOfBytes: (bytes: Uint8Array) => Needs): void;
}

/** What a table sees of the state when one of its entries ends. */
export interface EndContext {
  readonly lsn: Lsn;
  readonly logTimeMs: number;
  readonly clockMs: number;
  expiredKeys: number;
  /** Grows by one for each entry whose time has come, but that stays. */
  stayed: number;
  /** Whether a transaction over shards relies on a key until it is complete. `key`: its id among the counters. */
  isClaimed(key: number): boolean;
  /** The same for the id of a hold, or the name of a lock. */
  isNameClaimed(database: number, name: Uint8Array): boolean;
}

/** A table with entries that end by themselves: keys expire, replies are forgotten, commands have waited too long. */
export interface EndingTable extends StateTable {
  /** When they end, in log time. */
  readonly expiry: ExpiryHeap;
  /** Its time has come. Afterwards it must not be the next one in `expiry`. */
  end(id: number, context: EndContext): void;
  /** How much longer an entry may stay if no record is written but to end it. Default: 0 ms. */
  readonly tickDelayMs?: number;
}

/** A table and its times, in objects of one shape: every record looks at all of them. */
export interface Ending {
  readonly expiry: ExpiryHeap;
  readonly table: EndingTable;
}

export function endingsOf(tables: readonly StateTable[]): readonly Ending[] {
  return tables
    .filter((table) => "end" in table)
    .map((table) => ({ expiry: (table as EndingTable).expiry, table: table as EndingTable }));
}
