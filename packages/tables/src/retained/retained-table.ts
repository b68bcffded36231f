/**
 * Retained entries: idempotency keys and closed holds. They never change, are seldom read, and end at a known time, so
 * they live on disk (docs/design/storage.md#retained-entries). New ones are in memtables until a checkpoint has written
 * them to a file. A machine without a store keeps its memtables.
 *
 * Replicas move entries to disk and delete them at different times, so no outcome may depend on either. An entry is
 * gone when log time reaches its end, wherever it is. The counts are for operators and for checks before the log.
 */
import { ByteReader, ByteWriter, QuipuError } from "@quipu/core";
import type { SlotSet } from "@quipu/routing";
import { KeyHasher } from "../common/hash.ts";
import { eachEntry, type EntryCursor } from "../common/store-entry.ts";
import { type KeyedFile, Lookups } from "./lookups.ts";
import { Memtable } from "./memtable.ts";
import { endOf, nameOffset, RetainedCounts, RetainedKey } from "./retained-entry.ts";

/** The port through which the state machine reads a file of retained entries. */
export interface RetainedFile extends KeyedFile {
  /** False if the file certainly lacks the key. Reads no block. */
  mayHave(key: RetainedKey): boolean;
  readonly entries: number;
  readonly counts: RetainedCounts;
  /** Estimates the fraction of the entries that is in these slots: less than 1 after a split or a cancelled merge. */
  shareOf(slots: SlotSet | undefined): number;
}

/** The fields of the state that the table reads. */
export interface RetainingShard {
  readonly logTimeMs: number;
  readonly slots: SlotSet | undefined;
  isImporting(slot: number): boolean;
}

/** The part of the table that all replicas have alike. It is in the meta entry, and so in the state hash. */
export interface RetainedMeta {
  /** The time by which restores have postponed all ends. */
  postponedMs: number;
  /** The retention time at the last restore. */
  floorMs: number;
  /** The number of entries that were ever added. */
  added: number;
  /** The sum of their hashes. Ending needs no hash: log time alone decides it. */
  sumLow: number;
  sumHigh: number;
}

/** A memtable with the counts of this shard's entries. Both halves of a split share the memtable itself. */
interface Counted {
  readonly memtable: Memtable;
  readonly counts: RetainedCounts;
  /** Those that a merge has imported. Its source still counts them, and a user must not reach its limit by their copies. */
  imported?: RetainedCounts | undefined;
}

/** A memtable of this size takes no more entries. Copying it takes a few milliseconds. */
const memtableBytesMax = 16 * 1024 * 1024;

export class RetainedTable {
  readonly meta: RetainedMeta = { postponedMs: 0, floorMs: 0, added: 0, sumLow: 0, sumHigh: 0 };
  /**
   * The number of entries that this replica has deleted on purpose. With those in memtables and files, they are all that
   * were added. A load checks that, so a lost file is noticed although no retained entry is read.
   */
  dropped = 0;
  /** The results with which {@link RetainedTable.find} answers for the files. */
  lookups: Lookups = new Lookups();
  /** True while a read outside the log is evaluated. It fails rather than block on the disk. */
  isReading = false;
  /** Counts the times that {@link RetainedTable.lookUp} could not rule out a file. */
  maybes = 0;
  /** True once a checkpoint has taken memtables. From then on, only checkpoints free them. */
  #hasStore = false;
  readonly #shard: RetainingShard;
  readonly #hasher: KeyHasher;
  readonly #key = new RetainedKey();
  /** The hash of `#key` for memtables, which clients cannot predict. */
  #keyHash = 0;
  readonly #value = new ByteWriter();
  readonly #reader = new ByteReader();
  // Both lists have the oldest first, and all files are older than all memtables.
  #files: readonly RetainedFile[] = [];
  #sealed: readonly Counted[] = [];
  #open: Counted = { memtable: new Memtable(), counts: new RetainedCounts() };
  /** No period ends before this time. It is computed again when it has passed. */
  #nextEndMs = 0;
  readonly #imported = new ByteWriter();
  #listeners: readonly ((entry: EntryCursor) => void)[] = [];

  constructor(shard: RetainingShard, seed: number) {
    this.#shard = shard;
    this.#hasher = new KeyHasher(seed);
  }

  /**
   * The retention time, in which the ends of entries are stored: log time, less the time that the cluster did not run
   * before restores. So a restore postpones all ends without rewriting a file. It never decreases.
   */
  get nowMs(): number {
    return Math.max(this.meta.floorMs, this.#shard.logTimeMs - this.meta.postponedMs);
  }

  /** Postpones the ends of all entries that have not ended. */
  postpone(byMs: number): void {
    this.meta.floorMs = this.nowMs;
    this.meta.postponedMs += byMs;
  }

  /**
   * Looks for the entry with the name `bytes[start, end)`. Returns its end in log time, and a reader of its payload that
   * is valid until the next call. Returns undefined if there is none, or it has ended. Blocks on the disk if the
   * key needs a file and was not looked up ahead.
   */
  find(
    prefix: number,
    slot: number,
    bytes: Uint8Array,
    start: number,
    end: number,
  ): { readonly endMs: number; readonly payload: ByteReader } | undefined {
    this.#seek(prefix, slot, bytes, start, end);
    const entry = this.#latest();
    if (entry === undefined) return undefined;
    const payload = this.#reader;
    payload.reset(entry.bytes, entry.valueStart, entry.end);
    const endMs = payload.varint();
    payload.varint();
    return endMs > this.nowMs ? { endMs: endMs + this.meta.postponedMs, payload } : undefined;
  }

  #seek(prefix: number, slot: number, bytes: Uint8Array, start: number, end: number): void {
    const key = this.#key;
    key.set(prefix, slot, bytes, start, end);
    this.#keyHash = this.#hasher.hash(0, key.bytes, 0, key.length);
  }

  #latest(): EntryCursor | undefined {
    const key = this.#key;
    let entry = this.#open.memtable.find(this.#keyHash, key.bytes, key.length);
    for (let at = this.#sealed.length - 1; at >= 0 && entry === undefined; at--) {
      entry = (this.#sealed[at] as Counted).memtable.find(this.#keyHash, key.bytes, key.length);
    }
    for (let at = this.#files.length - 1; at >= 0 && entry === undefined; at--) {
      const file = this.#files[at] as RetainedFile;
      if (file.mayHave(key)) entry = this.#findIn(file);
    }
    return entry;
  }

  #findIn(file: RetainedFile): EntryCursor | undefined {
    const result = this.lookups.resultOf(file, this.#key);
    if (result?.error !== undefined) throw result.error;
    if (result !== undefined) return result.entry;
    if (this.isReading) throw new QuipuError("OVERLOADED", "the entry may be on disk");
    return file.findNow(this.#key.bytes.subarray(0, this.#key.length));
  }

  /** Starts the lookups that {@link RetainedTable.find} may need for this name. Returns false if it needs no file. */
  lookUp(lookups: Lookups, prefix: number, slot: number, bytes: Uint8Array, start: number, end: number): boolean {
    const key = this.#key;
    const files = this.#files;
    const { maybes } = this;
    key.set(prefix, slot, bytes, start, end);
    for (let at = 0; at < files.length; at++) {
      const file = files[at] as RetainedFile;
      if (!file.mayHave(key)) continue;
      this.maybes++;
      lookups.start(file, key);
    }
    return this.maybes > maybes;
  }

  /**
   * Adds an entry that ends at the log time `endMs`. It must not end before an entry that it hides, or that one would
   * come back on the replicas that have not merged it away.
   */
  add(
    prefix: number,
    slot: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    endMs: number,
    replyBytes: number,
    payload: ByteWriter,
  ): void {
    if (endMs <= this.#shard.logTimeMs) return;
    this.#seek(prefix, slot, bytes, start, end);
    const { meta } = this;
    const value = this.#value;
    value.truncate(0);
    // After a restore, retention time stands still until log time has reached the date of the restore.
    value.varint(Math.max(endMs - meta.postponedMs, meta.floorMs + 1));
    value.varint(replyBytes);
    value.append(payload);
    const { hash } = this.#key;
    this.#append();
    hash.bytes(value.buffer, 0, value.length);
    hash.finish();
    meta.added++;
    meta.sumLow = (meta.sumLow + hash.low) | 0;
    meta.sumHigh = (meta.sumHigh + hash.high) | 0;
  }

  /**
   * Adds an entry of another shard, whose ends are postponed by `postponedMs`. `translate` may copy the beginning of the
   * payload with changes. Older entries must come first.
   */
  import(
    { prefix, slot, bytes, keyStart, keyEnd, valueStart, end }: EntryCursor,
    postponedMs: number,
    translate: (firstOfName: number, payload: ByteReader, out: ByteWriter) => void,
  ): void {
    const [reader, payload, start] = [this.#reader, this.#imported, keyStart + nameOffset];
    reader.reset(bytes, valueStart, end);
    const [endMs, replyBytes] = [reader.varint() + postponedMs, reader.varint()];
    payload.reset();
    translate(bytes[start] as number, reader, payload);
    payload.raw(bytes, reader.position, end);
    this.add(prefix, slot, bytes, start, keyEnd, endMs, replyBytes, payload);
  }

  /** Counts the imported entries in memory as the shard's own, because it has got their slots. */
  takeOver(): void {
    for (const counted of [...this.#sealed, this.#open]) counted.imported = undefined;
  }

  /** Calls `listener` with each new entry. Returns a function that removes the listener. */
  listen(listener: (entry: EntryCursor) => void): () => void {
    this.#listeners = [...this.#listeners, listener];
    return () => void (this.#listeners = this.#listeners.filter((other) => other !== listener));
  }

  /** Returns the entries that are in no file, oldest first. These bytes never change. */
  bytesInMemory(): Uint8Array[] {
    return [...this.#sealed, this.#open].map(({ memtable }) => memtable.bytes);
  }

  /** Adds a stored entry to a machine without files. Older entries must come first. Throws DecodeError. */
  load(key: Uint8Array, value: Uint8Array): void {
    this.#key.writer.reset();
    this.#key.writer.raw(key);
    this.#keyHash = this.#hasher.hash(0, key, 0, key.length);
    this.#value.reset();
    this.#value.raw(value);
    this.#append();
  }

  finishLoad(): void {
    // Entries may be loaded before the time and the slots, on which their counts depend.
    this.#sealed = this.#sealed.map(({ memtable }) => this.#countAll(memtable));
    this.#open = this.#countAll(this.#open.memtable);
    this.dropped = this.meta.added;
    for (const { memtable } of [...this.#sealed, this.#open]) this.dropped -= memtable.size;
    for (const { entries } of this.#files) this.dropped -= entries;
  }

  #append(): void {
    const { memtable } = this.#open;
    const entry = memtable.add(this.#keyHash, this.#key.writer, this.#value);
    this.#count(this.#open, entry);
    for (const listener of this.#listeners) listener(entry);
    this.#nextEndMs = Math.min(this.#nextEndMs, endOf(entry));
    if (memtable.byteLength >= memtableBytesMax) this.#seal();
  }

  #count(counted: Counted, entry: EntryCursor): void {
    if (this.#isOwn(entry)) counted.counts.add(entry, this.nowMs);
    if (this.#shard.isImporting(entry.slot)) (counted.imported ??= new RetainedCounts()).add(entry, this.nowMs);
  }

  #countAll(memtable: Memtable): Counted {
    const counted = { memtable, counts: new RetainedCounts() };
    eachEntry(memtable.bytes, (entry) => this.#count(counted, entry));
    return counted;
  }

  #isOwn({ slot }: EntryCursor): boolean {
    return this.#shard.slots?.has(slot) !== false || this.#shard.isImporting(slot);
  }

  /** Estimates the number or the reply bytes of a group's entries: see {@link RetainedCounts}. */
  sum(group: string, what: "entries" | "replyBytes"): number {
    const [{ nowMs }, { slots }] = [this, this.#shard];
    let sum = 0;
    for (const { counts, imported } of [...this.#sealed, this.#open])
      sum += Math.max(0, counts.sum(group, what, nowMs) - (imported?.sum(group, what, nowMs) ?? 0));
    for (const file of this.#files) sum += file.counts.sum(group, what, nowMs) * file.shareOf(slots);
    return Math.round(sum);
  }

  /** The log time at which the counts fall next, so that an idle shard should write a tick. Infinity if never. */
  get nextDueMs(): number {
    const { nowMs } = this;
    if (this.#nextEndMs <= nowMs) {
      const all = [...this.#files, ...this.#sealed, this.#open];
      this.#nextEndMs = Math.min(...all.map(({ counts }) => counts.nextEndMs(nowMs)));
    }
    return this.#nextEndMs + this.meta.postponedMs;
  }

  // Checkpoints

  /** The number of entries that are in no file. A KiB counts as an entry too, so that long replies leave memory soon. */
  get dirtyCount(): number {
    let count = weightOf(this.#open);
    for (const sealed of this.#sealed) count += weightOf(sealed);
    return count;
  }

  /** Returns all memtables for a checkpoint, oldest first. They take no more entries. */
  freeze(): readonly Memtable[] {
    this.#hasStore = true;
    return this.#seal();
  }

  #seal(): readonly Memtable[] {
    const all = [...this.#sealed, this.#open];
    this.#sealed = all.filter(({ memtable, counts }) =>
      this.#hasStore ? memtable.size > 0 : counts.lastEndMs > this.nowMs,
    );
    for (const each of all) if (!this.#sealed.includes(each)) this.dropped += each.memtable.size;
    this.#open = { memtable: new Memtable(this.#open.memtable), counts: new RetainedCounts() };
    return this.#sealed.map(({ memtable }) => memtable);
  }

  /** The files, oldest first. */
  get files(): readonly RetainedFile[] {
    return this.#files;
  }

  /** Replaces the files, which have `dropped` entries, and frees the memtables that were `written` to them. */
  setFiles(files: readonly RetainedFile[], dropped: number = 0, written: readonly Memtable[] = []): void {
    this.dropped += dropped;
    this.#files = files;
    this.#sealed = this.#sealed.filter(({ memtable }) => !written.includes(memtable));
    this.#nextEndMs = 0;
  }

  /** Calls `visit` for each entry in memory that {@link RetainedTable.find} would find. */
  eachInMemory(visit: (entry: EntryCursor) => void): void {
    const memtables = [...this.#sealed, this.#open].map(({ memtable }) => memtable);
    for (const [at, memtable] of memtables.entries()) {
      eachEntry(memtable.bytes, (entry) => {
        const { key } = entry;
        const hash = this.#hasher.hash(0, key, 0, key.length);
        const isHidden =
          memtable.find(hash, key, key.length)?.start !== entry.start ||
          memtables.slice(at + 1).some((later) => later.find(hash, key, key.length) !== undefined);
        if (!isHidden && endOf(entry) > this.nowMs && this.#isOwn(entry)) visit(entry);
      });
    }
  }

  /**
   * Gives the empty table of a split child all memtables and files. Nothing is copied: neither half looks up the slots
   * of the other, and the next merge drops them. Both shards must have their new slots, and the same seed.
   */
  shareWith(child: RetainedTable): void {
    const memtables = this.#seal();
    child.dropped = this.dropped;
    for (const half of [child, this]) {
      half.setFiles(this.#files);
      half.#sealed = memtables.map((memtable) => half.#countAll(memtable));
    }
  }
}

function weightOf({ memtable }: Counted): number {
  return Math.max(memtable.size, memtable.byteLength >>> 10);
}
