/**
 * The amounts that open holds have reserved of each counter. A hold belongs to the counter, not to its name: if the
 * counter is removed and another one is created under the same key, the hold does not affect the new one. So a counter
 * gets a mark with its first hold, and each hold remembers this mark.
 *
 * Only the mark is stored, with the counter. Everything else is derived from the open holds.
 *
 * A hold on a missing key has no counter to belong to. It reserves under the name: until it ends, it affects whichever
 * counter has that key. So it creates no counter, and leaves none behind. Only under a rule with windows does a hold
 * create its counter, so that both belong to the same window.
 */
import { ByteReader, ByteWriter, type Int64, int64Max, int64Min, int64Saturate, lsn, NumberMap } from "@quipu/core";
import { keySlot, slotCount } from "@quipu/routing";
import { databaseCount, positionCodec } from "../common/codec-fields.ts";
import { type BoundEnd, maximumEnd, minimumEnd } from "../common/counter-entry.ts";
import type { KeyName, Position } from "../common/keys.ts";
import { ByteTable, ownerField } from "../storage/byte-table.ts";
import { Float64Column, Int32Column } from "../storage/columns.ts";
import { type GroupSize, KeyGroups } from "../storage/key-groups.ts";

// Fields of a counter that has a mark.
const fieldMarkLsn = 0;
const fieldMarkIndex = 1;
const fieldHolds = 2;
/** The end of all its holds, or {@link differentEnds}. */
const fieldCommonEndMs = 3;
const differentEnds = -1;
const fields = 4;

export class HeldCounters {
  readonly #fields = new Float64Column(fields);
  readonly #sums = new ReservedSums();
  /** The ends of the holds of each counter that has had different ones since it was last without holds. */
  readonly #ends = new NumberMap<EndTimes>();

  /** The position of the counter's first hold. */
  mark(id: number): Position {
    return {
      lsn: this.#fields.get(id, fieldMarkLsn) as Position["lsn"],
      index: this.#fields.get(id, fieldMarkIndex),
    };
  }

  /** Sets the mark of a counter that has no holds yet. */
  setMark(id: number, { lsn, index }: Position): void {
    this.#fields.ensure(id);
    this.#fields.set(id, lsn, fieldMarkLsn);
    this.#fields.set(id, index, fieldMarkIndex);
  }

  /** Adds (`sign` 1) or removes (-1) a hold of `delta`, both times with the same end. */
  change(id: number, delta: Int64, sign: 1 | -1, expiresAtMs: number): void {
    this.#fields.ensure(id);
    this.#sums.change(id, delta, sign);
    const before = this.holds(id);
    const commonMs = this.#fields.get(id, fieldCommonEndMs);
    this.#fields.set(id, before + sign, fieldHolds);
    if (before === 0) return this.#fields.set(id, expiresAtMs, fieldCommonEndMs);
    if (commonMs === expiresAtMs) return;
    if (before + sign === 0) return void this.#ends.delete(id);
    if (commonMs !== differentEnds) this.#ends.set(id, new EndTimes(commonMs, before));
    this.#fields.set(id, differentEnds, fieldCommonEndMs);
    this.#ends.get(id)?.change(expiresAtMs, sign);
  }

  /** Open holds on the counter. */
  holds(id: number): number {
    return this.#fields.get(id, fieldHolds);
  }

  /** Returns the time at which the next hold on the counter ends; Infinity if it has none. */
  nextEndMs(id: number): number {
    if (this.holds(id) === 0) return Infinity;
    return this.#ends.get(id)?.earliestMs ?? this.#fields.get(id, fieldCommonEndMs);
  }

  /**
   * The sum of held amounts towards one end: 0 or less for the minimum, 0 or more for the maximum. It may have more
   * than 64 bits, for example if a counter at the lowest value has two holds of the highest amount.
   */
  sum(id: number, end: BoundEnd): number | bigint {
    return this.#sums.sum(id, end);
  }

  /** Clears the data of a counter that is removed. */
  clear(id: number): void {
    this.#sums.clear(id);
    this.#ends.delete(id);
    for (let field = 0; field < fields; field++) this.#fields.set(id, 0, field);
  }
}

/** The ends of the holds on one counter. A busy counter may have millions. */
class EndTimes {
  /** The number of holds for each time in the heap; 0 for a time that is no longer used. */
  #counts = new Map<number, number>();
  /** A binary heap, whose first time is in use. */
  #heap: number[] = [];
  #used = 0;

  constructor(timeMs: number, count: number) {
    this.change(timeMs, count);
  }

  get earliestMs(): number {
    return this.#heap[0] ?? Infinity;
  }

  change(timeMs: number, by: number): void {
    const known = this.#counts.get(timeMs);
    const before = known ?? 0;
    this.#counts.set(timeMs, before + by);
    this.#used += Number(before === 0) - Number(before + by === 0);
    if (known === undefined) this.#push(timeMs);
    while (this.#counts.get(this.earliestMs) === 0) this.#pop();
    // A hold that nobody settles would keep all later times.
    if (this.#heap.length > 2 * this.#used + 64) this.#dropUnused();
  }

  #dropUnused(): void {
    const counts = this.#counts;
    this.#counts = new Map();
    this.#heap = [];
    this.#used = 0;
    for (const [timeMs, count] of counts) if (count > 0) this.change(timeMs, count);
  }

  #push(timeMs: number): void {
    const heap = this.#heap;
    let at = heap.length;
    for (; at > 0 && (heap[(at - 1) >> 1] as number) > timeMs; at = (at - 1) >> 1)
      heap[at] = heap[(at - 1) >> 1] as number;
    heap[at] = timeMs;
  }

  #pop(): void {
    const heap = this.#heap;
    this.#counts.delete(this.earliestMs);
    const last = heap.pop() as number;
    let at = 0;
    for (let child = 1; child < heap.length; child = 2 * at + 1) {
      if (child + 1 < heap.length && (heap[child + 1] as number) < (heap[child] as number)) child++;
      if ((heap[child] as number) >= last) break;
      heap[at] = heap[child] as number;
      at = child;
    }
    if (heap.length > 0) heap[at] = last;
  }
}

/** The totals of the amounts held of counters and under their names. */
export class HeldTotals {
  readonly #ofCounters: HeldCounters;
  readonly #ofNames: HeldCounters;

  constructor(ofCounters: HeldCounters, ofNames: HeldCounters) {
    this.#ofCounters = ofCounters;
    this.#ofNames = ofNames;
  }

  holds(id: number): number {
    return this.#ofCounters.holds(id) + this.#ofNames.holds(id);
  }

  /** Returns the number of open holds that identify the counter by its mark. */
  holdsByMark(id: number): number {
    return this.#ofCounters.holds(id);
  }

  /** Returns the time at which the next hold ends, or Infinity. It is the same on all replicas. */
  nextEndMs(id: number): number {
    return Math.min(this.#ofCounters.nextEndMs(id), this.#ofNames.nextEndMs(id));
  }

  /** May have more than 64 bits: see {@link HeldCounters.sum}. */
  sum(id: number, end: BoundEnd): number | bigint {
    const ofName = this.#ofNames.sum(id, end);
    const ofCounter = this.#ofCounters.sum(id, end);
    if (ofName === 0) return ofCounter;
    return ofCounter === 0 ? ofName : BigInt(ofName) + BigInt(ofCounter);
  }
}

/** No counter has this mark. Under it, {@link OutlivingHolds} counts the streams that have booked all they held of a key. */
export const usedUpMark: Position = { lsn: lsn(0), index: 1 };

export interface HeldKey {
  readonly key: Uint8Array;
  readonly holds: number;
}

/** Returns the group of a key among {@link KeyGroups}: its database and slot. */
const groupOf = ({ database, key }: KeyName): number => database * slotCount + keySlot(key);

/**
 * Counts the open holds on counters that are gone, by key and mark. A closed window is final once it has none.
 *
 * A flush or a split hides a counter before it is removed. Until then its count is too low, and nothing reads it.
 */
export class OutlivingHolds {
  readonly #table: ByteTable;
  readonly #name = new ByteWriter(64);
  readonly #bySlot = new KeyGroups((id) => this.#keyOf(id));
  readonly #sums = new ReservedSums();

  constructor(seed: number) {
    this.#table = new ByteTable(seed, 2, 6);
  }

  count(name: KeyName, mark: Position): number {
    const id = this.#table.size === 0 ? -1 : this.#find(name, mark);
    return id < 0 ? 0 : this.#table.entries.word(id, ownerField);
  }

  /** Returns what these holds will add to their closed window. */
  sum(name: KeyName, mark: Position): number | bigint {
    const id = this.#table.size === 0 ? -1 : this.#find(name, mark);
    return id < 0 ? 0 : this.#sums.sum(id, maximumEnd);
  }

  /** Counts `by` more holds, or fewer, which together hold `amount`. */
  change(name: KeyName, mark: Position, by: number, amount: number | bigint = 0): void {
    const table = this.#table;
    const found = this.#find(name, mark);
    const count = by + (found < 0 ? 0 : table.entries.word(found, ownerField));
    const id = found < 0 ? table.insert(name.database, this.#name.buffer, 0, this.#name.length) : found;
    if (found < 0) this.#bySlot.change(groupOf(name), id, name.key.length, 1);
    if (amount > 0) this.#sums.change(id, amount, by > 0 ? 1 : -1);
    if (count !== 0) return table.entries.setWord(id, ownerField, count);
    this.#sums.clear(id);
    this.#bySlot.change(groupOf(name), id, name.key.length, -1);
    table.remove(id);
  }

  /** Returns the size of the counts in the slot of a name. A key has one for each mark. */
  sizeOfSlot(name: KeyName): GroupSize {
    return this.#bySlot.sizeOf(groupOf(name));
  }

  /** Returns the counts of the customer with this valid name, in an order that differs between replicas. */
  ofCustomer(name: KeyName): readonly HeldKey[] {
    const ids = this.#bySlot.ofCustomer(groupOf(name), name.key);
    return ids.map((id) => ({ key: this.#keyOf(id), holds: this.#table.entries.word(id, ownerField) }));
  }

  #keyOf(id: number): Uint8Array {
    const name = this.#table.key(id);
    const reader = new ByteReader(name);
    positionCodec.read(reader);
    return name.subarray(reader.position);
  }

  #find({ database, key }: KeyName, mark: Position): number {
    const name = this.#name;
    name.reset();
    positionCodec.write(name, mark);
    name.raw(key);
    return this.#table.find(database, name.buffer, 0, name.length);
  }
}

/** The methods of the counter table that {@link HeldNames} uses. */
interface CounterEntries {
  database(id: number): number;
  key(id: number): Uint8Array;
  lookup(database: number, bytes: Uint8Array, start: number, end: number): number;
  reserve(database: number, key: Uint8Array, delta: Int64, sign: 1 | -1): void;
}

/**
 * The amounts that open holds have reserved under the names of missing keys. They are not stored,
 * because they are derived from the holds.
 */
export class HeldNames {
  readonly #counters: CounterEntries;
  /** The held amounts by the key's id in the counter table, whether or not the key has been created since. */
  readonly amounts: HeldCounters = new HeldCounters();
  /** Room for the counters that these holds may create: their number, and the length of their keys. */
  keys = 0;
  bytes = 0;
  /**
   * The number of amounts that a flush has ended, but that are still recorded at their ids. The next lookup of the key
   * drops them.
   */
  lost = 0;
  /** By database: its share of `keys` and `bytes`, and how often it was flushed. */
  readonly #databases = Array.from({ length: databaseCount }, () => ({ keys: 0, bytes: 0, flushes: 0 }));
  /** By id: the number of flushes that its database had when its amounts were reserved. */
  readonly #flushes = new Int32Column();
  readonly #bySlot = new KeyGroups((id) => this.#counters.key(id));

  constructor(counters: CounterEntries) {
    this.#counters = counters;
  }

  /** Adds (`sign` 1) or removes (-1) a hold of `delta`. */
  change({ database, key }: KeyName, delta: Int64, sign: 1 | -1, expiresAtMs: number): void {
    const share = this.#shareOf(database);
    share.keys += sign;
    share.bytes += sign * key.length;
    // The reservation keeps an entry in the table for a key that does not exist.
    if (sign === 1) this.#counters.reserve(database, key, delta, 1);
    const id = this.#counters.lookup(database, key, 0, key.length);
    this.amounts.change(id, delta, sign, expiresAtMs);
    if (this.amounts.holds(id) === (sign === 1 ? 1 : 0))
      this.#bySlot.change(groupOf({ database, key }), id, key.length, sign);
    this.#flushes.ensure(id);
    this.#flushes.set(id, share.flushes);
    this.keys += sign;
    this.bytes += sign * key.length;
    if (sign === -1) this.#counters.reserve(database, key, delta, -1);
  }

  /** Returns the size of the held names in the slot of a name. */
  sizeOfSlot(name: KeyName): GroupSize {
    return this.#bySlot.sizeOf(groupOf(name));
  }

  /** Returns the held names of the customer with this valid name, in an order that differs between replicas. */
  ofCustomer(name: KeyName): readonly Uint8Array[] {
    return this.#bySlot.ofCustomer(groupOf(name), name.key).map((id) => this.#counters.key(id));
  }

  #shareOf(database: number): { keys: number; bytes: number; flushes: number } {
    return this.#databases[database] as { keys: number; bytes: number; flushes: number };
  }

  /** Ends all amounts held under the names of this database. */
  flush(database: number): void {
    const share = this.#shareOf(database);
    this.#bySlot.clear(database * slotCount, (database + 1) * slotCount);
    this.lost += share.keys;
    this.keys -= share.keys;
    this.bytes -= share.bytes;
    this.#databases[database] = { keys: 0, bytes: 0, flushes: share.flushes + 1 };
  }

  hasLost(id: number): boolean {
    return this.amounts.holds(id) > 0 && this.#flushes.get(id) !== this.#shareOf(this.#counters.database(id)).flushes;
  }

  /**
   * Forgets the amounts at an id that a flush has ended. Returns their sums towards both ends, which are still
   * reserved.
   */
  dropLost(id: number): readonly (number | bigint)[] {
    const sums = [this.amounts.sum(id, minimumEnd), this.amounts.sum(id, maximumEnd)];
    this.lost -= this.amounts.holds(id);
    this.amounts.clear(id);
    return sums;
  }
}

/**
 * Escrow (O'Neil, 1986): the amounts that transactions and holds will add to a counter or subtract. Other commands can
 * use the rest of the range between the bounds. So additions that fit never wait, and reserved amounts always fit.
 *
 * Only counters with reservations use memory here. The sums are not stored, because they follow from the reservations.
 */
export class ReservedSums {
  /**
   * By counter and end: the sum of amounts towards that end. Never 0. May have more than 64 bits. A safe integer is a
   * number.
   */
  readonly #sums = new NumberMap<number | bigint>();

  /** Adds (`sign` 1) or removes (-1) a reservation of `delta`, which may also be a sum of several. */
  change(id: number, delta: number | bigint, sign: 1 | -1): void {
    const index = id * 2 + (delta > 0 ? maximumEnd : minimumEnd);
    const before = this.#sums.get(index) ?? 0;
    const sum = typeof before === "number" && typeof delta === "number" ? before + sign * delta : Number.NaN;
    const next = Number.isSafeInteger(sum) ? sum : BigInt(before) + BigInt(sign) * BigInt(delta);
    if (Number(next) === 0) this.#sums.delete(index);
    else this.#sums.set(index, Number.isSafeInteger(Number(next)) ? Number(next) : next);
  }

  has(id: number): boolean {
    return this.#sums.has(id * 2) || this.#sums.has(id * 2 + 1);
  }

  /**
   * Returns the sum of amounts towards one end. It may have more than 64 bits, so it cannot go into an outcome
   * unchanged.
   */
  sum(id: number, end: BoundEnd): number | bigint {
    return this.#sums.get(id * 2 + end) ?? 0;
  }

  clear(id: number): void {
    this.#sums.delete(id * 2);
    this.#sums.delete(id * 2 + 1);
  }

  /** Returns the furthest value towards `bound` that leaves room for all reservations in this direction. */
  limit(id: number, end: BoundEnd, bound: Int64 | null): Int64 | null {
    const sum = this.#sums.get(id * 2 + end);
    if (sum === undefined) return bound;
    if (typeof bound === "number" && typeof sum === "number" && Number.isSafeInteger(bound - sum)) return bound - sum;
    return int64Saturate(BigInt(bound ?? (end === minimumEnd ? int64Min : int64Max)) - BigInt(sum));
  }
}
