/** Says where the log of a shard begins that a split creates. Any replica can tell such a position from that of a snapshot. */

const step = 2 ** 36;

/** The first position of a new shard: a multiple of 2^36 and one. It is so far above its parent's that this cannot get there before the split. */
export function firstPositionAbove(parentPosition: number): number {
  return (Math.round(parentPosition / step) + 1) * step + 1;
}

/** Whether a log that begins above this position has never had an earlier record. */
export function isLogBeginning(position: number): boolean {
  return position % step === 0;
}
