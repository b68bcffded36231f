/**
 * Handles counters whose grants are due to start or end, before a record has done that. As with overdue keys, a write first
 * applies the ends, and a read shows what they will leave. So nobody spends credit after its end.
 */
import { type Int64, resultItems } from "@quipu/core";
import { minimumEnd } from "@quipu/tables/common/counter-entry";
import { array, bytes, integer, nil, type OutcomeValue, textOutcome } from "@quipu/tables/common/outcome";
import { type Grant, isClosed, isWaiting, listGrants, spentOf } from "@quipu/tables/counters/grant-list";
import type { State } from "@quipu/tables/state";

/**
 * Returns the time up to which the grants of a live counter end now, or -1 if nothing is due. Transactions with an intent
 * may still spend the grants that they saw, so none ends before they have finished. Other commands wait for that.
 */
function dueUntilMs(state: State, id: number): number {
  const { counters, intents, logTimeMs } = state;
  if (!counters.grants.isDue(id, logTimeMs)) return -1;
  const intent = intents.size === 0 ? undefined : intents.find(counters.database(id), counters.key(id));
  if (intent?.isOwned !== true && state.context.pinnedMs === undefined) return logTimeMs;
  const isExclusive = intent?.isOwned === true && intent.mode === "write";
  return !isExclusive && counters.grants.isDue(id, 0) ? 0 : -1;
}

/** Applies the due ends of a live counter, with this index of the record as their position. */
export function endDueGrants(state: State, id: number, index: number): void {
  const untilMs = dueUntilMs(state, id);
  if (untilMs >= 0) state.counters.grants.applyEnds(id, untilMs, state.lsn, index);
}

/** Returns the value of a live key, without the grants that are due. */
export function valueForRead(state: State, id: number): Int64 | Uint8Array {
  const { counters } = state;
  if (!state.hasOverdue) return counters.value(id);
  const untilMs = dueUntilMs(state, id);
  if (untilMs >= 0) return counters.grants.afterEnds(id, untilMs).value;
  // A counter that is older than its rate drains already.
  return counters.rules.areWindowsSettled ? counters.value(id) : counters.rates.value(id);
}

/** Returns the grants that belong to {@link valueForRead}. */
export function grantsForRead(state: State, id: number): readonly Grant[] {
  const [{ grants }, untilMs] = [state.counters, state.hasOverdue ? dueUntilMs(state, id) : -1];
  return untilMs < 0 ? listGrants(grants.get(id)) : grants.afterEnds(id, untilMs).grants;
}

/**
 * Returns a `listedGrant` of `resultFields` for each grant of which something is left, in the order in which they are spent.
 * No hold is tied to a grant, so what is held of each is what the open holds would spend of it now.
 */
export function describeGrants(state: State, id: number): readonly OutcomeValue[] {
  let rest = -Number(state.counters.held.sum(id, minimumEnd));
  const listed = grantsForRead(state, id).filter(({ left }) => left > 0);
  return listed.map((grant) => {
    const { amount, left, startsAtMs, expiresAtMs, expired, revoked, revocation } = grant;
    const held = isWaiting(grant) ? 0 : Math.max(0, Math.min(left, rest));
    rest -= held;
    const closed = revocation === "none" ? "expired" : "revoked";
    const fields = {
      id: bytes(grant.id.slice()),
      state: textOutcome(isClosed(grant) ? closed : isWaiting(grant) ? "pending" : "active"),
      startsAtMs: startsAtMs === 0 ? nil : integer(startsAtMs),
      expiresAtMs: expiresAtMs === Infinity ? nil : integer(expiresAtMs),
      amount: integer(amount),
      left: integer(left - held),
      held: integer(held),
      spent: integer(spentOf(grant)),
      expired: integer(expired),
      revoked: integer(revoked),
    };
    return array(resultItems("listedGrant", fields));
  });
}
