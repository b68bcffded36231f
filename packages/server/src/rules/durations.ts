/**
 * Durations as users write them: `7d`, `24h`, `90m`, `30s`, `250ms`. Never without a unit, because `7` could mean days
 * or milliseconds.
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
