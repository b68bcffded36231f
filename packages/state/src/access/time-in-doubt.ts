/**
 * Finds the commands whose result depends on whether an untrusted clock is right (docs/design/state-machine.md#after-a-start).
 * While `ApplyContext.doubtedMs` is set, the real time is either log time or that clock. Such a command gets
 * {@link timeInDoubt}, and all others go on.
 */
import { type ExpiryChange, systemDatabase } from "@quipu/tables/common/codec-fields";
import { firstFieldDatabase, hashNameOf } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import { expiresAt } from "@quipu/tables/rules/window-entry";
import type { State } from "@quipu/tables/state";

/** A temporary error, which is never stored under an idempotency key. */
export const timeInDoubt: Extract<OutcomeValue, { readonly type: "error" }> = {
  type: "error",
  code: "OVERLOADED",
  detail: { type: "timeInDoubt" },
};

export function isTimeInDoubt(outcome: OutcomeValue): boolean {
  return outcome.type === "error" && outcome.detail?.type === "timeInDoubt";
}

/** True if this time has come by the clock, but not by log time. */
export function isEndInDoubt({ logTimeMs, context }: State, endMs: number): boolean {
  return endMs > logTimeMs && endMs <= context.doubtedMs;
}

/**
 * True if the key, its window, or one of its grants or holds has ended by the clock only, or if it has a rate or
 * would begin a window. The key need not exist.
 */
export function isKeyInDoubt(state: State, name: KeyName): boolean {
  const { counters, logTimeMs } = state;
  const { doubtedMs } = state.context;
  const { database, key } = name;
  if (database === systemDatabase) return false;
  if (database >= firstFieldDatabase && isKeyInDoubt(state, hashNameOf(name))) return true;
  if (counters.rules.hasRates && counters.rules.find(database, key).rate !== null) return true;
  const id = counters.lookup(database, key, 0, key.length);
  if (id >= 0 && counters.isPresent(id)) {
    if (counters.held.nextEndMs(id) <= doubtedMs || isEndInDoubt(state, expiresAt(state, id))) return true;
    if (counters.grants.changesBy(id, doubtedMs)) return true;
    // An expired key that is still in the table would be created again, in the current window.
    if (counters.expiresAt(id) > logTimeMs) return false;
  } else if (id >= 0 && counters.heldNames.amounts.nextEndMs(id) <= doubtedMs) return true;
  const times = counters.periods.timesFor(database, key);
  return times !== null && (times.window.fromFirstUse === true || isEndInDoubt(state, times.at(logTimeMs).endMs));
}

/** True if the open hold with this id has ended by the clock. */
export function isHoldInDoubt({ holds, context }: State, { database, key }: KeyName): boolean {
  const id = holds.find(database, key);
  return id >= 0 && holds.isOpen(id) && holds.expiresAtMs(id) <= context.doubtedMs;
}

/** True if the change counts from the current time, or sets a time that has come by the clock only. */
export function isExpiryInDoubt(state: State, { expiry }: { readonly expiry: ExpiryChange }): boolean {
  return expiry.type === "in" ? expiry.ms > 0 : expiry.type === "at" && isEndInDoubt(state, expiry.ms);
}

/**
 * True if any key may have ended by the clock, so that a listing of keys would differ. In the log it is always true:
 * the heap of expiries has flushed keys until a replica sweeps them, so it must not decide an outcome.
 */
export function isAnyKeyInDoubt({ counters, context }: State): boolean {
  return context.unloggedRead === 0 || counters.expiry.nextMs <= context.doubtedMs;
}
