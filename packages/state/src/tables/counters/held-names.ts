/** What open holds have taken of keys that did not exist: see held-counters.ts. It is not stored, because it follows from the holds. */
import type { Int64 } from "@quipu/core";
import { databaseCount } from "../../common/codec-fields.ts";
import { maximumEnd, minimumEnd } from "../../common/counter-entry.ts";
import type { KeyName } from "../../common/keys.ts";
import { Int32Column } from "../../storage/columns.ts";
import { HeldCounters } from "./held-counters.ts";

/** What this needs of the counters' table. */
interface Places {
  database(id: number): number;
  lookup(database: number, bytes: Uint8Array, start: number, end: number): number;
  reserve(database: number, key: Uint8Array, delta: Int64, sign: 1 | -1): void;
}

export class HeldNames {
  readonly #counters: Places;
  /** By the place of the key in the counters' table, whether the key exists by now or not. */
  readonly amounts: HeldCounters = new HeldCounters();
  /** Room for the counters that these holds may create: their number, and the length of their keys. */
  keys = 0;
  bytes = 0;
  /** Amounts that a flush has ended, but that are still at their places. The next lookup of the key drops them. */
  lost = 0;
  /** By database: its share of `keys` and `bytes`, and how often it was flushed. */
  readonly #databases = Array.from({ length: databaseCount }, () => ({ keys: 0, bytes: 0, flushes: 0 }));
  /** By place: the flushes of its database before its amounts were taken. */
  readonly #flushes = new Int32Column();

  constructor(counters: Places) {
    this.#counters = counters;
  }

  /** Adds (`sign` 1) or removes (-1) a hold of `delta`. */
  change({ database, key }: KeyName, delta: Int64, sign: 1 | -1, endsAtMs: number): void {
    const share = this.#shareOf(database);
    share.keys += sign;
    share.bytes += sign * key.length;
    // The reservation keeps the place of a key that does not exist.
    if (sign === 1) this.#counters.reserve(database, key, delta, 1);
    const id = this.#counters.lookup(database, key, 0, key.length);
    this.amounts.change(id, delta, sign);
    this.#flushes.ensure(id);
    this.#flushes.set(id, share.flushes);
    this.keys += sign;
    this.bytes += sign * key.length;
    if (sign === 1) this.amounts.noteEnd(id, endsAtMs);
    else this.#counters.reserve(database, key, delta, -1);
  }

  #shareOf(database: number): { keys: number; bytes: number; flushes: number } {
    return this.#databases[database] as { keys: number; bytes: number; flushes: number };
  }

  /** Nothing is held of the names of this database any more. */
  flush(database: number): void {
    const share = this.#shareOf(database);
    this.lost += share.keys;
    this.keys -= share.keys;
    this.bytes -= share.bytes;
    this.#databases[database] = { keys: 0, bytes: 0, flushes: share.flushes + 1 };
  }

  hasLost(id: number): boolean {
    return this.amounts.holds(id) > 0 && this.#flushes.get(id) !== this.#shareOf(this.#counters.database(id)).flushes;
  }

  /** Forgets the amounts at a place that has lost them. Returns their sums towards both ends, which are still reserved. */
  dropLost(id: number): readonly (number | bigint)[] {
    const sums = [this.amounts.sum(id, minimumEnd), this.amounts.sum(id, maximumEnd)];
    this.lost -= this.amounts.holds(id);
    this.amounts.clear(id);
    return sums;
  }

  /** A hold on the key now ends at this time. */
  noteEnd({ database, key }: KeyName, endsAtMs: number): void {
    this.amounts.noteEnd(this.#counters.lookup(database, key, 0, key.length), endsAtMs);
  }
}
