/**
 * Results with several values. JSON has no exact 64-bit integers, and `JSON.stringify` refuses a bigint, so `toJSON`
 * writes them as decimal strings, as HTTP does.
 */
import type { ResultFields } from "@quipu/core";

/** Converts a bigint to a decimal string, also inside arrays and objects. */
function forJson(value: unknown): unknown {
  // A score may be infinite, which JSON writes as null.
  if (typeof value === "bigint" || value === Infinity || value === -Infinity) return value.toString();
  if (Array.isArray(value)) return value.map(forJson);
  if (typeof value !== "object" || value === null || value instanceof Result) return value;
  return Object.fromEntries(Object.entries(value).map(([name, each]) => [name, forJson(each)]));
}

abstract class Result {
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
export class CompareAndSetResult extends Result {
  readonly ok: boolean;
  /**
   * The value afterwards: the new one, or the current one if it was not as expected. Null if the counter does not
   * exist.
   */
  readonly value: bigint | null;

  constructor(ok: boolean, value: bigint | null) {
    super();
    this.ok = ok;
    this.value = value;
  }
}

/** The result of {@link Counter.addWithin}. */
export class AddWithinResult extends Result {
  /** The value afterwards. */
  readonly value: bigint;
  /** The amount that was added; 0n if the result would be outside the limits. */
  readonly applied: bigint;

  constructor(value: bigint, applied: bigint) {
    super();
    this.value = value;
    this.applied = applied;
  }
}

/** The result of {@link Counter.throttle}. */
export class ThrottleResult extends Result {
  /** True if there were too few tokens, so that none was taken. */
  readonly isLimited: boolean;
  /** The capacity of the bucket, in tokens. */
  readonly limit: bigint;
  /** The number of tokens left in the bucket. */
  readonly remaining: bigint;
  /**
   * The seconds until there are enough tokens for this call. Null if the call was not limited, or if it needs more
   * tokens than the bucket can hold.
   */
  readonly retryAfterSeconds: bigint | null;
  /** The seconds until the bucket is full again. */
  readonly resetAfterSeconds: bigint;

  constructor(fields: ResultFields<"throttle", bigint>) {
    super();
    this.isLimited = fields.isLimited === 1n;
    this.limit = fields.limit;
    this.remaining = fields.remaining;
    this.retryAfterSeconds = fields.retryAfterSeconds < 0n ? null : fields.retryAfterSeconds;
    this.resetAfterSeconds = fields.resetAfterSeconds;
  }
}

/** The result of {@link Hold.settle}. */
export class SettleResult extends Result {
  /** True if the hold had expired, and its amounts were taken again. */
  readonly isLate: boolean;
  /** The new values, in the order of the amounts. */
  readonly values: readonly bigint[];
  /** The amounts that count for the window that admitted the hold, if that has ended. They have changed no value. */
  readonly pastWindows: readonly PastWindow[];

  constructor(isLate: boolean, values: readonly bigint[], pastWindows: readonly PastWindow[]) {
    super();
    this.isLate = isLate;
    this.values = values;
    this.pastWindows = pastWindows;
  }
}

/** An amount that was settled after the end of the window in which it was held. */
export interface PastWindow {
  readonly key: string;
  readonly amount: bigint;
  /** The end of that window, in milliseconds since the Unix epoch. */
  readonly windowEndMs: number;
}

/** The result of {@link Counter.grant}. */
export class GrantResult extends Result {
  /** False if the id was used before, so that nothing was added. */
  readonly isNew: boolean;
  /** The value afterwards. */
  readonly value: bigint;

  constructor(isNew: boolean, value: bigint) {
    super();
    this.isNew = isNew;
    this.value = value;
  }
}

/** Credit that expires. */
export interface Grant {
  readonly id: string;
  readonly amount: bigint;
  /** The part that is not spent. After the end, the part that open holds can still spend. */
  readonly left: bigint;
  /** In milliseconds since the Unix epoch. */
  readonly endsAtMs: number;
}

/**
 * A hold, as {@link Hold.info} and {@link Client.holds} return it. Once it is settled or released, only its state and
 * its end are known. Times are in milliseconds since the Unix epoch.
 */
export class HoldInfo extends Result {
  readonly id: string;
  /** An expired hold can still be settled, if its amounts are available. */
  readonly state: "open" | "expired" | "settled" | "released";
  readonly owner: string | null;
  readonly openedAtMs: number | null;
  /** The time at which it ends, or has ended. */
  readonly endsAtMs: number;
  /** The amount of each counter, by key. */
  readonly amounts: Readonly<Record<string, bigint>>;

  constructor(fields: Omit<HoldInfo, "toJSON">) {
    super();
    this.id = fields.id;
    this.state = fields.state;
    this.owner = fields.owner;
    this.openedAtMs = fields.openedAtMs;
    this.endsAtMs = fields.endsAtMs;
    this.amounts = fields.amounts;
  }
}

/** A client that has a lock, has lost it, or waits for it. Times are in milliseconds since the Unix epoch. */
export interface ListedLock {
  readonly name: string;
  readonly token: bigint;
  readonly state: "held" | "lost" | "waiting";
  /** The number of clients that may hold the lock together; 0 if it is shared. */
  readonly permits: number;
  readonly owner: string | null;
  readonly sinceMs: number;
  readonly endsAtMs: number;
}

export class Bounds extends Result {
  /** The lowest and the highest value that the counter can have. Null if there is no such bound. */
  readonly min: bigint | null;
  readonly max: bigint | null;

  constructor(min: bigint | null, max: bigint | null) {
    super();
    this.min = min;
    this.max = max;
  }
}

/** What holds for a key after {@link Counter.setRule}. */
export class RuleResult extends Bounds {
  /** 0n if the counter does not exist. It may be outside the bounds, and can then only move towards them. */
  readonly value: bigint;
  /** The end of the present window, in milliseconds since 1970. Null if the key has no windows. */
  readonly windowEndsAtMs: number | null;

  constructor({ min, max }: Bounds, value: bigint, windowEndsAtMs: number | null) {
    super(min, max);
    this.value = value;
    this.windowEndsAtMs = windowEndsAtMs;
  }
}

/** A counter's value, bounds, expiry, holds and grants, as {@link Counter.info} and {@link Client.list} return them. */
export class CounterInfo extends Result {
  readonly key: string;
  readonly value: bigint;
  /** See {@link Bounds}. */
  readonly min: bigint | null;
  readonly max: bigint | null;
  /** The time of expiry, in milliseconds since the Unix epoch. Null if the counter does not expire. */
  readonly expiresAtMs: number | null;
  /** The version, which differs after each change. Over HTTP it is the ETag. Empty for a quota that is not used yet. */
  readonly version: string;
  /** See {@link Counter.available}. */
  readonly available: bigint | null;
  /** The amount that open holds will take. `value` still has it. */
  readonly held: bigint;
  /** The amount that open holds will add, as to a quota. */
  readonly adding: bigint;
  /** The amount that fits below the maximum. Null if there is none. */
  readonly room: bigint | null;
  /** The number of open holds. */
  readonly holds: number;
  /** The grants that expire, in the order in which they are spent. */
  readonly grants: readonly Grant[];

  constructor(fields: Omit<CounterInfo, "toJSON">) {
    super();
    this.key = fields.key;
    this.value = fields.value;
    this.min = fields.min;
    this.max = fields.max;
    this.expiresAtMs = fields.expiresAtMs;
    this.version = fields.version;
    this.available = fields.available;
    this.held = fields.held;
    this.adding = fields.adding;
    this.room = fields.room;
    this.holds = fields.holds;
    this.grants = fields.grants;
  }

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
export class CounterChange extends Result {
  readonly atMs: number;
  /** The difference to the previous value. Null if one of the values is not an integer. */
  readonly change: bigint | null;
  /** The value after the change. A string if it is not an integer; null if the counter does not exist. */
  readonly value: bigint | string | null;
  /** The part of `value` that open holds have taken. */
  readonly held: bigint;
  /**
   * The operation of the request, such as `add`. `end` means an expiry or the end of a hold, and `unknown` means
   * changes that are not in the archive.
   */
  readonly operation: string;
  /**
   * The number of requests in this change. Equal requests without an idempotency key that arrive together form one
   * change.
   */
  readonly requests: number;
  readonly by: ChangeAuthor;

  constructor(fields: Omit<CounterChange, "toJSON">) {
    super();
    this.atMs = fields.atMs;
    this.change = fields.change;
    this.value = fields.value;
    this.held = fields.held;
    this.operation = fields.operation;
    this.requests = fields.requests;
    this.by = fields.by;
  }
}

/**
 * The result of {@link Counter.history}: the changes of a counter in a period. Times are in milliseconds since the Unix
 * epoch.
 */
export class CounterHistory extends Result {
  readonly key: string;
  /** The value at the end of the period. A string if it is not an integer; null if the counter does not exist. */
  readonly value: bigint | string | null;
  /** The part of `value` that open holds have taken. */
  readonly held: bigint;
  /** The value before the first change of the period, counting omitted changes too. */
  readonly before: bigint | string | null;
  /** Changes before this time are not known. */
  readonly fromMs: number;
  /** The time of the last record that the archive had. */
  readonly untilMs: number;
  /** The changes, oldest first. */
  readonly changes: readonly CounterChange[];
  /** The number of earlier changes in the period that were left out because of the limit. */
  readonly omitted: number;

  constructor(fields: Omit<CounterHistory, "toJSON">) {
    super();
    this.key = fields.key;
    this.value = fields.value;
    this.held = fields.held;
    this.before = fields.before;
    this.fromMs = fields.fromMs;
    this.untilMs = fields.untilMs;
    this.changes = fields.changes;
    this.omitted = fields.omitted;
  }
}
