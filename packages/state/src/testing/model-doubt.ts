/** Models the refusals while the writer's clock is more than a second ahead of log time, and not trusted. */
import type { Operation } from "../operations/operations.ts";
import { openHoldsOn, partCount } from "./model-held.ts";
import { rateFor } from "./model-rates.ts";
import type { ModelState } from "./model-state.ts";
import { error, type Expected } from "./replies.ts";
import { hashOf, keysOf, textOf } from "./text.ts";

export const timeInDoubt: Expected = error("OVERLOADED", { type: "timeInDoubt" });

export const hasDoubt = ({ clockMs, logTimeMs }: ModelState): boolean => clockMs > logTimeMs + 1_000;

export function isKeyInDoubt(state: ModelState, database: number, key: string): boolean {
  if (!hasDoubt(state)) return false;
  if (database >= 32) return isKeyInDoubt(state, database - 32, hashOf(database, key).key);
  const counter = state.get(database, key);
  if (rateFor(state, database, key) !== undefined) return true;
  if (counter === undefined && state.timesOf(database, key)?.window.fromFirstUse === true) return true;
  const ends = [
    counter?.expiresAtMs ?? state.windowEndMs(database, key) ?? Infinity,
    ...(counter?.grants ?? []).flatMap((each) =>
      each.pending > 0n ? each.startsAtMs : each.left > 0n && each.endedAt === undefined ? each.expiresAtMs : [],
    ),
    ...openHoldsOn(state, counter ?? { database, key }).map(({ expiresAtMs }) => expiresAtMs),
  ];
  return ends.some((endMs) => endMs <= state.clockMs);
}

export function isInDoubt(state: ModelState, operation: Operation): boolean {
  const { database, type } = operation;
  if (!hasDoubt(state) || database === null) return false;
  if (["lock", "unlock", "renewLock", "awaitLock", "deliverWarnings", "publish", "admit", "report"].includes(type))
    return false;
  const keys = keysOf(operation).map(textOf);
  if (operation.type === "settle" || operation.type === "release") {
    const hold = state.holds.get(`${database}/${textOf(operation.key)}`);
    const hasAmounts = hold?.state === "open" || hold?.state === "expired";
    if (hasAmounts && partCount(hold) === operation.parts) keys.push(...hold.amounts.map(({ key }) => key));
  }
  return keys.some((key) => isKeyInDoubt(state, database, key)) || dependsOnTime(state, operation);
}

/** True for the one command that sets an end in doubt. */
export function isFirstExpiry(state: ModelState, operation: Operation): boolean {
  if (operation.type !== "expire") return false;
  const [database, key] = [operation.database, textOf(operation.key)];
  return !isKeyInDoubt(state, database, key) && state.get(database, key)?.expiresAtMs === undefined;
}

function dependsOnTime(state: ModelState, operation: Operation): boolean {
  const { logTimeMs, clockMs } = state;
  const isBetween = (timeMs: number | null): boolean => timeMs !== null && timeMs > logTimeMs && timeMs <= clockMs;
  const open = [...state.holds].filter(([, hold]) => hold.state === "open");
  const { type } = operation;
  if ("expiry" in operation) {
    const { expiry } = operation;
    return expiry.type === "in" ? expiry.ms > 0 : expiry.type === "at" && isBetween(expiry.ms);
  }
  if (type === "grant") return isBetween(operation.expiresAtMs) || isBetween(operation.startsAtMs ?? 0);
  if (["customer", "setPeriod", "renewZone", "newPeriod", "erase", "setPlan", "limits"].includes(type)) return true;
  if (type === "timeToLive")
    return !operation.absolute && state.get(operation.database, textOf(operation.key))?.expiresAtMs !== undefined;
  if (type === "keys" || type === "scan" || type === "randomKey") return true;
  if (type === "hold" || type === "settle" || type === "release" || type === "extend" || type === "holdInfo")
    return open.some(
      ([name, { expiresAtMs }]) => expiresAtMs <= clockMs && name === `${operation.database}/${textOf(operation.key)}`,
    );
  return type === "holdsList" ? open.length > 0 : type === "throttle";
}
