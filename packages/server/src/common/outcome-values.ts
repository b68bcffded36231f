/** Reads the parts of outcomes, for JSON documents, and converts refusals to errors, for callers that throw them. */
import {
  errorCatalogue,
  type ErrorCode,
  type Int64,
  int64Format,
  namedResult,
  type NamedResult,
  parseRefusalFields,
  QuipuError,
  type ResultName,
} from "@quipu/core";
import { decodeUtf8 } from "@quipu/protocol";
import {
  collectionTexts,
  fieldsText,
  bookLimits,
  grantLimits,
  type OutcomeValue,
  resourceBits,
  planLimits,
  shortageBits,
  stateResources,
} from "@quipu/state";
import { wordOf } from "./user-limits.ts";

export function integerText(outcome: OutcomeValue | undefined): string | null {
  return outcome?.type === "integer" ? int64Format(outcome.value) : null;
}

export function itemsOf(outcome: OutcomeValue): readonly OutcomeValue[] {
  if (outcome.type === "error") throw errorOf(outcome);
  if (outcome.type !== "array") throw unexpected(outcome);
  return outcome.items;
}

/** Names the items of an array. Throws the error if the outcome is a refusal. */
export function fieldsOf<Name extends ResultName>(name: Name, outcome: OutcomeValue): NamedResult<Name, OutcomeValue> {
  return namedResult(name, itemsOf(outcome));
}

/** Returns the value in an outcome of `describe`, or undefined if there is no such key or it is not an integer. */
export function describedInteger(description: OutcomeValue | undefined): Int64 | undefined {
  const value = description?.type === "array" ? fieldsOf("describe", description).value : undefined;
  return value?.type === "integer" ? value.value : undefined;
}

export function textOf(outcome: OutcomeValue | undefined): string | null {
  return outcome?.type === "bytes" ? decodeUtf8(outcome.value) : null;
}

export function numberOf(outcome: OutcomeValue): number {
  if (outcome.type !== "integer") throw unexpected(outcome);
  return Number(int64Format(outcome.value));
}

/** An open hold. Its integers are decimal strings. */
export interface ListedHold {
  readonly id: string;
  readonly owner: string | null;
  readonly openedAtMs: string;
  readonly expiresAtMs: string;
  readonly amounts: readonly { readonly key: string; readonly delta: string }[];
}

/** Converts an open hold to the form in which the HTTP interface and the web page list it. */
export function listedHold(hold: OutcomeValue): ListedHold {
  const { id, owner, openedAtMs, expiresAtMs, rest } = fieldsOf("listedHold", hold);
  const amounts: ListedHold["amounts"][number][] = [];
  for (let at = 0; at + 1 < rest.length; at += 2) {
    amounts.push({ key: textOf(rest[at]) ?? "", delta: integerText(rest[at + 1]) ?? "0" });
  }
  return {
    id: textOf(id) ?? "",
    owner: textOf(owner),
    openedAtMs: integerText(openedAtMs) ?? "0",
    expiresAtMs: integerText(expiresAtMs) ?? "0",
    amounts,
  };
}

export function errorOf(outcome: Extract<OutcomeValue, { readonly type: "error" }>): QuipuError {
  const { code, detail } = outcome;
  if (detail === undefined) return new QuipuError(code, errorCatalogue[code].summary);
  return new QuipuError(code, detailText(code, detail), { refusal: parseRefusalFields(fieldsText(outcome)) });
}

export function unexpected(outcome: OutcomeValue): Error {
  return new Error(`unexpected outcome: ${outcome.type}`);
}

// Formats the details of an error, such as how much a counter has left, how a hold ended, or which token has lost a
// lock.

type ErrorDetail = NonNullable<Extract<OutcomeValue, { readonly type: "error" }>["detail"]>;

const dayMs = 86_400_000;
/** Keys longer than this many bytes are shortened in messages. */
const keyShownMax = 100;

/** Returns the text after the first word of an error reply. `nowMs` decides whether a time is shown with its date. */
export function detailText(code: ErrorCode, detail: ErrorDetail, nowMs: number = Date.now()): string {
  switch (detail.type) {
    case "counter":
      return counterText(detail, nowMs);
    case "overBurst":
      return `${shown(detail.key)} can take at most ${detail.burst} at once, so this amount never fits`;
    case "noRate":
      return `a key rule can only change the rate of its prefix, and ${shown(detail.key)} has none; first set one, such as Q.RULE SET api: RATE 600/minute`;
    case "condition":
      return `the condition on ${shown(detail.key)} is not met, so nothing changed`;
    case "openHolds": {
      const [holds, them] = detail.count === 1 ? ["hold", "it"] : ["holds", "them"];
      return `${shown(detail.key)} has ${detail.count} open ${holds}; settle or release ${them} first (Q.HOLDS KEY lists ${them})`;
    }
    case "largeHash":
      return `the hash ${shown(detail.key)} has more than ${detail.max} fields, which is too many for one reply; read it with HSCAN`;
    case "collection":
      return collectionTexts[detail.problem];
    case "holdParts":
      return `the holds in a transaction can have at most ${detail.max} counters outside the slots of their ids; send fewer holds at once`;
    case "timeInDoubt":
      return "the result depends on the time, and the server does not trust its clock yet; nothing was changed. Retry within a minute (quipu status shows the remaining wait)";
    case "unfinishedBatch":
      return "only the first operations fit into the steps of one request; resend the batch with the same number to apply the others";
    case "userLimit": {
      if ((detail.resources & shortageBits.disk) !== 0) {
        return "a node's disk or the datastore is nearly full, or memory is exhausted, so new keys, holds and idempotency keys are rejected; nothing was changed. See quipu status";
      }
      if ((detail.resources & shortageBits.memory) !== 0) {
        return "a node is out of memory, so new keys and holds are rejected; nothing was changed. Existing counters still work. See quipu status";
      }
      const names = stateResources.filter((each) => (detail.resources & resourceBits[each]) !== 0).map(wordOf);
      return `the user has reached its limit on ${names.join(" and ")}, so nothing was changed; an admin can check with quipu user usage`;
    }
    case "hold":
      return code === "NO_HOLD"
        ? `there is no hold ${shown(detail.id)}, or it ended more than an hour ago`
        : `the open hold ${shown(detail.id)} was created by a different request`;
    case "goneCounter":
      return `${shown(detail.id)} no longer holds ${shown(detail.key)}, which was deleted or has expired; ${code === "GONE" ? "nothing was settled. Settle it without this counter, or release it" : "release it and use a new id"}`;
    case "oppositeSign": {
      const [does, sign] = detail.held < 0 ? ["takes from", "negative"] : ["adds to", "positive"];
      return `the hold ${does} ${shown(detail.key)}, so its amounts must be ${sign} or 0; nothing was changed`;
    }
    case "lowerTotal":
      return `the hold has already settled ${detail.booked} of ${shown(detail.key)}, so its final total cannot be lower; nothing was settled`;
    case "unheldCounter":
      return `${shown(detail.id)} does not hold ${shown(detail.key)}; only its final settlement may name other counters`;
    case "overgrown":
      return `${shown(detail.id)} has grown in too many windows of ${shown(detail.key)}; settle part of it first`;
    case "customer":
      return customerText(detail);
    case "plan":
      return planText(detail);
    case "neverKept": {
      const keys = detail.prefix.length === 0 ? "any key" : `keys that start with ${shown(detail.prefix)}`;
      return `no rule with KEEP has covered ${keys}, so no usage was kept; check the prefix and the database, or set a rule such as Q.RULE SET use: EVERY month KEEP 13`;
    }
    case "grant":
      return grantText(detail);
    case "usedGrant":
      return `the grant ${shown(detail.id)} was already added with the amount ${detail.granted}; use a new id for a new payment`;
    case "crossedBounds":
      return `the minimum ${detail.minimum} would be above the maximum ${detail.maximum}; see Q.RULE SHOW`;
    case "forbiddenHold":
      return `${shown(detail.id)} holds counters that this user may not change`;
    case "spreadHold":
      return `${shown(detail.id)} holds counters on several shards; settle or release it on its own, outside a transaction`;
    case "lock":
      return `token ${detail.token} does not currently hold the lock ${shown(detail.name)}; nothing was changed`;
    case "endedHold": {
      const how = detail.how === "expired" ? `expired at ${timeText(detail.atMs, nowMs)}` : `was ${detail.how}`;
      return `${shown(detail.id)} ${how}`;
    }
  }
}

function planText({ problem, name: bytes }: Extract<ErrorDetail, { readonly type: "plan" }>): string {
  const name = shown(bytes);
  const value = `1 to ${planLimits.valueBytesMax} bytes without braces or colons`;
  return {
    badCustomer: `${name} is not a customer; use the prefix of the plans and a name of ${value}, such as api:{acme}`,
    noPlans: `there are no plans with the prefix "${name}"; create them with quipu plans apply`,
    noPlan: `the customer ${name} has no plan, and there is no default plan; give it one first`,
    unknownPlan: `there is no plan ${name}; see quipu plans show`,
    badId: `the id of a pass must be 1 to ${planLimits.idBytesMax} bytes`,
    needsId: `the estimate of ${name} needs a pass, by which its usage is reported; add an ID`,
    unknownMeter: `no limit has the meter ${name}; see quipu plans show`,
    namedTwice: `the request names ${name} twice`,
    badAttribute: `the value of the attribute ${name} must be ${value}`,
    missingAttribute: `a limit counts per ${name}, so the request must give that attribute`,
    noCounter: `${name} belongs to a plan, but is not an integer; delete it`,
    futureTime: "the time of the request is more than a day ahead of the server's clock; give Unix milliseconds",
    tooLarge: `${name} belongs to a plan, and has or holds more than a decision can count (4000000000000000)`,
  }[problem];
}

function grantText({ key, problem }: Extract<ErrorDetail, { readonly type: "grant" }>): string {
  return {
    ended: `the grant for ${shown(key)} would expire in the past, so nothing was granted; the expiry is a point in time, not a duration`,
    startsLate: `the grant for ${shown(key)} must start before it expires; nothing was granted`,
    tooLong: `a grant for ${shown(key)} must start and expire within ten years; omit the expiry for credit that never expires`,
    rule: `${shown(key)} cannot have grants because its rule has EVERY, RATE, ONLYUP or a minimum above 0; see Q.RULE SHOW`,
    expires: `${shown(key)} has an expiry, so the credit would expire with it; call PERSIST first`,
    tooMany: `${shown(key)} already has ${grantLimits.perCounterMax} grants; wait until one is used up or expires`,
    tooMuch: `the grants of ${shown(key)} can have at most ${Number.MAX_SAFE_INTEGER} remaining in total`,
    rename: `${shown(key)} has grants, so it cannot be renamed or replaced`,
  }[problem];
}

function customerText({ key, problem }: Extract<ErrorDetail, { readonly type: "customer" }>): string {
  return {
    noWindows: `no key of ${shown(key)} has windows; first set a rule for its prefix, such as Q.RULE SET use: EVERY month`,
    tooShort: `with a period this short, a key of ${shown(key)} would keep more than ${bookLimits.keepMax} windows; give its prefix a shorter EVERY or a lower KEEP`,
    tooManyWindows: `${shown(key)} has too many closed windows; settle or release its old holds, or wait until some windows are dropped`,
    onlyUp: `${shown(key)} has an ONLYUP rule, and its numbers would restart, so nothing was changed; use a customer prefix that excludes that rule`,
    longerName: `the period belongs to ${shown(key)}, so nothing was changed; start the new period for that name`,
    busy: `a cross-shard transaction is changing a key of ${shown(key)}; nothing was changed, retry`,
    justClosed: `a window of ${shown(key)} already ended in this millisecond, and two windows cannot end at the same time; nothing was changed. Retry, or advance the clock if this is a test`,
    tooLarge: `the request takes too many steps to cover all keys of ${shown(key)}, so nothing was changed; split it up by using longer prefixes, or raise the request-steps setting. Q.WINDOWSCAN can read the windows of any number of keys`,
  }[problem];
}

function counterText(detail: Extract<ErrorDetail, { readonly type: "counter" }>, nowMs: number): string {
  const { key, field, value, held, holdEndMs, end } = detail;
  const isTaking = end === 0;
  const name = field === undefined ? shown(key) : `${shown(key)} ${shown(field)}`;
  const has = `${name} ${isTaking ? "has" : "is at"} ${value}`;
  if (held === 0) return has;
  return `${has}, ${isTaking ? `${held} of them` : `and ${held} more`} held until ${timeText(holdEndMs, nowMs)}`;
}

/** Formats a time in UTC, with its date unless it is within a day of now. */
function timeText(atMs: number, nowMs: number): string {
  const text = new Date(atMs).toISOString();
  const time = `${text.slice(11, 19)} UTC`;
  return Math.abs(atMs - nowMs) < dayMs ? time : `${text.slice(0, 10)} ${time}`;
}

const decoder = new TextDecoder();

function shown(key: Uint8Array): string {
  const text = decoder.decode(key.subarray(0, keyShownMax)).replace(/[\p{Cc}\p{Cf}]/gu, "?");
  return key.length > keyShownMax ? `${text}…` : text;
}
