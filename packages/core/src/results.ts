/**
 * The shapes of results with several values. In the log, between nodes and over the Redis protocol, such a result is an
 * array. This table names its items, for the state machine that builds it and for the servers and the SDK that read it.
 */

/** The fields of each result, in the order of its items. A field that has no value is nil. */
export const resultFields = {
  /** `version` is text, and `expiresAtMs` is -1 if there is no expiry. */
  describe: ["value", "version", "min", "max", "expiresAtMs"],
  /** Q.INFO. `adding` is what open holds will add, `room` what fits below the maximum, and `holds` their number. `grants` is an array. */
  info: ["value", "version", "min", "max", "expiresAtMs", "held", "available", "adding", "room", "holds", "grants"],
  /**
   * One grant of Q.INFO. `state` is pending, active, expired or revoked; one of the last two is listed only while it is held.
   * `amount` is the sum of `left`, `held`, `spent`, `expired` and `revoked`. `startsAtMs` is nil once it has started.
   */
  listedGrant: ["id", "amount", "left", "expiresAtMs", "state", "startsAtMs", "held", "spent", "expired", "revoked"],
  /** Q.GRANT. `isNew` is 0 if the id was used before, also by a revocation, and otherwise 1. */
  grant: ["isNew", "value"],
  /**
   * Q.REVOKE. `amount` is the sum of the next four, or 0 if the grant has not come yet. `revoked` is what was left, and `charged`
   * what a chargeback has taken for `spent`. All are totals, so a repetition has them too.
   */
  revoke: ["isNew", "value", "amount", "revoked", "held", "spent", "expired", "charged"],
  /** Q.WINDOWS, and one key of Q.WINDOWSCAN. `windows` has each one that has ended after `sinceMs`, which is nil without KEEP. */
  keyWindows: ["key", "sinceMs", "windows"],
  /** One window. `state` is open, closed or final. The ids of up to ten of the `holds` that keep it from being final follow. */
  listedWindow: ["startMs", "endMs", "used", "limit", "state", "holds"],
  /** One item of a scan for usage. `key` is that of the allowance's included part, and `periods` an array of `periodUsage`. */
  allowanceUsage: ["key", "limit", "periods"],
  periodUsage: ["startMs", "endMs", "included", "paid", "debt", "unconfirmed", "isFinal"],
  /** One row of Q.USAGE. `isFinal` is 0 or 1. */
  usage: ["customer", "limit", "startMs", "endMs", "included", "paid", "debt", "unconfirmed", "isFinal"],
  /** One row of Q.PLANS REFUSED. */
  wouldHaveRefused: ["customer", "limit", "count"],
  /** Q.PERIOD and Q.NEWPERIOD: the customer's current window. `isNew` is 0 if nothing has changed. */
  period: ["isNew", "startMs", "endMs"],
  /** Q.CUSTOMER. `periodOf` is the customer whose period is shown; without one, the first four are nil. `keys` is an array. */
  customer: ["periodOf", "period", "startMs", "endMs", "keys"],
  /**
   * Q.ADMIT and Q.REPORT. `verdict` is ALLOWED, WAIT, PAY or NEVER, and `retryAfterMs` is set only for WAIT. `isOpen` is 1 if
   * the pass has to be finished. A `decidedLimit` follows for each limit.
   */
  decision: ["verdict", "plan", "isOpen", "retryAfterMs"],
  /**
   * One limit of a decision. `credit` is what an allowance could admit beyond itself. `refusal` is the verdict of the limit,
   * also if it is not enforced, or nil if the request fits.
   */
  decidedLimit: ["name", "size", "left", "resetAfterMs", "windowMs", "credit", "refusal", "isEnforced", "isShared"],
  /** Q.LIMITS. A `decidedLimit` follows for each limit, and ends with the number of requests that it would have refused. */
  limits: ["plan", "isOwnPlan"],
  /** A step of Q.ERASE after which its node goes on. */
  eraseStep: ["cursor", "erased"],
  /** One key of a customer: its `keyWindows`, its TYPE, and the `info` of a counter or nil. */
  customerKey: ["key", "sinceMs", "windows", "type", "info"],
  /** INCREX. `applied` is the amount that was added. */
  addWithin: ["value", "applied"],
  /** Q.CAS. `isSet` is 0 or 1. */
  compareAndSet: ["isSet", "value"],
  /** CL.THROTTLE. `isLimited` is 0 or 1, and `retryAfterSeconds` is -1 if there is nothing to wait for. */
  throttle: ["isLimited", "limit", "remaining", "retryAfterSeconds", "resetAfterSeconds"],
  /** Q.RULE SET … EXACT and Q.BOUND: what now holds. `value` is 0 for a missing counter, and may be outside the bounds. */
  keyRule: ["min", "max", "value", "windowEndMs"],
  /** SCAN. `keys` is an array. */
  scan: ["cursor", "keys"],
  /**
   * One key of a scan for balances. `left` is nil without bounds, `limit` is the maximum of a quota, and `isFull` is 1
   * for a stock at its maximum, and `isQuota` for a counter that counts up. A key that is not an integer has only the first item.
   */
  listedBalance: ["key", "value", "left", "held", "limit", "isFull", "isQuota", "windowEndMs"],
  /** Q.SETTLE. `state` is SETTLED, LATE, or OPEN after a part. The new values follow, and then each `pastBooking`. */
  settle: ["state"],
  /** An amount that counts for the window that admitted it, and not for the current one. If `windowEndMs` is nil, it is the excess of a part, and was not booked. */
  pastBooking: ["key", "amount", "windowEndMs"],
  /** One item of Q.HOLDS. The key and the amount of each counter follow. */
  listedHold: ["id", "owner", "openedAtMs", "expiresAtMs"],
  /**
   * One entry of a hold. `parts` has the names of its other entries, and `[key, amount, booked]` follows for each counter. A
   * settled or released hold has only the first two items.
   */
  holdInfo: ["state", "expiresAtMs", "openedAtMs", "owner", "parts"],
  /** One item of Q.LOCKS. `permits` is 0 if the lock is shared. */
  listedLock: ["name", "token", "state", "permits", "owner", "sinceMs", "expiresAtMs"],
  /** One item of Q.RULE SHOW. `prefix` is that of the rule, or nil for the rule of the key itself. */
  ruleLine: ["property", "value", "prefix"],
  /** Q.SESSION. */
  session: ["id", "expiresAtMs"],
  /** Q.BATCH. `replies` is an array with an item for each operation. */
  batch: ["position", "isReplay", "replies"],
  /** A change together with the `describe` that follows it. `isReplay` is there only with an idempotency key. */
  described: ["outcome", "description", "isReplay"],
} as const;

export type ResultName = keyof typeof resultFields;

/** The items of a result, by name. */
export type ResultFields<Name extends ResultName, Item> = Readonly<Record<(typeof resultFields)[Name][number], Item>>;

/** A result that was read. A missing item is undefined, and `rest` has the items after the named ones. */
export type NamedResult<Name extends ResultName, Item> = ResultFields<Name, Item | undefined> & {
  readonly rest: readonly Item[];
};

/** Names the items of a result. */
export function namedResult<Name extends ResultName, Item>(
  name: Name,
  items: readonly Item[],
): NamedResult<Name, Item> {
  const fields = resultFields[name];
  const result: Record<string, unknown> = { rest: items.slice(fields.length) };
  for (const [index, field] of fields.entries()) result[field] = items[index];
  return result as NamedResult<Name, Item>;
}

/** Puts the fields of a result in the order of its items. */
export function resultItems<Name extends ResultName, Fields extends ResultFields<Name, unknown>>(
  name: Name,
  fields: Fields,
): Fields[keyof Fields][] {
  const names: readonly (keyof ResultFields<Name, unknown>)[] = resultFields[name];
  return names.map((field) => fields[field]);
}
