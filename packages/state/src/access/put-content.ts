/** Writes whole entries, with bounds and expiry. */
import { type CounterContent, maximumEnd, minimumEnd } from "@quipu/tables/common/counter-entry";
import type { State } from "@quipu/tables/state";
import { expiryOfNew } from "./windows.ts";

/** Gives the key this value, bounds and expiry. Its version is the present position. */
export function putContent(
  state: State,
  database: number,
  key: Uint8Array,
  content: Pick<CounterContent, "value" | "minimum" | "maximum" | "expiresAtMs">,
): void {
  const { counters } = state;
  const id = counters.ensure(database, key);
  counters.write(id, content.value, state.lsn, state.index);
  counters.setBound(id, minimumEnd, content.minimum);
  counters.setBound(id, maximumEnd, content.maximum);
  counters.setExpiry(id, content.expiresAtMs);
}

/**
 * Like {@link putContent}, for an entry that comes from another key. If the new key's rule has windows, the entry
 * expires with the current window.
 */
export function putEntryIn(
  state: State,
  database: number,
  key: Uint8Array,
  content: Parameters<typeof putContent>[3],
): void {
  putContent(state, database, key, content);
  const id = state.counters.find(database, key);
  state.counters.setExpiry(id, expiryOfNew(state, id, content.expiresAtMs));
}
