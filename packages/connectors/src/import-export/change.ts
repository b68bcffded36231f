/** What an import has to change in Quipu so that it has what Redis has (decision 0073). */
import { type Entry, type EntryName, integerOf, isEqual } from "./entry.ts";
import type { Taken } from "./entry-file.ts";

export interface Change {
  /** As Redis has it now. */
  readonly entry: Entry;
  /** Whether the counter gets the expiry of the entry, or loses its own if the entry has none. */
  readonly setsExpiry: boolean;
  /** Redis has not made the expiry earlier. So a later one stays, which the application has set in Quipu. */
  readonly keepsLaterExpiry: boolean;
  readonly step: Step;
}

export type Step =
  /** Only if Quipu has no such key. */
  | { readonly type: "create" }
  /** What Redis has counted since the last time. */
  | { readonly type: "add"; readonly delta: bigint }
  /** Another value, if Quipu still has the one from before. */
  | { readonly type: "replace"; readonly from: Uint8Array }
  /** Redis has less than before, and nothing shows that this is right: Quipu keeps what it has. */
  | { readonly type: "keep"; readonly before: Uint8Array }
  /** Only the expiry. */
  | { readonly type: "none" };

export interface Plan {
  /** Everything was copied once. Since then, Quipu may have counted, too. */
  readonly isCopied: boolean;
  /** True for what the user has named as counters. */
  readonly isCounter: (name: EntryName) => boolean;
  /** Redis may have lost keys or writes since the last run. */
  readonly mayHaveLost: boolean;
  /** When all was read. */
  readonly readAtMs: number;
  readonly nowMs: number;
  readonly expiryToleranceMs: number;
}

/**
 * A counter that ends so soon is not worth a change. If it ended on the way, the change would create it anew, or delete what Quipu has
 * begun to count in the next period.
 */
const endsSoonMs = 5000;

/** `taken`: what was taken over earlier. Undefined: there is nothing to do. */
export function changeFor(entry: Entry, taken: Taken | undefined, plan: Plan): Change | undefined {
  const { isCopied, readAtMs, nowMs, expiryToleranceMs } = plan;
  const { value, expiresAtMs } = entry;
  if (hasEnded(entry, nowMs + endsSoonMs)) return undefined;
  const integer = integerOf(value);
  const setsExpiry = expiresAtMs !== null;
  if (taken === undefined || taken.isLeftAlone || hasEnded(taken, readAtMs)) {
    const isCounted = isCopied && integer !== undefined && plan.isCounter(entry) && isAllNew(integer, taken);
    const step: Step = isCounted ? { type: "add", delta: integer } : { type: "create" };
    return { entry, setsExpiry, keepsLaterExpiry: true, step };
  }
  // Its expiry has slid in Redis, and Quipu has deleted it since the reading, so a difference would not be enough.
  if (hasEnded(taken, nowMs)) return { entry, setsExpiry, keepsLaterExpiry: true, step: { type: "create" } };
  const keepsExpiry = isSameTime(expiresAtMs, taken.expiresAtMs, expiryToleranceMs);
  const keepsLaterExpiry = keepsExpiry || (expiresAtMs ?? 0) > (taken.expiresAtMs ?? Infinity);
  if (isEqual(value, taken.value))
    return keepsExpiry ? undefined : { entry, setsExpiry: true, keepsLaterExpiry, step: { type: "none" } };
  // Also if the expiry is the same: Quipu may have deleted the counter a moment ago, and creates it without one.
  return { entry, setsExpiry: setsExpiry || !keepsExpiry, keepsLaterExpiry, step: stepFor(entry, taken.value, plan) };
}

/** True if Quipu has got nothing of this value. `ended`: what was taken over, if its expiry is over or it was left alone. */
function isAllNew(value: bigint, ended: Taken | undefined): boolean {
  if (value < 0n) return false;
  if (ended === undefined) return true;
  // If it has not fallen, it may be the old counter with a later expiry, which Quipu may still have too.
  return !ended.isLeftAlone && value < (integerOf(ended.value) ?? 0n);
}

function stepFor(entry: Entry, from: Uint8Array, { isCounter, mayHaveLost }: Plan): Step {
  const [now, before] = [integerOf(entry.value), integerOf(from)];
  const hasFallen = (now ?? decimalOf(entry.value)) < (before ?? decimalOf(from));
  // A counter that was deleted or evicted, and has begun again, looks like one from which somebody has subtracted.
  if (hasFallen && (mayHaveLost || isCounter(entry))) return { type: "keep", before: from };
  if (now === undefined || before === undefined || !isCounter(entry)) return { type: "replace", from };
  return { type: "add", delta: now - before };
}

/** A value as `INCRBYFLOAT` writes it. NaN for other strings. */
function decimalOf(value: Uint8Array): number {
  const text = Buffer.from(value.buffer, value.byteOffset, value.length).toString("latin1");
  return /^-?\d+(?:\.\d+)?$/.test(text) ? Number(text) : Number.NaN;
}

/** True if Redis no longer has a number that was taken over, and Quipu may lack counts or be right alone. */
export function isLost(taken: Taken, { isCounter, mayHaveLost, nowMs }: Plan): boolean {
  if (taken.isLeftAlone || hasEnded(taken, nowMs) || Number.isNaN(decimalOf(taken.value))) return false;
  return mayHaveLost || isCounter(taken);
}

export function hasEnded({ expiresAtMs }: Pick<Entry, "expiresAtMs">, nowMs: number): boolean {
  return expiresAtMs !== null && expiresAtMs <= nowMs;
}

export function isSameTime(left: number | null, right: number | null, toleranceMs: number): boolean {
  return left === null || right === null ? left === right : Math.abs(left - right) <= toleranceMs;
}
