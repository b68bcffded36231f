/** Limits for readers of events (docs/design/interfaces.md#events). */

/** The maximum number of readers on one node. Each has a connection. */
export const readersMax = 1_000;
/**
 * The maximum number of events that wait for all readers of a node together: some 60 MB. Each reader gets an equal
 * share.
 */
const waitingMax = 1_000_000;
/** The maximum number of events that wait for one reader. More would be stale by the time it reads them. */
const waitingMaxOfOne = 20_000;

/** Returns the number of events that may wait for each reader, if there are `readers` of them. */
export function waitingMaxOf(readers: number): number {
  return Math.min(waitingMaxOfOne, Math.floor(waitingMax / Math.max(1, readers)));
}
