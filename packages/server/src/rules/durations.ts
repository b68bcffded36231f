/**
 * Durations as users write them: `7d`, `24h`, `90m`, `30s`, `250ms`. Never without a unit, because `7` could mean days
 * or milliseconds. Also checks the dates that users write.
 */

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

/**
 * True if the text begins with a date whose day does not exist in its month, such as 2027-02-30. Date.parse would turn
 * that into March 2.
 */
export function isBeyondMonth(text: string): boolean {
  const [, year, month, day] = /^(\d{4})-(\d\d?)-(\d\d?)(?!\d)/.exec(text) ?? [];
  const lastDay = new Date(Date.UTC(Number(year), Number(month), 0)).getUTCDate();
  return Number(day) > lastDay;
}
