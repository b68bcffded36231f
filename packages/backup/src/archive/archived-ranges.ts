/** Arithmetic on the ranges of a log that are in the archive. */

/** A range of a log: the records above position `after`, up to and including `end`. */
export interface ArchivedPiece {
  readonly after: number;
  readonly end: number;
}

/** Returns the same positions as ascending ranges that neither touch nor overlap. */
export function mergeRanges(ranges: readonly ArchivedPiece[]): readonly ArchivedPiece[] {
  const merged: ArchivedPiece[] = [];
  for (const { after, end } of ranges.toSorted((left, right) => left.after - right.after)) {
    const last = merged.at(-1);
    if (last === undefined || last.end < after) merged.push({ after, end });
    else merged[merged.length - 1] = { after: last.after, end: Math.max(last.end, end) };
  }
  return merged;
}

/**
 * Returns the first range above `position` that the merged `ranges` do not cover. After the last range, its end is
 * Infinity.
 */
export function firstMissing(ranges: readonly ArchivedPiece[], position: number): ArchivedPiece {
  const after = ranges.find((range) => range.after <= position && position <= range.end)?.end ?? position;
  return { after, end: ranges.find((range) => range.after > after)?.after ?? Infinity };
}
