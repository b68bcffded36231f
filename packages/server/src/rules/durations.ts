/** Durations and dates as users write them. */
export { formatDuration, parseDuration } from "@quipu/state";

/**
 * True if the text begins with a date whose day does not exist in its month, such as 2027-02-30. Date.parse would turn
 * that into March 2.
 */
export function isBeyondMonth(text: string): boolean {
  const [, year, month, day] = /^(\d{4})-(\d\d?)-(\d\d?)(?!\d)/.exec(text) ?? [];
  const lastDay = new Date(Date.UTC(Number(year), Number(month), 0)).getUTCDate();
  return Number(day) > lastDay;
}
