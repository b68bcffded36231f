/** Finds the lock that a command names, as it is at the log time of the command. */
import type { KeyName } from "@quipu/tables/common/keys";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import type { Holder, Lock } from "@quipu/tables/locks/lock";
import type { State } from "@quipu/tables/state";

/**
 * The number of holders and waiters up to which a lock costs no steps, so that requests for ordinary locks are never
 * refused. A command looks at all of them.
 */
const fewContendersMax = 256;

/** Like {@link presentLock}, but charges steps to a client's command. Throws OutOfSteps. */
export function lockOfCommand(state: State, name: KeyName): Lock | undefined {
  const lock = presentLock(state, name);
  const contenders = lock === undefined ? 0 : lock.holders.length + lock.waiters.length;
  if (contenders > fewContendersMax) state.budget.spend(contenders >> 1);
  return lock;
}

/**
 * Returns the lock, or undefined if it has no holders or waiters. First ends its expired leases and waits, which may be
 * left over if many entries expired at once.
 */
export function presentLock(state: State, name: KeyName): Lock | undefined {
  const lock = state.locks.find(name);
  if (lock === undefined || state.nameHasIntent(name.database, name.key)) return lock;
  state.locks.advance(lock, state);
  return state.locks.find(name);
}

/** Returns the holder with this token, or undefined if the token does not hold the lock. */
export function holderOf(lock: Lock | undefined, token: number): Holder | undefined {
  return lock?.holders.find((holder) => holder.token === token && !holder.isLost);
}

/** Returns the FENCED error for a request whose token does not hold the lock. */
export function fenced({ key }: KeyName, token: number | bigint): Extract<OutcomeValue, { readonly type: "error" }> {
  return { type: "error", code: "FENCED", detail: { type: "lock", name: key.slice(), token } };
}
