/**
 * Formats the details of an error, such as how much a counter has left, how a hold ended, or which token has lost a
 * lock.
 */
import type { ErrorCode } from "@quipu/core";
import { type OutcomeValue, resourceBits, stateResources } from "@quipu/state";
import { wordOf } from "./user-limits.ts";

type ErrorDetail = NonNullable<Extract<OutcomeValue, { readonly type: "error" }>["detail"]>;

const dayMs = 86_400_000;
/** Keys longer than this many bytes are shortened in messages. */
const keyShownMax = 100;

/** Returns the text after the first word of an error reply. `nowMs` decides whether a time is shown with its date. */
export function detailText(code: ErrorCode, detail: ErrorDetail, nowMs: number = Date.now()): string {
  switch (detail.type) {
    case "counter":
      return counterText(detail, nowMs);
    case "openHolds":
      return `${shown(detail.key)} has ${detail.count} open ${detail.count === 1 ? "hold" : "holds"}`;
    case "largeHash":
      return `the hash ${shown(detail.key)} has more than ${detail.max} fields, too many for one reply; read it with HSCAN`;
    case "userLimit": {
      const names = stateResources.filter((each) => (detail.resources & resourceBits[each]) !== 0).map(wordOf);
      return `the user has reached its limit of ${names.join(" and ")}, so nothing was done; an admin sees it with quipu user usage`;
    }
    case "hold":
      return code === "NO_HOLD"
        ? `there is no hold ${shown(detail.id)}, or it ended more than an hour ago`
        : `the open hold ${shown(detail.id)} was made by a different request`;
    case "goneCounter":
      return `${shown(detail.id)} holds nothing of ${shown(detail.key)} any more, which was deleted or has expired; release it, and use a new id`;
    case "ruledBound":
      return `only admins may set a bound of ${shown(detail.key)} past that of its rule; see Q.RULE SHOW`;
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

function counterText(detail: Extract<ErrorDetail, { readonly type: "counter" }>, nowMs: number): string {
  const { key, value, held, untilMs, end } = detail;
  const isTaking = end === 0;
  const has = `${shown(key)} ${isTaking ? "has" : "is at"} ${value}`;
  if (held === 0) return has;
  return `${has}, ${isTaking ? `${held} of them` : `and ${held} more`} held until ${timeText(untilMs, nowMs)}`;
}

/** Formats a time in UTC, with its date unless it is within a day of now. */
function timeText(atMs: number, nowMs: number): string {
  const text = new Date(atMs).toISOString();
  const time = `${text.slice(11, 19)} UTC`;
  return Math.abs(atMs - nowMs) < dayMs ? time : `${text.slice(0, 10)} ${time}`;
}

function shown(key: Uint8Array): string {
  const text = new TextDecoder().decode(key.subarray(0, keyShownMax)).replace(/[\p{Cc}\p{Cf}]/gu, "?");
  return key.length > keyShownMax ? `${text}…` : text;
}
