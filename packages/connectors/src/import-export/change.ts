/**
 * Computes the change that an import must make in Quipu so that it matches Redis (docs/design/interfaces.md#import).
 */
import { type Entry, type EntryName, integerOf, isEqual } from "./entry.ts";
import type { Taken } from "./entry-file.ts";

export interface Change {
  /** The entry as Redis has it now. */
  readonly entry: Entry;
  /** True if the counter gets the expiry of the entry, or loses its own if the entry has none. */
  readonly setsExpiry: boolean;
  /**
   * True if Redis has not moved the expiry earlier. A later expiry that the application has set in Quipu is then kept.
   */
  readonly keepsLaterExpiry: boolean;
  readonly step: Step;
}

export type Step =
  /** Creates the entry, but only if Quipu has no such key. */
  | { readonly type: "create" }
  /** Adds the amount that Redis has counted since the last run. */
  | { readonly type: "add"; readonly delta: bigint }
  /** Sets another value, if Quipu still has the previous one. */
  | { readonly type: "replace"; readonly from: Uint8Array }
  /** Leaves Quipu unchanged, because the value in Redis has fallen and nothing shows that this is right. */
  | { readonly type: "keep"; readonly before: Uint8Array }
  /** Changes only the expiry. */
  | { readonly type: "none" };

export interface Plan {
  /** True if everything was copied once. Since then, Quipu may have counted too. */
  readonly isCopied: boolean;
  /** True for the entries that the user has named as counters. */
  readonly isCounter: (name: EntryName) => boolean;
  /** True if Redis may have lost keys or writes since the last run. */
  readonly mayHaveLost: boolean;
  /** The time at which the reading of Redis ended. */
  readonly readAtMs: number;
  readonly nowMs: number;
  readonly expiryToleranceMs: number;
}

/**
 * An entry that expires within this time is skipped. If it expired while the change is in flight, the change would
 * recreate it, or delete what Quipu has begun to count in the next period.
 */
const endsSoonMs = 5000;

/**
 * Returns the change for one entry, or undefined if there is nothing to do. `taken` is the entry as an earlier run
 * imported it.
 */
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
  // The expiry was extended in Redis, but the key has expired in Quipu since the reading, so adding a difference would
  // not be enough.
  if (hasEnded(taken, nowMs)) return { entry, setsExpiry, keepsLaterExpiry: true, step: { type: "create" } };
  const keepsExpiry = isSameTime(expiresAtMs, taken.expiresAtMs, expiryToleranceMs);
  const keepsLaterExpiry = keepsExpiry || (expiresAtMs ?? 0) > (taken.expiresAtMs ?? Infinity);
  if (isEqual(value, taken.value))
    return keepsExpiry ? undefined : { entry, setsExpiry: true, keepsLaterExpiry, step: { type: "none" } };
  // Set the expiry even if it is unchanged: the counter may have just expired in Quipu, and the change would recreate
  // it without one.
  return { entry, setsExpiry: setsExpiry || !keepsExpiry, keepsLaterExpiry, step: stepFor(entry, taken.value, plan) };
}

/**
 * True if no part of this value has been imported before. `ended` is the entry imported earlier, if it has expired or
 * was left alone.
 */
function isAllNew(value: bigint, ended: Taken | undefined): boolean {
  if (value < 0n) return false;
  if (ended === undefined) return true;
  // If the value has not fallen, it may be the old counter with a later expiry, which Quipu may still have too.
  return !ended.isLeftAlone && value < (integerOf(ended.value) ?? 0n);
}

function stepFor(entry: Entry, from: Uint8Array, { isCounter, mayHaveLost }: Plan): Step {
  const [now, before] = [integerOf(entry.value), integerOf(from)];
  const hasFallen = (now ?? decimalOf(entry.value)) < (before ?? decimalOf(from));
  // A counter that was deleted or evicted and has started again looks like one from which somebody has subtracted.
  if (hasFallen && (mayHaveLost || isCounter(entry))) return { type: "keep", before: from };
  if (now === undefined || before === undefined || !isCounter(entry)) return { type: "replace", from };
  return { type: "add", delta: now - before };
}

/** Parses a value as `INCRBYFLOAT` writes it. Returns NaN for other strings. */
function decimalOf(value: Uint8Array): number {
  const text = Buffer.from(value.buffer, value.byteOffset, value.length).toString("latin1");
  return /^-?\d+(?:\.\d+)?$/.test(text) ? Number(text) : Number.NaN;
}

/**
 * True if it is a conflict that Redis no longer has an imported number: Quipu may lack counts, or have the only correct
 * value.
 */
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
