/** The points of a chart, which an open page loads incrementally. */

/**
 * A time in milliseconds since the Unix epoch, then one value for each line. A value is null if there was nothing to
 * measure.
 */
export type Point = readonly (number | null)[];

/**
 * The number of points at which the page reloads them all. The node has 540 for a day: every 10 s at the end, and every
 * 4 min before.
 */
const pointsMax = 600;

const timeOf = (point: Point | undefined): number => point?.[0] ?? 0;

/**
 * Returns the time after which the page needs more points. Returns 0 to reload all, once the points added one by one
 * are too dense.
 */
export function readAfter(present: readonly Point[]): number {
  return present.length >= pointsMax ? 0 : timeOf(present.at(-1));
}

/** Appends `found`, the points after `afterMs`, to the current ones. If `afterMs` is 0, they replace them. */
export function joinPoints(present: readonly Point[], found: readonly Point[], afterMs: number): readonly Point[] {
  if (afterMs === 0) return found;
  // An answer that arrives out of order has points that are already there.
  const endMs = timeOf(present.at(-1));
  return [...present, ...found.filter((point) => timeOf(point) > endMs)];
}
