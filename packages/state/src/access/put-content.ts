/** Writes whole entries, with their expiry. */
import type { CounterContent } from "@quipu/tables/common/counter-entry";
import type { State } from "@quipu/tables/state";
import { expiryOfNew } from "./windows.ts";

/** Gives the key this value and expiry. Its version is the present position. */
export function putContent(
  state: State,
  database: number,
  key: Uint8Array,
  content: Pick<CounterContent, "value" | "expiresAtMs" | "keepsWindow">,
): void {
  const { counters } = state;
  const id = counters.ensure(database, key);
  counters.write(id, content.value, state.lsn, state.index);
  counters.setExpiry(id, content.expiresAtMs);
  counters.setKeepsWindow(id, content.keepsWindow);
}

/**
 * Like {@link putContent}, for an entry that comes from another key. If the new key's rule has windows, the entry
 * expires with the current window.
 */
export function putEntryIn(
  state: State,
  database: number,
  key: Uint8Array,
  content: Pick<CounterContent, "value" | "expiresAtMs">,
): void {
  const id = state.counters.ensure(database, key);
  state.counters.write(id, content.value, state.lsn, state.index);
  state.counters.setExpiry(id, expiryOfNew(state, id, content.expiresAtMs));
}
