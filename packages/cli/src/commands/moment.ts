/** Dates and times on the command line. */
import { isBeyondMonth } from "quipudb/rules/durations";

/** The accepted form of a time. Date.parse alone would guess: it reads 01.12.2026 as January 12, and 18 as a year. */
const momentPattern = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?) ?(Z|[+-]\d\d:?\d\d)?)?$/;

/**
 * Parses an ISO 8601 time into milliseconds since the epoch, in the local zone unless the text names one. Returns NaN
 * for another format, or for a day that does not exist in its month.
 */
export function parseMoment(text: string): number {
  const [, day, time = "00:00", zone = ""] = momentPattern.exec(text) ?? [];
  return day === undefined || isBeyondMonth(day) ? Number.NaN : Date.parse(`${day}T${time}${zone}`);
}
