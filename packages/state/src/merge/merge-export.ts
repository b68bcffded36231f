/**
 * Encodes the state of a merge's source for its target, in slices, while the source still applies records
 * (docs/design/sharding.md#merges). An entry that changes is sent again, so little is left when the source freezes.
 */
import { ByteWriter } from "@quipu/core";
import type { SlotSet } from "@quipu/routing";
import { systemDatabase } from "@quipu/tables/common/codec-fields";
import { isLeftoverDatabase } from "@quipu/tables/common/field-name";
import type { EntryOrigin } from "@quipu/tables/common/merge-command";
import { EntryCursor, writeEntry } from "@quipu/tables/common/store-entry";
import { storeKeyHeadBytes } from "@quipu/tables/common/store-key";
import { metaEntry } from "@quipu/tables/meta-entry";
import { endOf, idempotencyPrefix } from "@quipu/tables/retained/retained-entry";
import type { State } from "@quipu/tables/state";
import type { StateTable } from "@quipu/tables/storage/state-table";
import { EarlyCopy } from "../split/early-copy.ts";
import { flushCountOf } from "./apply-merge.ts";

/** The entries that are looked at between two checks of the size of a slice. */
const entriesAtOnce = 64;
/** The most bytes of new retained entries by which a slice grows. */
const newBytesMax = 1024 * 1024;
/** The most bytes that may wait to be sent when a retained entry comes: about two million ended holds. */
const waitingBytesMaxDefault = 128 * 1024 * 1024;

/** A table whose entries only state facts, so that the target needs no deletions. */
interface FactTable {
  readonly table: StateTable;
  readonly isWanted: (id: number) => boolean;
  /** The first id that was never looked at. */
  next: number;
  readonly changed: Set<number>;
}

/** Call its methods between records. The machine's files of retained entries are not part of it: see `addRetained`. */
export class MergeExport {
  /** The number of the source's flushes at the beginning. */
  readonly flushes: number;
  readonly origin: EntryOrigin;
  /** True if new retained entries have exceeded the limit and were dropped, so that the export is of no use. */
  isOverrun = false;
  readonly #state: State;
  readonly #out = new ByteWriter(1024);
  #taken = 0;
  readonly #slots: SlotSet;
  readonly #counters: EarlyCopy;
  /** The store keys of counters that have changed since they were sent. They may be deleted by now. */
  readonly #changedKeys: Uint8Array[] = [];
  /** The ids of the holds that were never looked at. Holds beyond the end count as changed, so it is always reached. */
  readonly #unseenHolds = { next: 0, end: Infinity };
  /** The other ids whose holds have changed, each with the store key under which it was sent, if it was. */
  readonly #changedHolds = new Map<number, Uint8Array | undefined>();
  readonly #facts: readonly FactTable[];
  /** Retained entries that were in no file at the beginning, oldest first. `#retainedAt` is in the first buffer. */
  readonly #retained: Uint8Array[];
  #retainedAt = 0;
  readonly #newRetained = new ByteWriter(1024);
  readonly #ofFrozen: Iterator<void> = this.#writeOfFrozen();
  readonly #stops: (() => void)[] = [];

  constructor(state: State, slots: SlotSet, waitingBytesMax: number = waitingBytesMaxDefault) {
    const { counters, retained, sessions, decisions, fencingTokens } = state;
    this.#state = state;
    this.#slots = slots;
    this.flushes = flushCountOf(state);
    this.origin = { postponedMs: retained.meta.postponedMs, flushes: [...state.flushes] };
    this.#counters = new EarlyCopy({
      table: counters,
      leaves: (id) => this.#isLive(id),
      copy: (id) => this.#writeCounter(id),
      takeBack: (key) => void this.#changedKeys.push(key),
      missesChanges: state.failpoint === "merge-misses-changes",
    });
    this.#facts = [
      this.#follow(counters.removals, () => true),
      this.#follow(sessions, () => true),
      this.#follow(fencingTokens, (slot) => slots.has(slot)),
      this.#follow(decisions, (id) => decisions.commitments.get(id) === undefined),
    ];
    this.#stops.push(state.holds.tracker.listen((id) => this.#beforeChangeOfHold(id)));
    this.#retained = retained.bytesInMemory();
    this.#stops.push(retained.listen((entry) => this.#addNewRetained(entry, waitingBytesMax)));
  }

  #addNewRetained(entry: EntryCursor, waitingBytesMax: number): void {
    this.isOverrun ||= this.byteLength + this.#newRetained.length > waitingBytesMax;
    if (this.isOverrun) return;
    // An idempotency key never replaces a live entry, so it may pass the older ones. An ended hold may replace one.
    if (entry.prefix === idempotencyPrefix) this.addRetained(entry);
    else this.#newRetained.raw(entry.bytes, entry.start, entry.end);
  }

  #follow(table: StateTable, isWanted: FactTable["isWanted"]): FactTable {
    const facts = { table, isWanted, next: 0, changed: new Set<number>() };
    this.#stops.push(table.entries.tracker.listen((id) => void (id < facts.next && facts.changed.add(id))));
    return facts;
  }

  #beforeChangeOfHold(id: number): void {
    const [{ holds }, { next, end }] = [this.#state, this.#unseenHolds];
    if ((id >= next && id < end) || this.#changedHolds.has(id)) return;
    this.#changedHolds.set(id, holds.isPresent(id) ? holds.storeKey(id) : undefined);
  }

  close(): void {
    this.#counters.close();
    for (const stop of this.#stops) stop();
  }

  /** The size of the entries that are not taken yet. */
  get byteLength(): number {
    return this.#out.length - this.#taken;
  }

  /** Removes and returns up to `bytes` of the entries. */
  take(bytes: number): Uint8Array {
    const [all, from] = [this.#out.bytes(), this.#taken];
    const entries = all.slice(from, from + bytes);
    this.#taken += entries.length;
    if (2 * this.#taken < all.length) return entries;
    all.copyWithin(0, this.#taken);
    this.#out.truncate(all.length - this.#taken);
    this.#taken = 0;
    return entries;
  }

  /** Adds a retained entry, unless it has ended or is of another shard. Those in files must precede the first `fill`. */
  addRetained(entry: EntryCursor): void {
    if (this.#slots.has(entry.slot) && endOf(entry) > this.#state.retained.nowMs)
      this.#out.raw(entry.bytes, entry.start, entry.end);
  }

  /** True if the source was flushed since the beginning, so that the export is of no use. */
  get isOutdated(): boolean {
    return flushCountOf(this.#state) !== this.flushes;
  }

  /**
   * Adds what has changed since the last call, so that clients cannot outrun the export, and then about `bytes` of other
   * entries. Returns true if the export is up to date. If the source is frozen, it is then complete.
   */
  fill(bytes: number): boolean {
    const isFrozen = this.#state.merge.frozen !== undefined;
    const newBytes = this.#newRetained.length;
    if (newBytes > 0) this.#retained.push(this.#newRetained.copy());
    this.#newRetained.reset();
    this.#writeChanged();
    this.#counters.next(1);
    // Much may have come while the files were sent.
    const end = this.byteLength + bytes + Math.min(newBytes, newBytesMax);
    // Entries that are not sent take time too.
    for (let left = end; left > 0 && this.byteLength < end; left -= entriesAtOnce) {
      if (this.#nextRetained() || this.#counters.advance(entriesAtOnce) <= 0) continue;
      if (this.#facts.some((facts) => this.#nextFacts(facts, end)) || this.#nextHolds(end)) continue;
      if (!isFrozen || this.#ofFrozen.next().done === true) return true;
    }
    return false;
  }

  #writeChanged(): void {
    for (const key of this.#changedKeys.splice(0)) {
      const id = this.#state.counters.find(key[3] as number, key, storeKeyHeadBytes);
      if (id >= 0 && this.#isLive(id)) this.#counters.copyNow(id);
      else writeEntry(this.#out, key, undefined);
    }
    for (const facts of this.#facts) {
      for (const id of facts.changed) this.#writeFact(facts, id);
      facts.changed.clear();
    }
    for (const key of this.#changedHolds.values()) if (key !== undefined) writeEntry(this.#out, key, undefined);
    for (const id of this.#changedHolds.keys()) this.#writeHold(id);
    this.#changedHolds.clear();
  }

  /** Returns false if there was nothing to do. */
  #nextRetained(): boolean {
    const [bytes] = this.#retained;
    if (bytes === undefined) return false;
    const entry = new EntryCursor();
    for (let left = entriesAtOnce; left > 0 && this.#retainedAt < bytes.length; left--) {
      entry.moveTo(bytes, this.#retainedAt, bytes.length);
      this.addRetained(entry);
      this.#retainedAt = entry.end;
    }
    if (this.#retainedAt < bytes.length) return true;
    this.#retained.shift();
    this.#retainedAt = 0;
    return true;
  }

  /** Returns false if there was nothing to do. */
  #nextFacts(facts: FactTable, endBytes: number): boolean {
    const { idLimit } = facts.table.entries;
    const hasWork = facts.next < idLimit;
    while (facts.next < idLimit && this.byteLength < endBytes) this.#writeFact(facts, facts.next++);
    return hasWork;
  }

  #writeFact({ table, isWanted }: FactTable, id: number): void {
    if (table.entries.isPresent(id) && isWanted(id)) this.#write(table, id);
  }

  /** Returns false if there was nothing to do. */
  #nextHolds(endBytes: number): boolean {
    const unseen = this.#unseenHolds;
    unseen.end = Math.min(unseen.end, this.#state.holds.idLimit);
    const hasWork = unseen.next < unseen.end;
    while (unseen.next < unseen.end && this.byteLength < endBytes) this.#writeHold(unseen.next++);
    return hasWork;
  }

  /** A hold comes after its counters, because it takes its amounts from them when it arrives. */
  #writeHold(id: number): void {
    const { holds } = this.#state;
    const image = holds.image(id);
    if (image === null) return;
    for (const amount of holds.content(id).amounts) {
      const counter = holds.counterOf(holds.database(id), amount);
      if (counter >= 0) this.#counters.copyNow(counter);
    }
    writeEntry(this.#out, holds.storeKey(id), image);
  }

  /** False for the remains of a deleted hash, and for the shard's own notes in the system database. */
  #isLive(id: number): boolean {
    const { counters } = this.#state;
    const database = counters.database(id);
    return database !== systemDatabase && !isLeftoverDatabase(database) && !counters.fields.isLeft(id);
  }

  #writeCounter(id: number): number {
    const { counters } = this.#state;
    const [before, hash] = [this.#out.length, counters.fields.ownerOf(id)];
    if (hash >= 0) this.#counters.copyNow(hash);
    counters.writeEntry(id, this.#out);
    return this.#out.length - before;
  }

  #write({ entries }: StateTable, id: number): void {
    writeEntry(this.#out, entries.storeKey(id), entries.storeValue(id));
  }

  /** Writes the entries that would take effect in the target, so that it may have them only once the source is frozen. */
  *#writeOfFrozen(): Generator<void> {
    const state = this.#state;
    const { locks, warnings, counters } = state;
    for (let id = 0; id < locks.entries.idLimit; id++) if (locks.entries.isPresent(id)) yield this.#write(locks, id);
    for (const { key, value } of warnings.export()) yield writeEntry(this.#out, key, value);
    if (counters.rules.isPresent() && state.failpoint !== "merge-forgets-rules") this.#write(counters.rules, 0);
    const { key, value } = metaEntry(state, state.lsn);
    writeEntry(this.#out, key, value);
  }
}
