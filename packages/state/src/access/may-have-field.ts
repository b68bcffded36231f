/** Checks that a field can be created: its hash must exist, or be possible to create. */
import { clientDatabaseOf, hashKeyEnd, hashKeyStart } from "../common/field-name.ts";
import type { State } from "../tables/state.ts";

/**
 * False if the key of the hash is a counter or a string, or if a hold has reserved that name for a counter.
 * `bytes[start, end)` is the key of the field.
 */
export function mayHaveField(
  { counters }: State,
  database: number,
  bytes: Uint8Array,
  start: number = 0,
  end: number = bytes.length,
): boolean {
  const keyEnd = hashKeyEnd(bytes, start, end);
  const place = counters.lookup(
    clientDatabaseOf(database),
    bytes,
    Math.min(hashKeyStart(bytes, start), keyEnd),
    keyEnd,
  );
  if (place < 0) return true;
  return counters.isPresent(place) ? counters.fields.isHash(place) : counters.held.holds(place) === 0;
}
