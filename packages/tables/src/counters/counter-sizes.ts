/** Sums the sizes of a set of counters. The counter table subtracts these sums for its departed counters. */
import { databaseEnd } from "../common/field-name.ts";
import type { CopiedEntries } from "../storage/copied-entries.ts";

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
