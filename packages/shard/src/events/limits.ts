/** Limits for readers of events (decision 0052). */

/** On one node. Each has a connection. */
export const readersMax = 1_000;
/** Events that wait for all readers of a node together: some 60 MB. Each reader may have an equal part. */
const waitingMax = 1_000_000;
/** For one reader. More would be old before it comes to them. */
const waitingMaxOfOne = 20_000;

/** How many events may wait for each of `readers`. */
export function waitingMaxOf(readers: number): number {
  return Math.min(waitingMaxOfOne, Math.floor(waitingMax / Math.max(1, readers)));
}
