/** What a set of counters counts in the figures of their table. The table subtracts it for the counters that have left in a split. */
import type { CopiedEntries } from "./copied-entries.ts";

/** Where the figures begin in {@link CopiedEntries.sizes}. All but the bytes have one place for each database. */
const starts = { bytes: 0, keys: 1, expiringKeys: 64, expiriesMs: 128 } as const;

/** Figures of the table's entries, by id. */
type Counters = Record<"database" | "expiresAt" | "keyLength" | "textBytes", (id: number) => number>;

export function addCounterSizes(counters: Counters, id: number, sizes: Float64Array, sign: 1 | -1): void {
  const database = counters.database(id);
  const expiresAtMs = counters.expiresAt(id);
  add(sizes, starts.bytes, sign * (counters.keyLength(id) + counters.textBytes(id)));
  add(sizes, starts.keys + database, sign);
  if (expiresAtMs < 0) return;
  add(sizes, starts.expiringKeys + database, sign);
  add(sizes, starts.expiriesMs + database, sign * expiresAtMs);
}

/** `expiriesMs`: the sum of the times at which they expire. */
export function sizeOf(counters: CopiedEntries | undefined, figure: keyof typeof starts, database: number = 0): number {
  return counters === undefined ? 0 : (counters.sizes[starts[figure] + database] ?? 0);
}

function add(sizes: Float64Array, at: number, amount: number): void {
  sizes[at] = (sizes[at] as number) + amount;
}
