/** Dates and times on the command line. */
import { isBeyondMonth } from "quipudb/common/calendar";

/** Date.parse alone would guess: it takes 01.12.2026 for January 12, and 18 for a year. */
const momentPattern = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?) ?(Z|[+-]\d\d:?\d\d)?)?$/;

/**
 * Ms since the epoch, of a time as in ISO 8601: in the local zone unless the text names one. NaN: it has another form, or a day that its month
 * does not have.
 */
export function parseMoment(text: string): number {
  const [, day, time = "00:00", zone = ""] = momentPattern.exec(text) ?? [];
  return day === undefined || isBeyondMonth(day) ? Number.NaN : Date.parse(`${day}T${time}${zone}`);
}
