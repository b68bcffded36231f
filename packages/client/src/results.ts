/**
 * Results with several values. JSON has no exact 64-bit integers, and `JSON.stringify` refuses a bigint, so `toJSON` writes them as
 * decimal strings, as HTTP does.
 */

/** Undefined for what JSON leaves out. */
function forJson(value: unknown): unknown {
  if (typeof value === "bigint") return value.toString();
  return Array.isArray(value) ? value.map(forJson) : value;
}

abstract class Result {
  toJSON(): object {
    return Object.fromEntries(Object.entries(this).map(([name, value]) => [name, forJson(value)]));
  }
}

function toJSON(this: readonly unknown[]): unknown {
  return this.map(forJson);
}

/** Gives an array the same `toJSON`. It is not enumerable, so loops and comparisons do not see it. */
export function withJson<Items extends readonly unknown[]>(items: Items): Items {
  return Object.defineProperty(items, "toJSON", { value: toJSON });
}

export class CompareAndSetResult extends Result {
  readonly ok: boolean;
  /**
   * The value afterwards: the new one, or the current one if it was not as expected. Null: the counter does not exist.
   */
  readonly value: bigint | null;

  constructor(ok: boolean, value: bigint | null) {
    super();
    this.ok = ok;
    this.value = value;
  }
}

export class AddWithinResult extends Result {
  /** The value afterwards. */
  readonly value: bigint;
  /** How much was added; 0n if the result would be outside the limits. */
  readonly applied: bigint;

  constructor(value: bigint, applied: bigint) {
    super();
    this.value = value;
    this.applied = applied;
  }
}

export class ThrottleResult extends Result {
  /** There were too few tokens, and none was taken. */
  readonly isLimited: boolean;
  /** How many tokens there are at most. */
  readonly limit: bigint;
  /** How many there are now. */
  readonly remaining: bigint;
  /** When there are enough tokens for this call. Null: it was not limited, or there are never so many. */
  readonly retryAfterSeconds: bigint | null;
  /** When all tokens are back. */
  readonly resetAfterSeconds: bigint;

  constructor(
    isLimited: boolean,
    [limit, remaining, retryAfter, resetAfter]: readonly [bigint, bigint, bigint, bigint],
  ) {
    super();
    this.isLimited = isLimited;
    this.limit = limit;
    this.remaining = remaining;
    this.retryAfterSeconds = retryAfter < 0n ? null : retryAfter;
    this.resetAfterSeconds = resetAfter;
  }
}

export class SettleResult extends Result {
  /** The hold had expired, and its amounts were taken anew. */
  readonly isLate: boolean;
  /** A counter from which the hold took was deleted or has expired, so nothing was booked there: its value is null. */
  readonly isGone: boolean;
  /** The new values, in the order of the amounts. Null: the counter from which the hold took does not exist any more. */
  readonly values: readonly (bigint | null)[];

  constructor(isLate: boolean, isGone: boolean, values: readonly (bigint | null)[]) {
    super();
    this.isLate = isLate;
    this.isGone = isGone;
    this.values = values;
  }
}

export class Bounds extends Result {
  /** The lowest and the highest value that the counter can have. Null: there is no such bound. */
  readonly min: bigint | null;
  readonly max: bigint | null;

  constructor(min: bigint | null, max: bigint | null) {
    super();
    this.min = min;
    this.max = max;
  }
}

export class CounterInfo extends Result {
  readonly key: string;
  readonly value: bigint;
  /** See {@link Bounds}. */
  readonly min: bigint | null;
  readonly max: bigint | null;
  /** Milliseconds since the Unix epoch. Null: it does not expire. */
  readonly expiresAtMs: number | null;
  /** Different after each change; the ETag over HTTP. */
  readonly version: string;

  constructor(key: string, value: bigint, version: string, { min, max }: Bounds, expiresAtMs: number | null) {
    super();
    this.key = key;
    this.value = value;
    this.min = min;
    this.max = max;
    this.expiresAtMs = expiresAtMs;
    this.version = version;
  }

  /** The same names and values as over HTTP. */
  override toJSON(): object {
    return { ...super.toJSON(), expiresAtMs: this.expiresAtMs === null ? null : String(this.expiresAtMs) };
  }
}

export interface ChangeAuthor {
  /** Who sent the request. Null: no user did, or it is not known. */
  readonly user: string | null;
  readonly idempotencyKey: string | null;
  /** Of a client that uses this SDK. */
  readonly session: string | null;
  /** Set if it was over several shards. */
  readonly transaction: string | null;
  readonly holds: readonly { readonly id: string; readonly owner: string | null }[];
}

export class CounterChange extends Result {
  readonly atMs: number;
  /** By how much. Null: one of the values is not an integer. */
  readonly change: bigint | null;
  /** The value after it. A string if it is not an integer; null: the counter does not exist. */
  readonly value: bigint | string | null;
  /** Of this value, what open holds have taken. */
  readonly held: bigint;
  /** What the request did, such as `add`; `end`: an expiry or the end of a hold; `unknown`: these changes are not in the archive. */
  readonly operation: string;
  /** Equal requests without an idempotency key that came together. */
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

export class CounterHistory extends Result {
  readonly key: string;
  /** The value at the end. A string if it is not an integer; null: the counter does not exist. */
  readonly value: bigint | string | null;
  /** Of this value, what open holds have taken. */
  readonly held: bigint;
  /** The value before the first of all changes in that time. */
  readonly before: bigint | string | null;
  /** Changes before this time are not known. */
  readonly fromMs: number;
  /** When the last record was written that the archive had. */
  readonly untilMs: number;
  /** The newest last. */
  readonly changes: readonly CounterChange[];
  /** Earlier changes in that time, beyond the limit. */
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
