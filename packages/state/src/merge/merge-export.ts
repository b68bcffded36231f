/**
 * Encodes the state of a merge's source for its target, in slices, while the source still applies records
 * (docs/design/sharding.md#merges). An entry that changes is sent again, so little is left when the source freezes.
 * Each table says how its entries are sent: see {@link TableExport}.
 */
import { ByteWriter, invariant } from "@quipu/core";
import type { SlotSet } from "@quipu/routing";
import type { EntryOrigin } from "@quipu/tables/common/merge-command";
import { EntryCursor, writeEntry } from "@quipu/tables/common/store-entry";
import { metaEntry } from "@quipu/tables/meta-entry";
import { endOf, idempotencyPrefix } from "@quipu/tables/retained/retained-entry";
import type { State } from "@quipu/tables/state";
import { entriesAtOnce, type MergeSource, type TableExport } from "@quipu/tables/storage/table-merge";
import { flushCountOf } from "./apply-merge.ts";

/** The most bytes of new retained entries by which a slice grows. */
const newBytesMax = 1024 * 1024;
/** The most bytes that may wait to be sent when a retained entry comes: about two million ended holds. */
const waitingBytesMaxDefault = 128 * 1024 * 1024;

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
  readonly #tables: readonly TableExport[];
  /** Retained entries that were in no file at the beginning, oldest first. `#retainedAt` is in the first buffer. */
  readonly #retained: Uint8Array[];
  #retainedAt = 0;
  readonly #newRetained = new ByteWriter(1024);
  readonly #ofFrozen: Iterator<void> = this.#writeOfFrozen();
  readonly #stopListening: () => void;

  constructor(state: State, slots: SlotSet, waitingBytesMax: number = waitingBytesMaxDefault) {
    const { tables, counters, retained } = state;
    this.#state = state;
    this.#slots = slots;
    this.flushes = flushCountOf(state);
    this.origin = { postponedMs: retained.meta.postponedMs, flushes: [...state.flushes] };
    const ofCounters = tables.indexOf(counters);
    const source: MergeSource = {
      slots,
      out: this.#out,
      sendCounter: (id) => this.#tables[ofCounters]?.writeNow?.(id),
    };
    this.#tables = tables.map((table) => table.merge().export(source));
    this.#retained = retained.bytesInMemory();
    this.#stopListening = retained.listen((entry) => this.#addNewRetained(entry, waitingBytesMax));
  }

  #addNewRetained(entry: EntryCursor, waitingBytesMax: number): void {
    this.isOverrun ||= this.byteLength + this.#newRetained.length > waitingBytesMax;
    if (this.isOverrun) return;
    // An idempotency key never replaces a live entry, so it may pass the older ones. An ended hold may replace one.
    if (entry.prefix === idempotencyPrefix) this.addRetained(entry);
    else this.#newRetained.raw(entry.bytes, entry.start, entry.end);
  }

  close(): void {
    for (const table of this.#tables) table.close?.();
    this.#stopListening();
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
    for (const table of this.#tables) table.writeChanged?.();
    // Much may have come while the files were sent.
    const end = this.byteLength + bytes + Math.min(newBytes, newBytesMax);
    const hasRoom = (): boolean => this.byteLength < end;
    // Entries that are not sent take time too.
    for (let left = end; left > 0 && hasRoom(); left -= entriesAtOnce) {
      if (this.#nextRetained() || this.#tables.some((table) => table.writeNext?.(hasRoom) === true)) continue;
      if (!isFrozen || this.#ofFrozen.next().done === true) return true;
    }
    return false;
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

  *#writeOfFrozen(): Generator<void> {
    const state = this.#state;
    const open = state.branches.size + state.decisions.commitments.size;
    invariant(open === 0, `M5: a frozen source has ${open} open transactions`);
    for (const table of this.#tables) yield* table.writeFrozen?.() ?? [];
    const { key, value } = metaEntry(state, state.lsn);
    writeEntry(this.#out, key, value);
  }
}
