/** Dates and times on the command line. */
import { isBeyondMonth } from "../calendar.ts";

/** Ms since the epoch, in the local zone unless the text names one. NaN: it is no time, or a day that its month does not have. */
export function parseMoment(text: string): number {
  return isBeyondMonth(text) ? Number.NaN : Date.parse(text);
}
