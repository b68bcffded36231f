/** Parses and formats the window of a rule: `EVERY day ZONE Europe/Berlin FROM 2027-01-17`. */
import type { Window } from "@quipu/state";
import { isBeyondMonth } from "../common/calendar.ts";
import { formatDuration, parseDuration } from "./durations.ts";
import { isZone, zoneOffsets } from "./zone-offsets.ts";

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
