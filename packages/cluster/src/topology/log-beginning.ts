/**
 * Computes the position at which the log of a split child begins. Any replica can tell such a beginning from the
 * position of a snapshot.
 */

const step = 2 ** 36;

/**
 * Returns the first position of a new shard: a multiple of 2^36, plus one. It is so far above the parent's position
 * that the parent cannot reach it before the split.
 */
export function firstPositionAbove(parentPosition: number): number {
  return (Math.round(parentPosition / step) + 1) * step + 1;
}

/** Each split, merge or recovery of a shard makes positions leap ahead. A copy may have missed this many in a row. */
const missedLeapsMax = 64;

/** Returns a position above all that a cluster may have reached after its copy, whose highest position is given. */
export function firstPositionAboveLost(position: number): number {
  return firstPositionAbove(position) + missedLeapsMax * step;
}

/** True if a log that begins above this position has never had an earlier record. */
export function isLogBeginning(position: number): boolean {
  return position % step === 0;
}
