/**
 * Finds the windows of a key: those of its customer's period, or else those of its rule. A period is an entry of the
 * counter table, under the customer's name in a hidden database. Everything in this class is derived from those entries,
 * and may differ between replicas.
 */
import type { Collection } from "../common/counter-entry.ts";
import { prefixOfCustomer, tagOf } from "../common/customer-name.ts";
import { clientDatabaseOf, periodDatabaseOf } from "../common/field-name.ts";
import { bookLimits } from "../common/limits.ts";
import type { ByteTable } from "../storage/byte-table.ts";
import { decodePeriod, type StoredPeriod, windowOfPeriod } from "./period.ts";
import type { EffectiveRule } from "./rule-set.ts";
import { lengthMsOf, WindowTimes } from "./window.ts";

/** The members of the counter table that this module uses. */
interface Entries {
  readonly collections: { get(id: number): Collection | null };
  readonly rules: { inherited(database: number, key: Uint8Array): EffectiveRule };
  isPresent(id: number): boolean;
  ruleOf(id: number): EffectiveRule;
}

interface Decoded extends StoredPeriod {
  readonly id: number;
  readonly times: WindowTimes;
}

const name = new Uint8Array(bookLimits.customerBytesMax);

export class Periods {
  readonly #entries: Entries;
  readonly #table: ByteTable;
  /** By database: the lengths of the prefixes that have had a period, the longest first. Most databases have one. */
  readonly #prefixLengths = new Map<number, readonly number[]>();
  /** The last period that was used, because the keys of a command usually have the same customer. */
  #last: Decoded | undefined = undefined;

  constructor(entries: Entries, table: ByteTable) {
    this.#entries = entries;
    this.#table = table;
  }

  /** Returns the windows of a key, which need not exist, or null if its rule has none. */
  timesFor(database: number, key: Uint8Array): WindowTimes | null {
    const { times } = this.#entries.rules.inherited(database, key);
    return times === null ? null : (this.#timesIn(this.followedBy(database, key, times)) ?? times);
  }

  /** False if all keys of the database have the windows of their rules. */
  mayExistIn(database: number): boolean {
    return this.#prefixLengths.has(database);
  }

  /** Like {@link Periods.timesFor}, for entry `id` of the counters. */
  timesOf(id: number): WindowTimes | null {
    const [{ times }, database] = [this.#entries.ruleOf(id), this.#table.space(id)];
    if (times === null || times.followsPeriod === false || !this.#prefixLengths.has(database)) return times;
    return this.#timesIn(this.followedBy(database, this.#table.key(id), times)) ?? times;
  }

  /** Like {@link Periods.idFor}, but -1 if the key keeps the windows `ofRule`. */
  followedBy(database: number, key: Uint8Array, ofRule: WindowTimes): number {
    const id = this.idFor(database, key);
    if (id < 0) return -1;
    const customer = (): Uint8Array => this.#table.key(id);
    return this.follows(database, ofRule, this.#decoded(id).meantForMs, customer) ? id : -1;
  }

  /**
   * True if a key with the windows `ofRule` follows a period. The rule of the customer's own prefix always does, also if it
   * becomes shorter.
   */
  follows(database: number, ofRule: WindowTimes, meantForMs: number | undefined, customer: () => Uint8Array): boolean {
    if (ofRule.window.fromFirstUse === true) return false;
    if (ofRule.followsPeriod !== undefined) return ofRule.followsPeriod;
    const lengthMs = lengthMsOf(ofRule.window);
    if (2 * lengthMs > (meantForMs ?? 0)) return true;
    const { times } = this.#entries.rules.inherited(database, prefixOfCustomer(customer()));
    return times !== null && lengthMs >= lengthMsOf(times.window);
  }

  /** Returns the entry with the period of the key's customer, or -1. Of several customers, the longest prefix counts. */
  idFor(database: number, key: Uint8Array): number {
    const lengths = this.#prefixLengths.get(database);
    const tag = lengths && tagOf(key);
    if (lengths === undefined || tag === undefined) return -1;
    for (const length of lengths) {
      if (length > tag.byteOffset - key.byteOffset || length + tag.length > name.length) continue;
      name.set(key.subarray(0, length));
      name.set(tag, length);
      const id = this.#table.find(periodDatabaseOf(database), name, 0, length + tag.length);
      if (id >= 0 && this.#entries.isPresent(id)) return id;
    }
    return -1;
  }

  /** Decodes a live entry. */
  get(id: number): StoredPeriod {
    return decodePeriod((this.#entries.collections.get(id) as Collection).packed);
  }

  #timesIn(id: number): WindowTimes | null {
    return id < 0 ? null : this.#decoded(id).times;
  }

  #decoded(id: number): Decoded {
    if (this.#last?.id === id) return this.#last;
    const stored = this.get(id);
    return (this.#last = { id, times: new WindowTimes(windowOfPeriod(stored)), ...stored });
  }

  /** Records that the content of a period's entry changes. */
  noteEntry(id: number): void {
    this.#last = undefined;
    const database = clientDatabaseOf(this.#table.space(id));
    const [lengths = [], { length }] = [this.#prefixLengths.get(database), prefixOfCustomer(this.#table.key(id))];
    if (lengths.includes(length)) return;
    this.#prefixLengths.set(
      database,
      [...lengths, length].sort((left, right) => right - left),
    );
  }
}
