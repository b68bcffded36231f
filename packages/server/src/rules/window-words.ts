/** Parses and formats the window of a rule: `EVERY day ZONE Europe/Berlin FROM 2027-01-17`. */
import type { Window, ZoneOffset } from "@quipu/state";
import { formatDuration, parseDuration } from "./durations.ts";

export interface WindowWords {
  readonly every: string;
  readonly zone?: string | undefined;
  readonly from?: string | undefined;
}

const dayMs = 86_400_000;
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

const named: Readonly<Record<string, Length>> = {
  minute: { unit: "ms", count: 60_000 },
  hour: { unit: "ms", count: 3_600_000 },
  day: { unit: "day", count: 1 },
  week: { unit: "day", count: 7 },
  month: { unit: "month", count: 1 },
  year: { unit: "month", count: 12 },
};

/** Weeks begin on Monday. */
const firstMondayMs = 4 * dayMs;

/** Returns the window, or an error text. */
export function parseWindow({ every, zone = "UTC", from }: WindowWords, nowMs: number): Window | string {
  const length = lengthOf(every.toLowerCase());
  if (length === undefined) {
    return `${every} is not a window; use minute, hour, day, week, month, year, or a duration from 1s to 366d such as 90s`;
  }
  if (!isZone(zone)) return `${zone} is not a time zone; write it like Europe/Berlin`;
  const localMs =
    from === undefined ? (length.count === 7 && length.unit === "day" ? firstMondayMs : 0) : parseDate(from);
  if (localMs === undefined) return `${from} is not a date; write it like 2027-01-17 or 2027-01-17T06:00`;
  const knownUntilMs = nowMs + knownAheadMs;
  if (length.unit !== "ms") {
    return {
      ...length,
      anchorMs: localMs,
      zone,
      offsets: zoneOffsets(zone, nowMs - knownBehindMs, knownUntilMs),
      knownUntilMs,
    };
  }
  // Windows of a fixed length are aligned with the zone's clock once, and ignore later changes of its offset.
  const at = from === undefined ? nowMs : localMs;
  const offsetMs = zoneOffsets(zone, at, at)[0]?.offsetMs ?? 0;
  return {
    ...length,
    anchorMs: localMs - offsetMs,
    zone,
    offsets: [{ fromMs: 0, offsetMs }],
    knownUntilMs: Number.MAX_SAFE_INTEGER,
  };
}

function lengthOf(every: string): Length | undefined {
  const known = named[every];
  if (known !== undefined) return known;
  const ms = parseDuration(every);
  if (ms === undefined || ms < windowMsMin || ms > windowMsMax) return undefined;
  return every.endsWith("d") ? { unit: "day", count: ms / dayMs } : { unit: "ms", count: ms };
}

function parseDate(text: string): number | undefined {
  // Date.parse would take 24:00 for the next day.
  const match = /^(\d{4}-\d\d-\d\d)(?:T(?!24)(\d\d:\d\d))?$/i.exec(text);
  if (match === null || isBeyondMonth(text)) return undefined;
  const ms = Date.parse(`${match[1]}T${match[2] ?? "00:00"}Z`);
  return Number.isNaN(ms) ? undefined : ms;
}

export function windowText(window: Window): string {
  const { unit, count, anchorMs, zone, offsets } = window;
  const name = Object.entries(named).find(([, length]) => length.unit === unit && length.count === count)?.[0];
  const localMs = unit === "ms" ? anchorMs + (offsets[0]?.offsetMs ?? 0) : anchorMs;
  const isUsual = localMs === 0 || (name === "week" && localMs === firstMondayMs);
  const from = new Date(localMs)
    .toISOString()
    .slice(0, 16)
    .replace(/T00:00$/, "");
  const length = name ?? (unit === "day" ? `${count}d` : formatDuration(count));
  return `${length}${zone === "UTC" ? "" : ` ZONE ${zone}`}${isUsual ? "" : ` FROM ${from}`}`;
}

/** Returns the window with offsets for the coming years, or undefined if its offsets still reach far enough. */
export function renewedWindow(window: Window, nowMs: number): Window | undefined {
  if (window.knownUntilMs > nowMs + knownAheadMs / 2) return undefined;
  const knownUntilMs = nowMs + knownAheadMs;
  return { ...window, offsets: zoneOffsets(window.zone, nowMs - knownBehindMs, knownUntilMs), knownUntilMs };
}

/**
 * True if the text begins with a date whose day does not exist in its month, such as 2027-02-30. Date.parse would turn
 * that into March 2.
 */
export function isBeyondMonth(text: string): boolean {
  const [, year, month, day] = /^(\d{4})-(\d\d?)-(\d\d?)(?!\d)/.exec(text) ?? [];
  const lastDay = new Date(Date.UTC(Number(year), Number(month), 0)).getUTCDate();
  return Number(day) > lastDay;
}

// Reads the offsets of time zones from the tables of Node.js. Rules store the result, so that all replicas use the same
// offsets.

/** The interval at which offsets are sampled. Some zones change their offset for only a month. */
const stepMs = 7 * dayMs;

function isZone(zone: string): boolean {
  try {
    return new Intl.DateTimeFormat("en", { timeZone: zone }).resolvedOptions().timeZone !== "";
  } catch {
    return false;
  }
}

/** Returns all offsets of the zone between the two times. The first one applies from `fromMs`. */
function zoneOffsets(zone: string, fromMs: number, untilMs: number): readonly ZoneOffset[] {
  const offsetAt = offsetsOf(zone);
  const offsets: ZoneOffset[] = [{ fromMs, offsetMs: offsetAt(fromMs) }];
  for (let timeMs = fromMs; timeMs < untilMs; timeMs += stepMs) {
    const offsetMs = offsetAt(timeMs + stepMs);
    if (offsetMs !== offsets.at(-1)?.offsetMs)
      offsets.push({ fromMs: changeIn(offsetAt, timeMs, timeMs + stepMs), offsetMs });
  }
  return offsets;
}

/** Finds, by binary search, the first second at which the offset is that of `toMs`. */
function changeIn(offsetAt: (timeMs: number) => number, fromMs: number, toMs: number): number {
  const offsetMs = offsetAt(toMs);
  let [before, after] = [Math.floor(fromMs / 1_000), Math.ceil(toMs / 1_000)];
  while (after - before > 1) {
    const middle = Math.floor((before + after) / 2);
    if (offsetAt(middle * 1_000) === offsetMs) after = middle;
    else before = middle;
  }
  return after * 1_000;
}

function offsetsOf(zone: string): (timeMs: number) => number {
  const format = new Intl.DateTimeFormat("en-US", {
    timeZone: zone,
    hourCycle: "h23",
    year: "numeric",
    month: "numeric",
    day: "numeric",
    hour: "numeric",
    minute: "numeric",
    second: "numeric",
  });
  return (timeMs) => {
    const parts = Object.fromEntries(format.formatToParts(timeMs).map(({ type, value }) => [type, Number(value)]));
    const { year = 0, month = 1, day = 1, hour = 0, minute = 0, second = 0 } = parts;
    return Date.UTC(year, month - 1, day, hour, minute, second) - Math.floor(timeMs / 1_000) * 1_000;
  };
}
