/** The documents in which the HTTP interface describes counters, grants and customers. Integers are decimal strings. */
import type { KeyBalance } from "./summary.ts";

export interface Grant extends Readonly<Record<"id" | "amount" | "left" | "held" | "spent", string>> {
  readonly state: "pending" | "active" | "expired" | "revoked";
  readonly startsAtMs: string | null;
  readonly expiresAtMs: string | null;
}

/** A counter with its bounds, and what holds and grants make of its value. */
export interface CounterAmounts {
  readonly value: string;
  readonly min: string | null;
  readonly max: string | null;
  readonly expiresAtMs: string | null;
  readonly held: string;
  readonly available: string | null;
  readonly adding: string;
  readonly room: string | null;
  readonly holds: number;
  readonly grants: readonly Grant[];
}

/** As in Q.AVAILABLE, a quota counts up to its maximum, and every other counter down. */
export function isQuota({ available, min, max }: CounterAmounts, hasWindows: boolean): boolean {
  return available === null || (max !== null && (min === null || hasWindows));
}

/** Returns the figures of a counter as a summary has them. */
export function balanceOf(key: string, counter: CounterAmounts, hasWindows: boolean): KeyBalance {
  const { value, min, max, available, held, adding, expiresAtMs } = counter;
  const common = { key, value, isFull: false, windowEndMs: hasWindows ? expiresAtMs : null };
  if (isQuota(counter, hasWindows)) return { ...common, left: available, held: adding, limit: max, isQuota: true };
  return { ...common, left: (min ?? max) === null ? null : available, held, limit: null, isQuota: false };
}

export interface KeptWindow extends Readonly<Record<"startMs" | "endMs" | "used", string>> {
  readonly limit: string | null;
  readonly state: "open" | "closed" | "final";
  readonly holds: number;
  readonly holdIds: readonly string[];
}

export interface CustomerKey {
  readonly key: string;
  readonly type: string;
  /** Null without KEEP. */
  readonly sinceMs: string | null;
  readonly windows: readonly KeptWindow[];
  readonly counter: CounterAmounts | null;
  /** Its windows, and the customer whose period sets them. Null if it has none. */
  readonly resets: { readonly every: string; readonly zone: string; readonly periodOf: string | null } | null;
  readonly hasRate: boolean;
}

export interface Customer {
  readonly period: Readonly<Record<"of" | "every" | "zone" | "startMs" | "endMs", string>> | null;
  readonly keys: readonly CustomerKey[];
}
