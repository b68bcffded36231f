/** Tests the parsing and formatting of windows, and the offsets read from the time zones of Node.js. */
import { type Window, windowOfPeriod, WindowTimes } from "@quipu/state";
import { describe, expect, test } from "vitest";
import { formatDuration, parseDuration } from "../src/rules/durations.ts";
import { parseWindow, readPeriodWords, renewedWindow, windowText } from "../src/rules/rule-words.ts";

const nowMs = Date.parse("2026-12-20T12:00Z");
const dayMs = 86_400_000;

function windowOf(every: string, zone?: string, from?: string): Window {
  const window = parseWindow({ every, zone, from }, nowMs);
  if (typeof window === "string") throw new Error(window);
  return window;
}

test.each([
  ["minute"],
  ["hour", "Asia/Kolkata"],
  ["day", "Europe/Berlin"],
  ["week", "America/New_York"],
  ["week", "UTC", "2026-12-23"],
  ["month", "Europe/Berlin", "2027-01-31"],
  ["year", "UTC", "2026-04-01T06:00"],
  ["90s"],
  ["3d", "Europe/Berlin", "2026-12-18"],
])("%s %s %s comes back as it was written", (every: string, zone?: string, from?: string) => {
  const rest = `${zone === undefined || zone === "UTC" ? "" : ` ZONE ${zone}`}${from === undefined ? "" : ` FROM ${from}`}`;
  expect(windowText(windowOf(every, zone, from))).toBe(`${every}${rest}`);
});

test("a name that only looks like a known zone is none", () => {
  expect(parseWindow({ every: "1h", zone: "Asia/Tokyo" }, nowMs)).toMatchObject({ zone: "Asia/Tokyo" });
  // The lower case of the Kelvin sign is k.
  expect(parseWindow({ every: "1h", zone: "Asia/To\u212Ayo" }, nowMs)).toMatch(/is not a time zone/);
});

test.each([
  [{ every: "fortnight" }, /fortnight is not a window/],
  [{ every: "0s" }, /not a window/],
  [{ every: "400d" }, /not a window/],
  [{ every: "5" }, /not a window/],
  [{ every: "day", zone: "Europe/Berln" }, /Europe\/Berln is not a time zone/],
  [{ every: "day", from: "2027-02-30" }, /2027-02-30 is not a date/],
  [{ every: "day", from: "2027-13-01" }, /2027-13-01 is not a date/],
  [{ every: "day", from: "2027-02-28T24:00" }, /is not a date/],
  [{ every: "day", from: "tomorrow" }, /tomorrow is not a date/],
])("%j is refused", (words, reason) => {
  expect(parseWindow(words, nowMs)).toMatch(reason);
});

describe.each([
  "Europe/Berlin",
  "America/Havana",
  "Africa/Cairo",
  "Africa/Casablanca",
  "Australia/Lord_Howe",
  "Asia/Kathmandu",
])("%s", (zone) => {
  const show = new Intl.DateTimeFormat("sv-SE", { timeZone: zone, dateStyle: "short", timeStyle: "medium" });

  test("days begin when the date changes there, for years", () => {
    const times = new WindowTimes(windowOf("day", zone));
    for (let timeMs = nowMs; timeMs < nowMs + 3 * 365 * dayMs; timeMs = times.at(timeMs).endMs) {
      const { endMs } = times.at(timeMs);
      const [before, after] = [show.format(endMs - 1), show.format(endMs)];
      expect(before.slice(0, 10) < after.slice(0, 10)).toBe(true);
      expect(after.slice(11)).toMatch(/^0[01]:00:00$/);
    }
  });

  test("the period of a customer follows its clocks for decades, without being renewed", () => {
    const words = ["EVERY", "month", "ZONE", zone, "FROM", "2026-01-29T09:30"].map((word) => Buffer.from(word));
    const times = new WindowTimes(windowOfPeriod({ period: readPeriodWords(words, 0), first: null }));
    for (let timeMs = nowMs; timeMs < Date.UTC(2059, 0); timeMs = times.at(timeMs).endMs)
      expect(show.format(times.at(timeMs).endMs)).toMatch(/-(29|02-28) 09:30:00$/);
  });
});

test("an hour begins with the clocks of its zone", () => {
  const { endMs } = new WindowTimes(windowOf("hour", "Asia/Kolkata")).at(nowMs);
  expect(new Date(endMs).toISOString()).toBe("2026-12-20T12:30:00.000Z");
});

test("offsets are renewed years before they end", () => {
  const window = windowOf("day", "Europe/Berlin");
  expect(renewedWindow(window, nowMs + 4 * 366 * dayMs)).toBe(undefined);
  const renewed = renewedWindow(window, nowMs + 6 * 366 * dayMs);
  expect(renewed?.knownUntilMs).toBe(window.knownUntilMs + 6 * 366 * dayMs);
  expect(renewed?.offsets.at(-1)?.fromMs).toBeGreaterThan(window.knownUntilMs);
  expect(renewedWindow(windowOf("hour"), nowMs + 100 * 366 * dayMs)).toBe(undefined);
});

test("durations", () => {
  expect(["7d", "24h", "90m", "30s", "250ms", "250", "1w", "-1", "1.5h"].map(parseDuration)).toEqual([
    7 * dayMs,
    dayMs,
    5_400_000,
    30_000,
    250,
    undefined,
    undefined,
    undefined,
    undefined,
  ]);
  expect([7 * dayMs, 5_400_000, 250].map(formatDuration)).toEqual(["7d", "90m", "250ms"]);
});
