/** Builds error outcomes with details about a counter and its holds. */
import { type ErrorCode, type Int64, int64Max, int64Min } from "@quipu/core";
import { maximumEnd, minimumEnd } from "@quipu/tables/common/counter-entry";
import type { ErrorDetail } from "@quipu/tables/common/error-detail";
import { clientKeyOf, fieldOf, isFieldDatabase } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import { failure, type OutcomeValue, refusedName } from "@quipu/tables/common/outcome";
import type { KeyStore } from "@quipu/tables/counters/key-store";
import type { State } from "@quipu/tables/state";
import { amountLeft, amountReserved, type Balance, balanceOf, balanceOfMissing } from "./amount-left.ts";
import { firstValueOf } from "./first-value.ts";

type Addition = KeyName & { readonly delta: Int64 };

/** Returns the error outcome for a refused addition. `id` is the id of the counter, live or not, or -1. */
export function refusalOfAmount(state: State, id: number, addition: Addition, code: ErrorCode): OutcomeValue {
  return failure(code, code === "OUT_OF_BOUNDS" ? detailOfRefusal(state, id, addition) : undefined);
}

/** Returns the error detail for an addition that does not fit counter `id`, which is -1 if the key was never used. */
export function detailOfRefusal(state: State, id: number, addition: Addition): ErrorDetail {
  const { database, key, delta } = addition;
  const isPresent = id >= 0 && state.counters.isPresent(id);
  // A settlement has given its amounts back for the moment, and may still spend what they keep of closed grants.
  const balance = isPresent ? balanceOf(state, id, state.counters.value(id)) : balanceOfMissing(state, addition);
  const [minimum, maximum] = [balance.minimum ?? int64Min, balance.maximum ?? int64Max];
  // The first value of a counter may be too low although it is above 0.
  const isTooLow =
    isPresent && state.counters.isInteger(id)
      ? delta < 0
      : BigInt(balance.value) + BigInt(delta) + BigInt(balance.down) < minimum;
  const end = isTooLow ? minimumEnd : maximumEnd;
  const available = amountLeft({ ...balance, minimum, maximum }, end);
  if (balance.rate !== null && !isTooLow && delta > maximum)
    return { type: "overBurst", key: refusedName(key), available, burst: maximum };
  return {
    type: "counter",
    key: refusedName(clientKeyOf(database, key)),
    field: isFieldDatabase(database) ? refusedName(fieldOf(key)) : undefined,
    end,
    value: balance.value,
    held: amountReserved(balance, end),
    available,
    holdEndMs: balance.holds > 0 ? state.counters.held.nextEndMs(id) : 0,
    windowEndMs: balance.rate === null ? balance.windowEndMs : isPresent ? fitsAtMs(state, id, balance, delta) : 0,
  };
}

/** Returns the time at which a live counter has drained enough for `delta`, or 0 if draining alone makes no room. */
function fitsAtMs(state: State, id: number, balance: Balance, delta: Int64): number {
  const room = BigInt(amountLeft({ ...balance, value: 0 }, maximumEnd)) - BigInt(delta);
  const waitMs = delta > 0 && room >= 0n ? state.counters.rates.msUntil(id, Number(room)) : Infinity;
  return waitMs === Infinity ? 0 : state.drainTimeMs + Math.max(1, waitMs);
}

/** Returns the error outcome for a refused write of the value `next`. */
export function refusalOfValue(
  state: State,
  { database, key }: KeyName,
  next: Int64 | Uint8Array,
  code: ErrorCode,
): OutcomeValue {
  if (code !== "OUT_OF_BOUNDS" || typeof next === "object") return failure(code);
  const { counters } = state;
  const id = counters.lookup(database, key, 0, key.length);
  const value = id >= 0 && counters.isPresent(id) ? counters.value(id) : firstValueOf(state, { database, key });
  const delta = typeof value === "object" ? next : BigInt(next) - BigInt(value);
  return refusalOfAmount(state, id, { database, key, delta }, code);
}

/**
 * Returns HELD if key `id` has open holds. Such a counter must not be deleted or replaced, and no entry may move to a
 * missing key under whose name holds have reserved. `id` is -1 if the key was never used.
 */
export function refusalOfRemoval(counters: KeyStore, id: number): OutcomeValue | undefined {
  const count = id < 0 ? 0 : counters.held.holds(id);
  return count === 0 ? undefined : failure("HELD", { type: "openHolds", key: refusedName(counters.key(id)), count });
}
