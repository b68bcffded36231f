/** Changes the expiry of a key. */
import type { ExpiryChange } from "@quipu/tables/common/codec-fields";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import type { State } from "@quipu/tables/state";
import { refusalOfRemoval } from "./hold-refusal.ts";
import { endsByRule } from "./windows.ts";

/** Results of {@link resolveExpiry} for changes that keep or remove the expiry. All other results are times >= 0. */
export const keepExpiry = -2;
export const clearExpiry = -1;

/**
 * Returns the absolute time in ms that a change sets, or keepExpiry or clearExpiry. Undefined if the time is out of
 * range.
 */
export function resolveExpiry(state: State, change: ExpiryChange): number | undefined {
  if (change.type === "keep") return keepExpiry;
  if (change.type === "clear") return clearExpiry;
  // A duration that is not positive counts from log time, whatever the writer's clock shows.
  const fromMs = change.type === "at" ? 0 : change.ms > 0 ? state.clockMs : state.commandTimeMs;
  const timeMs = fromMs + change.ms;
  if (!Number.isSafeInteger(timeMs)) return undefined;
  return Math.max(0, timeMs); // Log time is never negative, so a time before the Unix epoch has passed, like time 0.
}

/**
 * Returns an error if the change would delete a counter with open holds. `id` is -1 for a key that does not exist yet.
 */
export function refusalOfExpiry(state: State, id: number, resolved: number): OutcomeValue | undefined {
  if (id >= 0 && endsByRule(state, id)) return undefined;
  return resolved >= 0 && resolved <= state.commandTimeMs ? refusalOfRemoval(state.counters, id) : undefined;
}

/**
 * Sets the resolved expiry of a live key. If this time has come, deletes the key, as Redis does. Leaves the expiry
 * alone if it belongs to a rule.
 */
export function changeExpiry(state: State, id: number, resolved: number): void {
  if (resolved === keepExpiry || endsByRule(state, id)) return;
  if (resolved !== clearExpiry && resolved <= state.commandTimeMs) state.counters.remove(id, state.lsn, state.index);
  else state.counters.setExpiry(id, resolved);
}
