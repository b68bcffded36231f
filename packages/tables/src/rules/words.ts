/**
 * Reads durations, rates and windows as users write them: `90m`, `600/minute`, `every day` in a zone. The caller supplies
 * the data of time zones.
 */
import { isRate, type Rate } from "./rate.ts";
import { dateOf, dayMs, dayNumber, type Window, type ZoneOffset } from "./window.ts";

// A duration always has a unit, because `7` could mean days or milliseconds.
const unitsMs: readonly (readonly [unit: string, ms: number])[] = [
  ["d", 86_400_000],
  ["h", 3_600_000],
  ["m", 60_000],
  ["s", 1_000],
  ["ms", 1],
];

/** Returns the duration in ms, or undefined if the text is not a duration. */
export function parseDuration(text: string): number | undefined {
  const [, digits, unit] = /^(\d{1,15})(ms|[dhms])$/i.exec(text) ?? [];
  const unitMs = unitsMs.find(([name]) => name === unit?.toLowerCase())?.[1];
  const ms = Number(digits) * (unitMs ?? Number.NaN);
  return Number.isSafeInteger(ms) ? ms : undefined;
}

/** Formats a duration in the largest unit that is exact. */
export function formatDuration(ms: number): string {
  const [unit, unitMs] = unitsMs.find(([, each]) => ms % each === 0) ?? ["ms", 1];
  return `${ms / unitMs}${unit}`;
}

const intervalsMs = new Map([
  ["second", 1_000],
  ["minute", 60_000],
  ["hour", 3_600_000],
  ["day", 86_400_000],
  ["week", 7 * 86_400_000],
]);

/** Returns the rate, or an error text. */
export function parseRate(text: string): Rate | string {
  const [, amount, interval = ""] = /^(\d{1,16})\/(.+)$/.exec(text.toLowerCase()) ?? [];
  const rate = { amount: Number(amount), intervalMs: intervalsMs.get(interval) ?? parseDuration(interval) ?? 0 };
  if (isRate(rate)) return rate;
  return `${text} is not a rate; use an amount of at least 1 per second, minute, hour, day, week, or duration of up to 31d, such as 600/minute or 5/10s`;
}

export function rateText({ amount, intervalMs }: Rate): string {
  return `${amount}/${[...intervalsMs].find(([, ms]) => ms === intervalMs)?.[0] ?? formatDuration(intervalMs)}`;
}

export interface WindowWords {
  readonly every: string;
  readonly zone?: string | undefined;
  readonly from?: string | undefined;
}

/** The data of time zones. */
export interface Zones {
  isZone(zone: string): boolean;
  /** Returns all offsets of a valid zone between two times. The first one applies from `fromMs`. */
  zoneOffsets(zone: string, fromMs: number, untilMs: number): readonly ZoneOffset[];
}

export const onlyUtc: Zones = {
  isZone: (zone) => zone === "UTC",
  zoneOffsets: (_, fromMs) => [{ fromMs, offsetMs: 0 }],
};

const yearMs = 366 * dayMs;
/**
 * The periods before and after now for which a rule stores the offsets of its zone. Nodes renew them when half of the
 * future period has passed.
 */
const knownBehindMs: number = 2 * yearMs;
const knownAheadMs: number = 10 * yearMs;
const windowMsMin = 1_000;
const windowMsMax = yearMs;

type Length = Pick<Window, "unit" | "count">;

export const namedLengths: ReadonlyMap<string, Length> = new Map<string, Length>([
  ["minute", { unit: "ms", count: 60_000 }],
  ["hour", { unit: "ms", count: 3_600_000 }],
  ["day", { unit: "day", count: 1 }],
  ["week", { unit: "day", count: 7 }],
  ["month", { unit: "month", count: 1 }],
  ["quarter", { unit: "month", count: 3 }],
  ["year", { unit: "month", count: 12 }],
]);

/** Weeks begin on Monday. */
export const firstMondayMs: number = 4 * dayMs;

/** What the words of a window mean, whatever the time at which they are read. */
export interface WindowMeaning extends Length {
  readonly zone: string;
  /** The start of one window in local time, written as if it were UTC. */
  readonly localMs: number;
  readonly start: "usual" | "date" | "first-use";
}

/** Returns the meaning, or an error text. */
export function parseWindowWords(given: WindowWords, zones: Zones): WindowMeaning | string {
  const { every, zone = "UTC", from } = given;
  const length = lengthOf(every.toLowerCase());
  if (length === undefined) {
    return `${every} is not a window; use minute, hour, day, week, month, quarter, year, or a duration from 1s to 366d such as 90s`;
  }
  const { unit, count } = length;
  if (from?.toLowerCase() === "first-use") {
    if (given.zone !== undefined) return "a window that begins at first use has no time zone";
    if (unit === "month") return `a window that begins at first use needs a fixed length such as 30d, not ${every}`;
    // It has a fixed length, so a day has 24 hours.
    return { unit: "ms", count: unit === "day" ? count * dayMs : count, zone, localMs: 0, start: "first-use" };
  }
  if (!zones.isZone(zone)) return `${zone} is not a time zone; use a name such as Europe/Berlin`;
  const localMs = from === undefined ? (count === 7 && unit === "day" ? firstMondayMs : 0) : parseDate(from);
  if (localMs === undefined)
    return `${from} is not a date; use local time without an offset, such as 2027-01-17 or 2027-01-17T06:00`;
  return { unit, count, zone, localMs, start: from === undefined ? "usual" : "date" };
}

/** Windows of a fixed length are aligned with the zone's clock once, and ignore later changes of its offset. */
export function windowMeant({ unit, count, zone, localMs, start }: WindowMeaning, nowMs: number, zones: Zones): Window {
  if (unit !== "ms") return { unit, count, anchorMs: localMs, zone, ...offsetsAround(zone, nowMs, zones) };
  const atMs = start === "date" ? localMs : nowMs;
  const offsetMs = zones.zoneOffsets(zone, atMs, atMs)[0]?.offsetMs ?? 0;
  const offsets = [{ fromMs: 0, offsetMs }];
  const window = { unit, count, anchorMs: localMs - offsetMs, zone, offsets, knownUntilMs: Number.MAX_SAFE_INTEGER };
  return start === "first-use" ? { ...window, fromFirstUse: true } : window;
}

/** Returns the {@link WindowMeaning.localMs} of the words that gave this window. */
export function localAnchorOf({ unit, anchorMs, offsets }: Window): number {
  return unit === "ms" ? anchorMs + (offsets[0]?.offsetMs ?? 0) : anchorMs;
}

/** Returns the window with offsets for the coming years, or undefined if its offsets still reach far enough. */
export function withLaterOffsets(window: Window, nowMs: number, zones: Zones): Window | undefined {
  if (window.knownUntilMs > nowMs + knownAheadMs / 2) return undefined;
  return { ...window, ...offsetsAround(window.zone, nowMs, zones) };
}

function offsetsAround(zone: string, nowMs: number, zones: Zones): Pick<Window, "offsets" | "knownUntilMs"> {
  const knownUntilMs = nowMs + knownAheadMs;
  return { offsets: zones.zoneOffsets(zone, nowMs - knownBehindMs, knownUntilMs), knownUntilMs };
}

function lengthOf(every: string): Length | undefined {
  const known = namedLengths.get(every);
  if (known !== undefined) return known;
  const ms = parseDuration(every);
  if (ms === undefined || ms < windowMsMin || ms > windowMsMax) return undefined;
  return every.endsWith("d") ? { unit: "day", count: ms / dayMs } : { unit: "ms", count: ms };
}

function parseDate(text: string): number | undefined {
  const match = /^(\d{4})-(0[1-9]|1[0-2])-(\d\d)(?:T([01]\d|2[0-3]):([0-5]\d)(?::([0-5]\d))?)?$/i.exec(text);
  if (match === null) return undefined;
  const part = (at: number): number => Number(match[at] ?? 0);
  const day = dayNumber(part(1), part(2) - 1, part(3));
  // February 30 would be a day of March.
  if (dateOf(day).day !== part(3)) return undefined;
  return day * dayMs + ((part(4) * 60 + part(5)) * 60 + part(6)) * 1_000;
}
