/** Writes whole entries, with their expiry. */
import type { Int64 } from "@quipu/core";
import { type Collection, collectionValue, type CounterContent } from "@quipu/tables/common/counter-entry";
import type { KeyName } from "@quipu/tables/common/keys";
import type { State } from "@quipu/tables/state";
import { ensureCounter } from "./windows.ts";

/** Gives the key this value and expiry. Its version is the present position. */
export function putContent(state: State, database: number, key: Uint8Array, content: CounterContent): void {
  const { counters } = state;
  const id = counters.ensure(database, key);
  counters.write(id, content.value, state.lsn, state.index);
  counters.setCollection(id, content.collection);
  counters.fields.setOrdinal(id, content.ordinal);
  counters.rates.set(id, content.drain);
  counters.setExpiry(id, content.expiresAtMs);
}

/** Writes the entry of a collection, and returns its id. `found` is that id, or -1 if the key has to be created. */
export function putCollection(state: State, { database, key }: KeyName, collection: Collection, found: number): number {
  const { counters, lsn, index } = state;
  const id = found < 0 ? ensureCounter(state, database, key) : found;
  counters.write(id, collectionValue, lsn, index);
  counters.setCollection(id, collection);
  if (collection.packed.length === 0) counters.fields.setBirth(id, { lsn, index });
  return id;
}

/** Creates a field, and returns its id. A deleted collection may have left one with the same name, which is removed. */
export function putField(
  { counters, lsn, index }: State,
  { database, key }: KeyName,
  value: Int64 | Uint8Array,
): number {
  const left = counters.find(database, key);
  if (left >= 0) counters.drop(left);
  const id = counters.ensure(database, key);
  counters.write(id, value, lsn, index);
  return id;
}

/** Replaces a key by a new one with the same expiry, so that it can get another type or form. Returns the new id. */
export function renewKey({ counters, lsn, index }: State, id: number, change: "type" | "form"): number {
  const [database, key] = [counters.database(id), counters.key(id)];
  const expiresAtMs = counters.expiresAt(id);
  if (change === "type" || counters.fields.hasFields(id)) counters.remove(id, lsn, index);
  // A packed set that moves into fields is still the same for clients.
  else counters.drop(id);
  const next = counters.ensure(database, key);
  counters.setExpiry(next, expiresAtMs);
  if (change === "type") counters.rates.start(next);
  return next;
}
