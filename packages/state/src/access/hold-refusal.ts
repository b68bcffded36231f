/** Builds error outcomes with details about a counter and its holds. */
import type { ErrorCode, Int64 } from "@quipu/core";
import { maximumEnd, minimumEnd } from "@quipu/tables/common/counter-entry";
import type { KeyName } from "@quipu/tables/common/keys";
import { type ErrorDetail, failure, type OutcomeValue } from "@quipu/tables/common/outcome";
import type { CounterStore } from "@quipu/tables/counters/counter-store";
import { amountHeld } from "@quipu/tables/counters/held-counters";
import type { Amount } from "@quipu/tables/holds/hold";
import type { State } from "@quipu/tables/state";

/** Returns the error outcome for a refused addition of `delta`. `id` is the id of the counter, live or not, or -1. */
export function refusalOfAmount(state: State, id: number, { key, delta }: Amount, code: ErrorCode): OutcomeValue {
  return failure(code, code === "OUT_OF_BOUNDS" ? detailOfRefusal(state.counters, id, key, delta) : undefined);
}

/**
 * Returns the error detail for a `delta` that does not fit counter `id`: its value and the amount held. `id` is -1 if
 * the key was never used.
 */
export function detailOfRefusal(counters: CounterStore, id: number, key: Uint8Array, delta: Int64): ErrorDetail {
  const isPresent = id >= 0 && counters.isPresent(id);
  const end = delta > 0 ? maximumEnd : minimumEnd;
  return {
    type: "counter",
    key: key.slice(),
    value: isPresent ? (counters.value(id) as Int64) : 0,
    held: id >= 0 ? amountHeld(counters.held, id, end) : 0,
    untilMs: id >= 0 && counters.held.holds(id) > 0 ? counters.held.nextEndMs(id) : 0,
    end,
  };
}

/**
 * Returns the error outcome for a refused write of the value `next`. If the counter has open holds, the detail has the
 * amount held.
 */
export function refusalOfValue(
  counters: CounterStore,
  { database, key }: KeyName,
  next: Int64 | Uint8Array,
  code: ErrorCode,
): OutcomeValue {
  const id = code === "OUT_OF_BOUNDS" ? counters.lookup(database, key, 0, key.length) : -1;
  if (id < 0 || typeof next === "object" || counters.held.holds(id) === 0) return failure(code);
  const value = counters.isPresent(id) ? counters.value(id) : 0;
  if (typeof value === "object") return failure(code);
  return failure(code, detailOfRefusal(counters, id, key, next > value ? 1 : -1));
}

/**
 * Returns HELD if key `id` has open holds. Such a counter must not be deleted or replaced, and no entry may move to a
 * missing key under whose name holds have reserved. `id` is -1 if the key was never used.
 */
export function refusalOfRemoval(counters: CounterStore, id: number): OutcomeValue | undefined {
  const count = id < 0 ? 0 : counters.held.holds(id);
  return count === 0 ? undefined : failure("HELD", { type: "openHolds", key: counters.key(id), count });
}
