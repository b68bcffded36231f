/**
 * Snapshots and checkpoints: the whole state, or its changed entries, as keys and values of the state store.
 *
 * A checkpoint is a frozen set: the entries that are dirty at one position, written in slices while later records are
 * applied. An entry that changes before it is written is copied first. Log time and position are always included, so
 * that the files of a checkpoint are the state at one position.
 */
import { type ByteReader, type ByteWriter, DecodeError, invariant, type Lsn, QuipuError } from "@quipu/core";
import { slotCount } from "@quipu/routing";
import { ContentHash, HashSum } from "@quipu/tables/common/hash";
import { type EntryCursor, writeEntry } from "@quipu/tables/common/store-entry";
import { compareBytes, storeKeyHeadBytes, storeKeySlot } from "@quipu/tables/common/store-key";
import { hashMeta, loadMeta, metaEntry, metaPrefix } from "@quipu/tables/meta-entry";
import type { Memtable } from "@quipu/tables/retained/memtable";
import { isRetainedPrefix } from "@quipu/tables/retained/retained-entry";
import type { State } from "@quipu/tables/state";
import type { ChangeTracker } from "@quipu/tables/storage/change-tracker";
import type { StateTable } from "@quipu/tables/storage/state-table";
import { needsOfBytes } from "../transactions/needs.ts";

export interface StoreEntry {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
}

/** The changes up to one position, for one checkpoint. */
export interface FrozenChanges {
  readonly position: Lsn;
  /** An upper bound on the number of entries. */
  readonly total: number;
  /** True if these are all entries of the tables in memory, so that they replace whatever is stored. */
  readonly isWhole: boolean;
  /** The retained entries that are in no file, oldest first. */
  readonly memtables: readonly Memtable[];
  /** Appends up to `count` entries to `out` (store-entry.ts). True if there are more. */
  next(count: number, out: ByteWriter): boolean;
  /** Ends the freeze. If `written` is false, or entries are left, all of them are dirty again. */
  release(written?: boolean): void;
  /**
   * Frees the memory of more deleted entries, for about a millisecond. Call it after `release` and before the next
   * freeze. True if there are more.
   */
  freeDeleted(): boolean;
}

function storedTables({ tables, holds, failpoint }: State): readonly StateTable[] {
  return failpoint === "snapshot-without-holds" ? tables.filter((table) => table !== holds) : tables;
}

function trackersOf(state: State): readonly ChangeTracker[] {
  return storedTables(state).map(({ entries }) => entries.tracker);
}

export function dirtyCountOf(state: State): number {
  let count = state.retained.dirtyCount;
  for (const tracker of trackersOf(state)) count += tracker.dirtyCount;
  return count;
}

/** The number of deleted entries freed at a time. A million keys may have expired, or moved away in a split. */
const freedPerSlice = 2_000;

/** The dirty entries of all tables at one position, preceded by the meta entry. */
export class FrozenSet implements FrozenChanges {
  readonly position: Lsn;
  readonly total: number;
  readonly isWhole: boolean;
  readonly memtables: readonly Memtable[];
  readonly #trackers: readonly ChangeTracker[];
  #meta: StoreEntry | undefined;
  readonly #released: (isWritten: boolean) => void;
  #exhausted = false;
  #isReleased = false;
  readonly #freeing: Iterator<void>;

  constructor(
    state: State,
    position: Lsn,
    isWhole: boolean,
    released: (isWritten: boolean) => void,
    freed: () => void,
  ) {
    this.isWhole = isWhole;
    this.memtables = state.retained.freeze();
    this.position = position;
    this.#released = released;
    this.#trackers = trackersOf(state);
    this.#freeing = freeDeleted(state, freed);
    this.#meta = metaEntry(state, position);
    this.total = this.#trackers.reduce((total, tracker) => total + tracker.freeze(), 1);
  }

  next(count: number, out: ByteWriter): boolean {
    invariant(!this.#isReleased, "frozen changes used after their release");
    let left = count;
    if (left > 0 && this.#meta !== undefined) {
      writeEntry(out, this.#meta.key, this.#meta.value);
      this.#meta = undefined;
      left--;
    }
    for (const tracker of this.#trackers) {
      if (left === 0) return true;
      left = tracker.writeFrozen(left, out);
    }
    this.#exhausted = left > 0;
    return !this.#exhausted;
  }

  release(written: boolean = true): void {
    invariant(!this.#isReleased, "frozen changes released twice");
    this.#isReleased = true;
    for (const tracker of this.#trackers) tracker.release(written && this.#exhausted);
    this.#released(written && this.#exhausted);
    this.freeDeleted();
  }

  freeDeleted(): boolean {
    return this.#isReleased && this.#freeing.next().done !== true;
  }
}

function* freeDeleted(state: State, freed: () => void): Generator<void> {
  const bury = (left: number, tracker: ChangeTracker): number => tracker.buryDeleted(left);
  while (trackersOf(state).reduce(bury, freedPerSlice) === 0) yield;
  for (const table of state.tables) yield* table.shrink?.() ?? [];
  freed();
}

/** All entries that are in memory, in the order of their keys. */
export function snapshotEntries(state: State, position: Lsn): readonly StoreEntry[] {
  state.holds.lostNames.sweep(Infinity);
  const snapshot = [metaEntry(state, position)];
  for (const { entries } of storedTables(state)) {
    for (let id = 0; id < entries.idLimit; id++) {
      if (entries.isPresent(id)) snapshot.push({ key: entries.storeKey(id), value: entries.storeValue(id) });
    }
  }
  state.retained.eachInMemory(({ key, value }) => void snapshot.push({ key, value }));
  return snapshot.sort((left, right) => compareBytes(left.key, right.key));
}

/** Adds an entry to the state. Returns the position if it is the meta entry. */
export function loadEntry(state: State, reader: ByteReader, key: Uint8Array, value: Uint8Array): Lsn | undefined {
  try {
    if (isRetainedPrefix(key[0] as number)) {
      state.retained.load(key, value);
      return undefined;
    }
    reader.reset(value);
    const position = loadByPrefix(state, reader, key);
    if (reader.remaining !== 0) throw new DecodeError(`${reader.remaining} bytes too many`);
    return position;
  } catch (error) {
    throw undecodable(key, error);
  }
}

/** Adds a counter of a file, and the rest of its run, to the state. */
export function loadCounter(state: State, reader: ByteReader, entry: EntryCursor): void {
  try {
    state.counters.loadNext(entry, reader);
  } catch (error) {
    throw undecodable(entry.key, error);
  }
}

function undecodable(key: Uint8Array, error: unknown): unknown {
  if (!(error instanceof DecodeError)) return error;
  const name = Array.from(key, (byte) => byte.toString(16).padStart(2, "0")).join("");
  return new QuipuError("STORE_CORRUPT", `entry ${name} of the state store: ${error.message}`, { cause: error });
}

function loadByPrefix(state: State, reader: ByteReader, key: Uint8Array): Lsn | undefined {
  if (key.length < storeKeyHeadBytes) throw new DecodeError("key too short");
  const slot = storeKeySlot(key);
  if (slot >= slotCount) throw new DecodeError(`no slot ${slot}`);
  if (key[0] === metaPrefix) return loadMeta(state, reader);
  const table = state.tables.find(({ prefix }) => prefix === key[0]);
  if (table === undefined) throw new DecodeError(`unknown prefix ${key[0]}`);
  table.load(slot, key, reader);
  return undefined;
}

export function beginLoad(state: State): void {
  for (const tracker of trackersOf(state)) tracker.beginLoad();
}

/**
 * Completes a load. `inStore` is true if the entries come from this machine's own store, so that none has to be
 * written.
 */
export function finishLoad(state: State, inStore: boolean): void {
  try {
    for (const table of state.tables) table.finishLoad?.(needsOfBytes);
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
    throw new QuipuError("STORE_CORRUPT", `transactions in the state store: ${error.message}`, { cause: error });
  }
  for (const tracker of trackersOf(state)) tracker.endLoad(inStore);
  state.retained.finishLoad();
  // The clock is not stored. It is never behind log time, and reads need it before the next record.
  state.clockMs = Math.max(state.clockMs, state.logTimeMs);
}

/** True while loaded entries wait to be hashed, or departed ones to be swept. */
export function hasBacklog(state: State): boolean {
  return trackersOf(state).some((tracker) => tracker.hasBacklog);
}

/** Works on the backlog for as long as hashing `count` entries takes. */
export function workOffBacklog(state: State, count: number): void {
  let left = count;
  for (const tracker of trackersOf(state)) left = tracker.workOffBacklog(left);
}

/** Hashes up to `count` changed entries. */
export function hashChanges(state: State, count: number): void {
  let left = count;
  for (const tracker of trackersOf(state)) left = tracker.hashChanges(left);
}

export function hashPendingCountOf(state: State): number {
  // This runs after each record, so it creates no list of the trackers.
  let count = 0;
  for (const { entries } of storedTables(state)) count += entries.tracker.hashPendingCount;
  return count;
}

/** Returns the state hash as 16 hexadecimal digits. It covers all entries, log time and slots, but not the position. */
export function stateHashOf(state: State): string {
  for (const { entries } of state.tables) entries.tracker.hashPending();
  const total = new HashSum();
  total.low = state.sum.low;
  total.high = state.sum.high;
  const hash = new ContentHash();
  hash.start(metaPrefix);
  hashMeta(hash, state);
  hash.finish();
  total.add(hash);
  return total.text();
}
