/** Sums over the counters of a store: their sizes, and their expiries. */
import { databaseEnd } from "../common/field-name.ts";
import type { CopiedEntries } from "../storage/copied-entries.ts";

// Sums the sizes of a set of counters. The counter table subtracts these sums for its departed counters.

/** The offset of each figure in {@link CopiedEntries.sizes}. All but the first have one place for each database. */
const starts: Readonly<Record<keyof DatabaseSizes | "allBytes", number>> = {
  allBytes: 0,
  bytes: 1,
  keys: 1 + databaseEnd,
  expiringKeys: 1 + 2 * databaseEnd,
  expiriesMs: 1 + 3 * databaseEnd,
};

/** The figures of one database. `expiriesMs` is the sum of the times at which its keys expire. */
export type DatabaseSizes = Readonly<Record<"bytes" | "keys" | "expiringKeys" | "expiriesMs", number>>;

/** Figures of the table's entries, by id. */
type Counters = Record<"database" | "expiresAt" | "keyLength" | "textBytes", (id: number) => number>;

export function addCounterSizes(counters: Counters, id: number, sizes: Float64Array, sign: 1 | -1): void {
  const database = counters.database(id);
  const expiresAtMs = counters.expiresAt(id);
  const bytes = sign * (counters.keyLength(id) + counters.textBytes(id));
  add(sizes, starts.allBytes, bytes);
  add(sizes, starts.bytes + database, bytes);
  add(sizes, starts.keys + database, sign);
  if (expiresAtMs < 0) return;
  add(sizes, starts.expiringKeys + database, sign);
  add(sizes, starts.expiriesMs + database, sign * expiresAtMs);
}

/** Sets the sizes of a database to `all`, after all its entries have joined the set. */
export function setDatabaseSizes({ sizes }: CopiedEntries, database: number, all: DatabaseSizes): void {
  add(sizes, starts.allBytes, all.bytes - (sizes[starts.bytes + database] as number));
  for (const figure of ["bytes", "keys", "expiringKeys", "expiriesMs"] as const) {
    sizes[starts[figure] + database] = all[figure];
  }
}

export function sizeOf(counters: CopiedEntries | undefined, figure: keyof typeof starts, database: number = 0): number {
  return counters === undefined ? 0 : (counters.sizes[starts[figure] + database] ?? 0);
}

function add(sizes: Float64Array, at: number, amount: number): void {
  sizes[at] = (sizes[at] as number) + amount;
}

export interface DatabaseStatistics {
  readonly database: number;
  readonly keys: number;
  readonly keysWithExpiry: number;
  /** Mean of their expiry times, log time in ms; 0 if no key expires. */
  readonly meanExpiryMs: number;
}

/**
 * Keeps, for each database, the number of keys with an expiry and their mean expiry time, because INFO cannot check
 * every key.
 */
export class ExpiryMeans {
  readonly #counts: number[] = [];
  /** Sums past 2^53 are rounded. With a million keys that moves the mean by less than a millisecond. */
  readonly #sumsMs: number[] = [];

  /** Records that a key's expiry has changed. -1 means no expiry. */
  moved(database: number, fromMs: number, toMs: number): void {
    const count = this.count(database) + Number(toMs >= 0) - Number(fromMs >= 0);
    this.#counts[database] = count;
    const sumMs = (this.#sumsMs[database] ?? 0) + Math.max(toMs, 0) - Math.max(fromMs, 0);
    this.#sumsMs[database] = count === 0 ? 0 : sumMs;
  }

  count(database: number): number {
    return this.#counts[database] ?? 0;
  }

  sumMs(database: number): number {
    return this.#sumsMs[database] ?? 0;
  }
}
