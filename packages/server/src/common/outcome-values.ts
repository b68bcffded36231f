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
import {
  collectionTexts,
  fieldsText,
  bookLimits,
  grantLimits,
  type OutcomeValue,
  resourceBits,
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
  return outcome?.type === "bytes" ? new TextDecoder().decode(outcome.value) : null;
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
    case "condition":
      return `the condition on ${shown(detail.key)} is not met, so nothing changed`;
    case "openHolds": {
      const [holds, them] = detail.count === 1 ? ["hold", "it"] : ["holds", "them"];
      return `${shown(detail.key)} has ${detail.count} open ${holds}; settle or release ${them} first (Q.HOLDS KEY lists ${them})`;
    }
    case "largeHash":
      return `the hash ${shown(detail.key)} has more than ${detail.max} fields, too many for one reply; read it with HSCAN`;
    case "collection":
      return collectionTexts[detail.problem];
    case "holdParts":
      return `the holds of a transaction have at most ${detail.max} counters outside the slots of their ids; send fewer holds at once`;
    case "timeInDoubt":
      return "the result depends on the time, and the server does not trust its clock yet; nothing was done. Retry within a minute; quipu status shows the wait";
    case "userLimit": {
      if ((detail.resources & shortageBits.disk) !== 0) {
        return "the disk of a node is nearly full, or the datastore, or the memory is used up, so new keys, holds and idempotency keys are refused; nothing was done. See quipu status";
      }
      if ((detail.resources & shortageBits.memory) !== 0) {
        return "the memory of a node is full, so new keys and holds are refused; nothing was done. Existing counters still count. See quipu status";
      }
      const names = stateResources.filter((each) => (detail.resources & resourceBits[each]) !== 0).map(wordOf);
      return `the user has reached its limit of ${names.join(" and ")}, so nothing was done; an admin sees it with quipu user usage`;
    }
    case "hold":
      return code === "NO_HOLD"
        ? `there is no hold ${shown(detail.id)}, or it ended more than an hour ago`
        : `the open hold ${shown(detail.id)} was made by a different request`;
    case "goneCounter":
      return `${shown(detail.id)} holds nothing of ${shown(detail.key)} any more, which was deleted or has expired; ${code === "GONE" ? "nothing was booked. Settle it without this counter, or release it" : "release it, and use a new id"}`;
    case "oppositeSign": {
      const [does, sign] = detail.held < 0 ? ["takes from", "negative"] : ["adds to", "positive"];
      return `the hold ${does} ${shown(detail.key)}, so its amounts are ${sign} or 0; nothing was changed`;
    }
    case "lowerTotal":
      return `the hold has booked ${detail.booked} of ${shown(detail.key)} already, so its last total cannot be less; nothing was booked`;
    case "unheldCounter":
      return `${shown(detail.id)} holds nothing of ${shown(detail.key)}; only its last settlement may name other counters`;
    case "overgrown":
      return `${shown(detail.id)} has grown in too many windows of ${shown(detail.key)}; settle a part first`;
    case "customer":
      return customerText(detail);
    case "neverKept": {
      const keys = detail.prefix.length === 0 ? "any key" : `keys that begin with ${shown(detail.prefix)}`;
      return `no rule with KEEP has covered ${keys}, so no usage was kept; check the prefix and the database, or set a rule as in Q.RULE SET use: EVERY month KEEP 13`;
    }
    case "grant":
      return grantText(detail);
    case "usedGrant":
      return `the grant ${shown(detail.id)} was made already, with the amount ${detail.granted}; use a new id for a new payment`;
    case "crossedBounds":
      return `the minimum ${detail.minimum} would be above the maximum ${detail.maximum}; see Q.RULE SHOW`;
    case "forbiddenHold":
      return `${shown(detail.id)} holds counters that this user may not change`;
    case "spreadHold":
      return `${shown(detail.id)} has counters on several shards; settle or release it alone, not in a transaction`;
    case "lock":
      return `token ${detail.token} does not hold the lock ${shown(detail.name)}, or not any more; nothing was changed`;
    case "endedHold": {
      const how = detail.how === "expired" ? `expired at ${timeText(detail.atMs, nowMs)}` : `was ${detail.how}`;
      return `${shown(detail.id)} ${how}`;
    }
  }
}

function grantText({ key, problem }: Extract<ErrorDetail, { readonly type: "grant" }>): string {
  return {
    ended: `the grant for ${shown(key)} would end in the past, so nothing was granted; its end is a point in time, not a duration`,
    startsLate: `the grant for ${shown(key)} would not start before its end; nothing was granted`,
    tooLong: `a grant for ${shown(key)} starts and ends within ten years; leave out the end for credit that never expires`,
    rule: `${shown(key)} takes no grants, because its rule has EVERY, ONLYUP or a minimum above 0; see Q.RULE SHOW`,
    expires: `${shown(key)} expires, and the credit would go with it; call PERSIST first`,
    tooMany: `${shown(key)} has ${grantLimits.perCounterMax} grants already; wait until one is used up or has ended`,
    tooMuch: `the grants of ${shown(key)} may have at most ${Number.MAX_SAFE_INTEGER} left together`,
    rename: `${shown(key)} has grants, so it cannot be renamed or replaced`,
  }[problem];
}

function customerText({ key, problem }: Extract<ErrorDetail, { readonly type: "customer" }>): string {
  return {
    noWindows: `no key of ${shown(key)} has windows; give its prefix a rule first, as in Q.RULE SET use: EVERY month`,
    tooShort: `with so short a period, a key of ${shown(key)} would keep more than ${bookLimits.keepMax} windows; give its prefix a shorter EVERY, or a lower KEEP`,
    tooManyWindows: `${shown(key)} has too many closed windows; end its old holds, or wait until some windows are dropped`,
    onlyUp: `${shown(key)} is under a rule with ONLYUP, whose numbers would start again, so nothing was changed; name a customer whose prefix leaves that rule out`,
    longerName: `the period belongs to ${shown(key)}, so nothing was changed; start the new period for that name`,
    busy: `a transaction over shards is changing a key of ${shown(key)}; nothing was changed, retry`,
    justClosed: `a window of ${shown(key)} has ended in this millisecond, and no two may have the same end; nothing was changed. Retry, or in a test advance the clock`,
    tooLarge: `the request takes too many steps for all keys of ${shown(key)}, so nothing was changed; name the customer in parts with longer prefixes, or raise the setting request-steps. Q.WINDOWSCAN reads the windows of any number of keys`,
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
