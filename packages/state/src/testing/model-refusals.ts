/** A naive model of the details of refusals. */
import { type ErrorCode, int64Max, int64Min, int64Saturate } from "@quipu/core";
import { clientKeyOf, fieldOf } from "@quipu/tables/common/field-name";
import { heldOf, openHoldsOn } from "./model-held.ts";
import { drainedToAtMs, drainingRate, rateFor } from "./model-rates.ts";
import type { ModelState } from "./model-state.ts";
import { error, type Expected, type Value } from "./replies.ts";
import { bytesOf } from "./text.ts";

/** Returns the error for a key that cannot take the value `next`. */
export function refusedValue(state: ModelState, code: ErrorCode, database: number, key: string, next: Value): Expected {
  if (code !== "OUT_OF_BOUNDS" || typeof next === "string") return error(code);
  const counter = state.get(database, key);
  const { minimum = int64Min, maximum = int64Max } = state.boundsOf(database, key);
  const { down, up } = heldOf(state, counter ?? { database, key });
  const ends = openHoldsOn(state, counter ?? { database, key }).map(({ expiresAtMs }) => expiresAtMs);
  const value = typeof counter?.value === "bigint" ? counter.value : state.firstValue(database, key);
  const isTooLow = typeof counter?.value === "bigint" ? next < value : next + down < minimum;
  const available = int64Saturate(isTooLow ? value + down - minimum : maximum - value - up);
  if (rateFor(state, database, key) !== undefined && !isTooLow && next - value > maximum)
    return error(code, { type: "overBurst", key: bytesOf(key), available, burst: int64Saturate(maximum) });
  const isOwnWindow = counter !== undefined && state.timesOf(database, key)?.window.fromFirstUse === true;
  const [rate, room] = [counter && drainingRate(state, counter), maximum - up - (next - value)];
  const fitsAtMs = rate && counter?.drain && next > value && room >= 0n ? drainedToAtMs(counter.drain, rate, room) : 0;
  const windowEndMs = isOwnWindow ? counter.expiresAtMs : state.windowEndMs(database, key);
  return error(code, {
    type: "counter",
    key: clientKeyOf(database, bytesOf(key)),
    field: database < 32 ? undefined : fieldOf(bytesOf(key)),
    end: isTooLow ? 0 : 1,
    value: int64Saturate(value),
    held: int64Saturate(isTooLow ? -down : up),
    available,
    holdEndMs: ends.length === 0 ? 0 : Math.min(...ends),
    windowEndMs: windowEndMs ?? fitsAtMs,
  });
}
