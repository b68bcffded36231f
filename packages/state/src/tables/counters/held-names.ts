/**
 * The amounts that open holds have reserved under the names of missing keys: see held-counters.ts. They are not stored,
 * because they are derived from the holds.
 */
import type { Int64 } from "@quipu/core";
import { databaseCount } from "../../common/codec-fields.ts";
import { maximumEnd, minimumEnd } from "../../common/counter-entry.ts";
import type { KeyName } from "../../common/keys.ts";
import { Int32Column } from "../../storage/columns.ts";
import { HeldCounters } from "./held-counters.ts";

/** The methods of the counter table that this module uses. */
interface Places {
  database(id: number): number;
  lookup(database: number, bytes: Uint8Array, start: number, end: number): number;
  reserve(database: number, key: Uint8Array, delta: Int64, sign: 1 | -1): void;
}

export class HeldNames {
  readonly #counters: Places;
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

  constructor(counters: Places) {
    this.#counters = counters;
  }

  /** Adds (`sign` 1) or removes (-1) a hold of `delta`. */
  change({ database, key }: KeyName, delta: Int64, sign: 1 | -1, endsAtMs: number): void {
    const share = this.#shareOf(database);
    share.keys += sign;
    share.bytes += sign * key.length;
    // The reservation keeps an entry in the table for a key that does not exist.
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

  /** Ends all amounts held under the names of this database. */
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

  /** Records the new end of a hold on the key. */
  noteEnd({ database, key }: KeyName, endsAtMs: number): void {
    this.amounts.noteEnd(this.#counters.lookup(database, key, 0, key.length), endsAtMs);
  }
}
