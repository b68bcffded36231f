/** Finds the lock that a command names, as it is at the log time of the command. */
import type { KeyName } from "../common/keys.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import type { Holder, Lock } from "../tables/locks/lock.ts";
import type { State } from "../tables/state.ts";

/** A command looks at all holders and waiters of its lock. So many take no steps, so that no request is refused for them. */
const fewPlacesMax = 256;

/** As {@link presentLock}, for a client's command. Throws OutOfSteps. */
export function lockOfCommand(state: State, name: KeyName): Lock | undefined {
  const lock = presentLock(state, name);
  const places = lock === undefined ? 0 : lock.holders.length + lock.waiters.length;
  if (places > fewPlacesMax) state.budget.spend(places >> 1);
  return lock;
}

/** Undefined: nobody holds the lock, or waits for it. If many entries end at once, this one may still have to be ended. */
export function presentLock(state: State, name: KeyName): Lock | undefined {
  const lock = state.locks.find(name);
  if (lock === undefined || state.isNameClaimed(name.database, name.key)) return lock;
  state.locks.advance(lock, state);
  return state.locks.find(name);
}

/** Undefined: the token does not hold the lock, or not any more. */
export function holderOf(lock: Lock | undefined, token: number): Holder | undefined {
  return lock?.holders.find((holder) => holder.token === token && !holder.isLost);
}

/** The error for whoever relies on a lock that the token does not hold. */
export function fenced({ key }: KeyName, token: number | bigint): Extract<OutcomeValue, { readonly type: "error" }> {
  return { type: "error", code: "FENCED", detail: { type: "lock", name: key.slice(), token } };
}
