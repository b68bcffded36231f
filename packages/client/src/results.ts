/**
 * Results with several values. JSON has no exact 64-bit integers, and `JSON.stringify` refuses a bigint, so `toJSON`
 * writes them as decimal strings, as HTTP does.
 */

/** Converts a bigint to a decimal string, also inside arrays and objects. */
function forJson(value: unknown): unknown {
  // A score may be infinite, which JSON writes as null.
  if (typeof value === "bigint" || value === Infinity || value === -Infinity) return value.toString();
  if (Array.isArray(value)) return value.map(forJson);
  if (typeof value !== "object" || value === null || value instanceof Result) return value;
  return Object.fromEntries(Object.entries(value).map(([name, each]) => [name, forJson(each)]));
}

/** A subclass only declares its fields, and names itself as `Self`. The constructor takes them all. */
abstract class Result<Self> {
  constructor(fields: Omit<Self, "toJSON">) {
    Object.assign(this, fields);
  }

  toJSON(): object {
    return toJSON.call(this);
  }
}

function toJSON(this: object): object {
  if (Array.isArray(this)) return this.map(forJson);
  return Object.fromEntries(Object.entries(this).map(([name, value]) => [name, forJson(value)]));
}

/**
 * Gives an array or object a `toJSON` that writes each bigint as a decimal string. It is not enumerable, so loops and comparisons
 * do not see it.
 */
export function withJson<Items extends object>(items: Items): Items {
  return Object.defineProperty(items, "toJSON", { value: toJSON });
}

/** The result of {@link Counter.compareAndSet}. `ok` is true if the value was set. */
export class CompareAndSetResult extends Result<CompareAndSetResult> {
  declare readonly ok: boolean;
  /**
   * The value afterwards: the new one, or the current one if it was not as expected. Null if the counter does not
   * exist.
   */
  declare readonly value: bigint | null;
}

/** The result of {@link Counter.addWithin}. */
export class AddWithinResult extends Result<AddWithinResult> {
  /** The value afterwards. */
  declare readonly value: bigint;
  /** The amount that was added; 0n if the result would be outside the limits. */
  declare readonly applied: bigint;
}

/** The result of {@link Counter.throttle}. */
export class ThrottleResult extends Result<ThrottleResult> {
  /** True if there were too few tokens, so that none was taken. */
  declare readonly isLimited: boolean;
  /** The capacity of the bucket, in tokens. */
  declare readonly limit: bigint;
  /** The number of tokens left in the bucket. */
  declare readonly remaining: bigint;
  /**
   * The seconds until there are enough tokens for this call. Null if the call was not limited, or if it needs more
   * tokens than the bucket can hold.
   */
  declare readonly retryAfterSeconds: bigint | null;
  /** The seconds until the bucket is full again. */
  declare readonly resetAfterSeconds: bigint;
}

/** The result of {@link Hold.settle}. */
export class SettleResult extends Result<SettleResult> {
  /** True if the hold had expired, and its amounts were taken again. */
  declare readonly isLate: boolean;
  /** The new values, in the order of the amounts. */
  declare readonly values: readonly bigint[];
  /** Amounts charged to the window that admitted the hold, if that window has closed. They change no current value. */
  declare readonly pastWindows: readonly PastWindow[];
  /** Usage of counters that were flushed or have expired, by key. The other counters are settled all the same. */
  declare readonly unbooked: Readonly<Record<string, bigint>>;
}

/** The result of {@link Hold.settlePart}. */
export class PartResult extends Result<PartResult> {
  /** See {@link SettleResult}. */
  declare readonly values: readonly bigint[];
  declare readonly pastWindows: readonly PastWindow[];
  /** Usage beyond the hold that could not be covered, or of a counter that is gone, by key. Empty if everything was settled. */
  declare readonly unbooked: Readonly<Record<string, bigint>>;
}

/** An amount that was settled after the end of the window in which it was held. */
export interface PastWindow {
  readonly key: string;
  readonly amount: bigint;
  /** The end of that window, in milliseconds since the Unix epoch. */
  readonly windowEndMs: number;
}

/** The result of {@link Counter.grant}. */
export class GrantResult extends Result<GrantResult> {
  /** False if the id was used before, by a grant or a revocation, so that nothing was added. */
  declare readonly isNew: boolean;
  /** The value afterwards. */
  declare readonly value: bigint;
}

/** The result of {@link Counter.revoke}. The amounts are totals, so a repeated call reports them too. */
export class RevokeResult extends Result<RevokeResult> {
  /** False if the grant was revoked, or charged back, before. */
  declare readonly isNew: boolean;
  /** The value afterwards. */
  declare readonly value: bigint;
  /** The amount of the grant: `revoked + held + spent + expired`. 0n if the grant has not arrived; it then never counts. */
  declare readonly amount: bigint;
  /** The unspent part that was revoked. */
  declare readonly revoked: bigint;
  /** The part that open holds can still spend. What they do not spend is revoked when they end. */
  declare readonly held: bigint;
  declare readonly spent: bigint;
  declare readonly expired: bigint;
  /** The amount that a chargeback reclaimed for `spent`. 0n without a chargeback. */
  declare readonly charged: bigint;
}

/** Credit with an id. Its `amount` is `left + held + spent + expired + revoked`. */
export interface Grant {
  readonly id: string;
  /** A `pending` grant has not started, and is not in the value. An `expired` or `revoked` one is listed while it is held. */
  readonly state: "pending" | "active" | "expired" | "revoked";
  readonly amount: bigint;
  /** The part that is neither spent nor held. */
  readonly left: bigint;
  /** The part that the open holds would spend if they were settled now. */
  readonly held: bigint;
  readonly spent: bigint;
  readonly expired: bigint;
  readonly revoked: bigint;
  /** In milliseconds since the Unix epoch. Null once the grant has started. */
  readonly startsAtMs: number | null;
  /** In milliseconds since the Unix epoch. Null if the grant never expires. */
  readonly expiresAtMs: number | null;
}

/** A counter's usage in one window. Times are in milliseconds since the Unix epoch. */
export interface UsageWindow {
  readonly startMs: number;
  /** The first moment after the window. */
  readonly endMs: number;
  readonly used: bigint;
  /** The counter's maximum when the window closed, or now if it is open. Null if there is none. */
  readonly limit: bigint | null;
  /** A `closed` window has ended, but settlements can still add to it. A `final` one never changes: invoice only those. */
  readonly state: "open" | "closed" | "final";
  /** The number of open holds in the window. */
  readonly holds: number;
  /** Up to ten of the holds that keep a closed window from being final. Always empty in {@link Client.windows}. */
  readonly holdIds: readonly string[];
}

/** The windows of one counter, as {@link Counter.windows} and {@link Client.windows} return them. */
export class KeyWindows<
  Self = { key: string; sinceMs: number | null; windows: readonly UsageWindow[] },
> extends Result<Self> {
  declare readonly key: string;
  /**
   * The history is complete for windows that end after this time, in milliseconds since the Unix epoch. Earlier ones may
   * have been dropped. Null if the rule of the key has no `keep`.
   */
  declare readonly sinceMs: number | null;
  /** Oldest first. Windows with no usage or holds are omitted. */
  declare readonly windows: readonly UsageWindow[];
}

/** One key in a {@link CustomerInfo}. */
export class CustomerKey extends KeyWindows<CustomerKey> {
  /** The type as Redis names it. A counter is a `string`. `none` if the key has only a rule or closed windows. */
  declare readonly type: "string" | "hash" | "set" | "zset" | "none";
  /** As from {@link Counter.info}. Null if the key is not a counter. */
  declare readonly counter: CounterInfo | null;
}

/** The billing period of a customer. */
export interface CustomerPeriod {
  /** The customer that the period was set for, such as `use:{acme}`, even if you asked about `{acme}`. */
  readonly of: string;
  /** See {@link Period}. */
  readonly every: string;
  readonly zone: string;
  readonly from: string | null;
  /** The current period, in milliseconds since the Unix epoch. */
  readonly startMs: number;
  readonly endMs: number;
}

/** The result of {@link Customer.info}. */
export class CustomerInfo extends Result<CustomerInfo> {
  /** Null if the customer has no period of its own, so that its keys have the windows of their rules. */
  declare readonly period: CustomerPeriod | null;
  /** Sorted by key. */
  declare readonly keys: readonly CustomerKey[];
}

/** The result of {@link Customer.setPeriod} and {@link Customer.newPeriod}. */
export class PeriodResult extends Result<PeriodResult> {
  /** False if nothing has changed: the customer had this period already, or the id was used before. */
  declare readonly isNew: boolean;
  /** The current period, in milliseconds since the Unix epoch. */
  declare readonly startMs: number;
  declare readonly endMs: number;
}

/**
 * A hold, as {@link Hold.info} and {@link Client.holds} return it. Once it is settled or released, only its state and
 * its end are known. Times are in milliseconds since the Unix epoch.
 */
export class HoldInfo extends Result<HoldInfo> {
  declare readonly id: string;
  /** An expired hold can still be settled, if its amounts are available. */
  declare readonly state: "open" | "expired" | "settled" | "released";
  declare readonly owner: string | null;
  declare readonly openedAtMs: number | null;
  /** The time at which it ends, or has ended. */
  declare readonly expiresAtMs: number;
  /** The amount still held on each counter, by key. */
  declare readonly amounts: Readonly<Record<string, bigint>>;
  /** The totals settled by {@link Hold.settlePart}, by key. Null in {@link Client.holds}, which does not read them. */
  declare readonly booked: Readonly<Record<string, bigint>> | null;
}

/** A client that holds a lock, has lost it, or is waiting for it. Times are in milliseconds since the Unix epoch. */
export interface ListedLock {
  readonly name: string;
  readonly token: bigint;
  readonly state: "held" | "lost" | "waiting";
  /** The number of clients that may hold the lock together; 0 if it is shared. */
  readonly permits: number;
  readonly owner: string | null;
  readonly sinceMs: number;
  readonly expiresAtMs: number;
}

export class Bounds<Self = unknown> extends Result<Self> {
  /** The lowest and the highest value that the counter can have. Null if there is no such bound. */
  declare readonly min: bigint | null;
  declare readonly max: bigint | null;
}

/** A key's bounds and value after {@link Counter.setRule}. */
export class RuleResult extends Bounds<RuleResult> {
  /** 0n if the counter does not exist. It may be outside the bounds, and can then only move towards them. */
  declare readonly value: bigint;
  /** The end of the current window, in milliseconds since the Unix epoch. Null if the key has no windows. */
  declare readonly windowEndMs: number | null;
}

/** A counter's value, bounds, expiry, holds and grants, as {@link Counter.info} and {@link Client.list} return them. */
export class CounterInfo extends Result<CounterInfo> {
  declare readonly key: string;
  declare readonly value: bigint;
  /** See {@link Bounds}. */
  declare readonly min: bigint | null;
  declare readonly max: bigint | null;
  /** The time of expiry, in milliseconds since the Unix epoch. Null if the counter does not expire. */
  declare readonly expiresAtMs: number | null;
  /** The version, which differs after each change. Over HTTP it is the ETag. Empty for a quota that is not used yet. */
  declare readonly version: string;
  /** See {@link Counter.available}. */
  declare readonly available: bigint | null;
  /** The amount that open holds will subtract. It is still included in `value`. */
  declare readonly held: bigint;
  /** The amount that open holds will add, as to a quota. */
  declare readonly adding: bigint;
  /** The amount that fits below the maximum. Null if there is none. */
  declare readonly room: bigint | null;
  /** The number of open holds. */
  declare readonly holds: number;
  /** The grants that are not used up, in the order in which they are spent. */
  declare readonly grants: readonly Grant[];

  /** Returns the same names and values as the HTTP API. */
  override toJSON(): object {
    return { ...super.toJSON(), expiresAtMs: this.expiresAtMs === null ? null : String(this.expiresAtMs) };
  }
}

export interface ChangeAuthor {
  /** The user who sent the request. Null if no user did, or if it is not known. */
  readonly user: string | null;
  readonly idempotencyKey: string | null;
  /** The id of the session, if the request came from this SDK. */
  readonly session: string | null;
  /** The id of the transaction, if the request spanned several shards. */
  readonly transaction: string | null;
  readonly holds: readonly { readonly id: string; readonly owner: string | null }[];
}

/** One change in a {@link CounterHistory}. `atMs` is its time, in milliseconds since the Unix epoch. */
export class CounterChange extends Result<CounterChange> {
  declare readonly atMs: number;
  /** The difference to the previous value. Null if one of the values is not an integer. */
  declare readonly change: bigint | null;
  /** The value after the change. A string if it is not an integer; null if the counter does not exist. */
  declare readonly value: bigint | string | null;
  /** The part of `value` that open holds have taken. */
  declare readonly held: bigint;
  /**
   * The operation of the request, such as `add`. `end` means an expiry or the end of a hold, and `unknown` means
   * changes that are not in the archive.
   */
  declare readonly operation: string;
  /**
   * The number of requests in this change. Equal requests without an idempotency key that arrive together form one
   * change.
   */
  declare readonly requests: number;
  declare readonly by: ChangeAuthor;
}

/**
 * The result of {@link Counter.history}: the changes of a counter in a period. Times are in milliseconds since the Unix
 * epoch.
 */
export class CounterHistory extends Result<CounterHistory> {
  declare readonly key: string;
  /** The value at the end of the period. A string if it is not an integer; null if the counter does not exist. */
  declare readonly value: bigint | string | null;
  /** The part of `value` that open holds have taken. */
  declare readonly held: bigint;
  /** The value before the first change of the period, counting omitted changes too. */
  declare readonly before: bigint | string | null;
  /** Changes before this time are not known. */
  declare readonly fromMs: number;
  /** The time of the last record that the archive had. */
  declare readonly untilMs: number;
  /** The changes, oldest first. */
  declare readonly changes: readonly CounterChange[];
  /** The number of earlier changes in the period that were left out because of the limit. */
  declare readonly omitted: number;
}
