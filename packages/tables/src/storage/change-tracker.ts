/**
 * Tracks the entries that have changed since the last checkpoint (dirty entries, with copy on write while a frozen set
 * is written out) and since the state hash was last computed.
 *
 * Every change calls {@link ChangeTracker.beforeChange} first. For an entry that changes again and again that is one
 * comparison: a key touched 100,000 times is hashed and written once. A removed entry that the store may contain stays
 * in the table as a tombstone until its deletion is written, so one key never has two ids.
 */
import { writeEntry } from "../common/store-entry.ts";
import { type ByteWriter, invariant } from "@quipu/core";
import { ContentHash, type HashSum } from "../common/hash.ts";
import { IdList, Uint8Column } from "./columns.ts";
import type { CopiedEntries } from "./copied-entries.ts";
import { PackedEntries } from "./packed-entries.ts";

/** The interface through which a tracker accesses a table. */
export interface TrackedEntries {
  /** False for tombstones, free ids and departed entries. */
  isPresent(id: number): boolean;
  /**
   * Entries that have left in a split, or were flushed. They are still in the hash sum, and perhaps in the store, until
   * they are swept.
   */
  readonly departed?: CopiedEntries | undefined;
  /**
   * Entries that a flush has changed, but that keep their old content until they are swept. Never set together with
   * `departed`.
   */
  readonly outdated?: Pick<CopiedEntries, "sweep"> | undefined;
  /** Adds the whole content of a present entry to the hash. */
  hashEntry(id: number, hash: ContentHash): void;
  /** Key in the store; for present entries and tombstones. */
  storeKey(id: number): Uint8Array;
  /** Value in the store of a present entry. */
  storeValue(id: number): Uint8Array;
  /** Appends a present entry to a checkpoint. Large tables have this, to save two arrays for each entry. */
  writeEntry?(id: number, out: ByteWriter): void;
  /** Deletes a tombstone, so that its id can be used again. */
  forget(id: number): void;
}

/** Saves entries before they change, so that the changes can be taken back: see undo-journal.ts. */
export interface Recorder {
  beforeChange(id: number): void;
  /** The id stays with its key until the recorder passes it to {@link ChangeTracker.afterRemoval} again. */
  afterRemoval(id: number): void;
}

/** The hash sum does not contain the entry's content yet; the entry is in the list of those to hash. */
const unhashed = 1;
/** The entry is in one of two lists of dirty entries: one is being filled while the other is frozen. */
const dirtyEven = 2;
const dirtyOdd = 4;
const dirtyEither = dirtyEven | dirtyOdd;
/** The store may contain the entry. */
const stored = 8;

/**
 * Most entries that wait to be hashed. If there are more, each change also hashes the two oldest, so that no change
 * takes long. Large enough that 100,000 keys in constant use are hashed only when the sum is needed, which then takes
 * 10 ms at most.
 */
const unhashedMax = 131_072;
/** The initial size of the ring of unhashed entries. */
const firstUnhashedMax = 64;
const noIds = new Uint32Array(0);
/** The cost of sweeping one departed entry, in hashed entries. */
const sweepCost = 8;
/** A value of `#settled` that matches the flags of no entry. */
const neverSettled = -1;

export class ChangeTracker {
  readonly #entries: TrackedEntries;
  readonly #sum: HashSum;
  readonly #hash = new ContentHash();
  readonly #flags = new Uint8Column();
  /** A ring of ids, oldest first; its length is a power of two. */
  #unhashed: Uint32Array = noIds;
  #unhashedFirst = 0;
  #unhashedCount = 0;
  #isLoading = false;
  #areLoadedDirty = false;
  /**
   * Loaded entries that are not hashed yet: the ids from here to the end that have the flag `unhashed`. They are not in
   * the ring.
   */
  #backlogNext = 0;
  #backlogEnd = 0;
  #loadedNext = 0;
  #dirty = new IdList();
  #dirtyBit = dirtyEven;
  /** Flags of an entry that needs no work before a change: unhashed and dirty, not frozen. */
  #settled = unhashed | dirtyEven;
  #frozen = new IdList();
  #isFrozen = false;
  #frozenNext = 0;
  /** Frozen entries that changed before they were written, with their old values. */
  readonly #saved = new PackedEntries();
  /** Tombstones whose deletion is in the frozen set, or has been written. Those before `#deletedNext` are gone. */
  readonly #deleted = new IdList();
  #deletedNext = 0;
  #listeners: readonly ((id: number) => void)[] = [];
  #recorder: Recorder | undefined = undefined;

  constructor(entries: TrackedEntries, sum: HashSum) {
    this.#entries = entries;
    this.#sum = sum;
  }

  /** An upper bound on the number of entries changed since the last freeze: some may have their old content again. */
  get dirtyCount(): number {
    return this.#dirty.length;
  }

  /** Call this before any change of `id`, also before it is created or removed. */
  beforeChange(id: number): void {
    if ((this.#flags.get(id) & (unhashed | dirtyEither)) !== this.#settled) this.#firstChange(id);
  }

  /**
   * Calls `listener` before each change, not only before the first one since a checkpoint. Returns a function that
   * removes the listener. This costs nothing without listeners: while there is one, no entry counts as settled, so
   * every change takes the slow path.
   */
  listen(listener: (id: number) => void): () => void {
    this.#listeners = [...this.#listeners, listener];
    this.#updateSettled();
    return () => {
      this.#listeners = this.#listeners.filter((other) => other !== listener);
      this.#updateSettled();
    };
  }

  /** Reports every later change to `recorder`; undefined stops this. Like a listener, it costs nothing while unset. */
  record(recorder: Recorder | undefined): void {
    this.#recorder = recorder;
    this.#updateSettled();
  }

  /** Makes a change that no command can see, and that is never taken back. */
  withoutRecorder(change: () => void): void {
    const recorder = this.#recorder;
    this.record(undefined);
    change();
    this.record(recorder);
  }

  get isRecording(): boolean {
    return this.#recorder !== undefined;
  }

  #hasContent(id: number): boolean {
    return this.#entries.isPresent(id) || this.#entries.departed?.has(id) === true;
  }

  #updateSettled(): void {
    const isObserved = this.#listeners.length > 0 || this.#recorder !== undefined;
    this.#settled = isObserved ? neverSettled : unhashed | this.#dirtyBit;
  }

  /**
   * Replaces {@link ChangeTracker.beforeChange} for the new entries `[from, to)` of a load. `areFinal` is false if the
   * end of the load may change them. Returns true if the caller has to add them to the hash sum now.
   */
  loadedRange(from: number, to: number, areFinal: boolean): boolean {
    if (!areFinal || this.#areLoadedDirty) {
      for (let id = from; id < to; id++) this.#loaded(id);
      return false;
    }
    this.#flags.fill(from, to, stored);
    this.#backlogEnd = Math.max(this.#backlogEnd, to);
    if (this.#backlogNext === from) this.#backlogNext = to;
    return true;
  }

  #loaded(id: number): void {
    this.#flags.ensure(id);
    if (this.#areLoadedDirty && (this.#flags.get(id) & this.#dirtyBit) === 0) this.#dirty.push(id);
    this.#flags.set(id, unhashed | (this.#areLoadedDirty ? this.#dirtyBit : stored));
    if (id >= this.#backlogEnd) this.#backlogEnd = id + 1;
  }

  #firstChange(id: number): void {
    this.#flags.ensure(id);
    if (this.#listeners.length > 0) for (const listener of this.#listeners) listener(id);
    this.#recorder?.beforeChange(id);
    if (this.#isLoading) return this.#loaded(id);
    let flags = this.#flags.get(id);
    const frozenBit = dirtyEither ^ this.#dirtyBit;
    if ((flags & frozenBit) !== 0) {
      this.#save(id, flags);
      flags = this.#flags.get(id) & ~frozenBit;
    }
    if ((flags & unhashed) === 0) {
      if (this.#hasContent(id)) {
        this.#hashEntry(id);
        this.#sum.subtract(this.#hash);
      }
      flags |= unhashed;
      this.#pushUnhashed(id);
    }
    if ((flags & this.#dirtyBit) === 0) {
      flags |= this.#dirtyBit;
      this.#dirty.push(id);
    }
    this.#flags.set(id, flags);
  }

  /** True if the store may contain the entry, so that it stays as a tombstone when it is removed. */
  isStored(id: number): boolean {
    return (this.#flags.get(id) & stored) !== 0;
  }

  /** Call this after a removal. The entry becomes a tombstone, or is deleted if the store never contained it. */
  afterRemoval(id: number): void {
    if (this.#recorder !== undefined) this.#recorder.afterRemoval(id);
    else if (!this.isStored(id) && !this.#entries.isPresent(id)) this.#entries.forget(id);
  }

  /** Until {@link ChangeTracker.endLoad}, new entries count as stored and clean, and are hashed later. */
  beginLoad(): void {
    invariant(!this.#isFrozen && this.#dirty.length === 0, "loaded over changes");
    this.#isLoading = true;
  }

  /**
   * Call this before loading entries that are in no store, so that each is marked dirty as it arrives. Otherwise the
   * end of the load has to visit all of them.
   */
  expectUnstored(): void {
    this.#areLoadedDirty = true;
  }

  /**
   * Ends a load. `inStore` is true if the entries come from this machine's own store; otherwise all of them become
   * dirty.
   */
  endLoad(inStore: boolean): void {
    this.#isLoading = false;
    if (inStore || this.#areLoadedDirty) return;
    for (let id = 0; id < this.#backlogEnd; id++) {
      const flags = this.#flags.get(id);
      if ((flags & stored) === 0) continue;
      this.#flags.set(id, (flags & unhashed) | this.#dirtyBit);
      this.#dirty.push(id);
    }
  }

  /** During a load from files, hashes the entries since the last call. */
  hashLoaded(): void {
    for (; this.#loadedNext < this.#backlogEnd; this.#loadedNext++) {
      this.#flags.set(this.#loadedNext, stored);
      this.#hashEntry(this.#loadedNext);
      this.#sum.add(this.#hash);
      if (this.#backlogNext === this.#loadedNext) this.#backlogNext++;
    }
  }

  /** True while loaded entries wait to be hashed, or departed ones to be swept, so that the sum would take long. */
  get hasBacklog(): boolean {
    return this.#backlogNext < this.#backlogEnd || this.#unswept !== undefined;
  }

  get #unswept(): Pick<CopiedEntries, "sweep"> | undefined {
    return this.#entries.departed ?? this.#entries.outdated;
  }

  /** Works on the backlog for as long as hashing `count` entries takes. Returns the unused part of `count`. */
  workOffBacklog(count: number): number {
    let left = (this.#unswept?.sweep(count / sweepCost) ?? count / sweepCost) * sweepCost;
    // An entry that has changed since is hashed as it is now.
    for (; left > 0 && this.#backlogNext < this.#backlogEnd; left--) this.#hashIfUnhashed(this.#backlogNext++);
    return left;
  }

  /** Number of changed entries that wait to be hashed. */
  get hashPendingCount(): number {
    return this.#unhashedCount;
  }

  /** Hashes up to `count` changed entries, the oldest first. Returns how many of `count` are left. */
  hashChanges(count: number): number {
    let left = count;
    for (; left > 0 && this.#unhashedCount > 0; left--) this.#hashOldest();
    return left;
  }

  /** Brings the hash sum up to date. */
  hashPending(): void {
    this.workOffBacklog(Number.POSITIVE_INFINITY);
    while (this.#unhashedCount > 0) this.#hashOldest();
  }

  #pushUnhashed(id: number): void {
    if (this.#unhashedCount === this.#unhashed.length) {
      if (this.#unhashedCount < unhashedMax) this.#growUnhashed();
      else {
        this.#hashOldest();
        this.#hashOldest();
      }
    }
    const at = (this.#unhashedFirst + this.#unhashedCount++) & (this.#unhashed.length - 1);
    this.#unhashed[at] = id;
  }

  #growUnhashed(): void {
    const grown = new Uint32Array(Math.max(firstUnhashedMax, this.#unhashed.length * 2));
    grown.set(this.#unhashed.subarray(this.#unhashedFirst));
    grown.set(this.#unhashed.subarray(0, this.#unhashedFirst), this.#unhashed.length - this.#unhashedFirst);
    this.#unhashed = grown;
    this.#unhashedFirst = 0;
  }

  #hashOldest(): void {
    const id = this.#unhashed[this.#unhashedFirst] as number;
    this.#unhashedFirst = (this.#unhashedFirst + 1) & (this.#unhashed.length - 1);
    this.#unhashedCount--;
    this.#hashIfUnhashed(id);
  }

  #hashIfUnhashed(id: number): void {
    const flags = this.#flags.get(id);
    if ((flags & unhashed) === 0) return;
    this.#flags.set(id, flags & ~unhashed);
    if (!this.#hasContent(id)) return;
    this.#hashEntry(id);
    this.#sum.add(this.#hash);
  }

  /** Marks all entries below `idLimit` as dirty, because their stored copy is lost. */
  markAllDirty(idLimit: number): void {
    for (let id = 0; id < idLimit; id++) {
      const flags = this.#flags.get(id);
      if ((flags & stored) === 0 || (flags & this.#dirtyBit) !== 0) continue;
      this.#flags.set(id, flags | this.#dirtyBit);
      this.#dirty.push(id);
    }
  }

  /** Freezes all dirty entries. Returns their number. */
  freeze(): number {
    invariant(!this.#isFrozen, "frozen twice");
    this.#unswept?.sweep(Number.POSITIVE_INFINITY);
    this.buryDeleted(Number.POSITIVE_INFINITY);
    this.#isFrozen = true;
    const frozen = this.#dirty;
    this.#dirty = this.#frozen;
    this.#frozen = frozen;
    this.#frozenNext = 0;
    this.#dirtyBit ^= dirtyEither;
    this.#updateSettled();
    return frozen.length;
  }

  /**
   * Appends up to `count` frozen entries to `out`, as they were at the freeze. Returns how many of `count` are left.
   */
  writeFrozen(count: number, out: ByteWriter): number {
    const frozenBit = dirtyEither ^ this.#dirtyBit;
    let left = count;
    for (; left > 0 && this.#frozenNext < this.#frozen.length; left--) {
      const id = this.#frozen.at(this.#frozenNext++);
      const flags = this.#flags.get(id);
      if ((flags & frozenBit) === 0) continue; // It was saved when it changed.
      this.#flags.set(id, flags & ~frozenBit);
      if (this.#hasContent(id)) {
        this.#flags.set(id, (flags & ~frozenBit) | stored);
        const before = out.length;
        this.#write(id, out);
        left = lessForSize(left, out.length - before);
      } else if ((flags & stored) !== 0) {
        this.#deleted.push(id);
        writeEntry(out, this.#entries.storeKey(id), undefined);
      }
    }
    for (; left > 0 && !this.#saved.isEmpty; left--) {
      const before = out.length;
      this.#saved.popTo(out);
      left = lessForSize(left, out.length - before);
    }
    return left;
  }

  /** Ends the freeze. Entries that were written are clean; the others are dirty again. */
  release(written: boolean): void {
    const frozenBit = dirtyEither ^ this.#dirtyBit;
    if (!written) {
      for (let index = 0; index < this.#frozen.length; index++) {
        const id = this.#frozen.at(index);
        let flags = this.#flags.get(id) & ~frozenBit;
        if ((flags & this.#dirtyBit) === 0) {
          flags |= this.#dirtyBit;
          this.#dirty.push(id);
        }
        this.#flags.set(id, flags);
      }
      this.#deleted.clear();
    }
    this.#frozen.clear();
    this.#saved.clear();
    this.#isFrozen = false;
  }

  /**
   * Frees up to `count` tombstones whose deletion has been written. Call it after a release; the next freeze does the
   * rest. Returns the unused part of `count`.
   */
  buryDeleted(count: number): number {
    invariant(!this.#isFrozen, "tombstones are deleted while their deletion is written");
    let left = count;
    for (; left > 0 && this.#deletedNext < this.#deleted.length; left--)
      this.#bury(this.#deleted.at(this.#deletedNext++));
    if (this.#deletedNext < this.#deleted.length) return 0;
    this.#deleted.clear();
    this.#deletedNext = 0;
    return left;
  }

  /** Frees the tombstone of an entry that the store has deleted, unless the key has come back or changed. */
  #bury(id: number): void {
    const flags = this.#flags.get(id);
    if (this.#hasContent(id) || (flags & dirtyEither) !== 0) return;
    this.#flags.set(id, flags & ~stored);
    this.#entries.forget(id);
  }

  /** Saves a frozen entry before it changes. */
  #save(id: number, flags: number): void {
    if (this.#hasContent(id)) {
      this.#write(id, this.#saved.push());
      this.#flags.set(id, flags | stored);
    } else if ((flags & stored) !== 0) {
      writeEntry(this.#saved.push(), this.#entries.storeKey(id), undefined);
    }
  }

  #write(id: number, out: ByteWriter): void {
    if (this.#entries.writeEntry !== undefined) this.#entries.writeEntry(id, out);
    else writeEntry(out, this.#entries.storeKey(id), this.#entries.storeValue(id));
  }

  #hashEntry(id: number): void {
    this.#entries.hashEntry(id, this.#hash);
    this.#hash.finish();
  }
}

/** Returns `left`, less one for each 16 KiB of an entry, so that a slice of long entries stays short. */
function lessForSize(left: number, bytes: number): number {
  return Math.max(1, left - (bytes >> 14));
}
