/** Computes with the ranges of a log that the archive has. */

/** The records above `after`, up to `end`. */
export interface ArchivedPiece {
  readonly after: number;
  readonly end: number;
}

/** The same positions, in ascending ranges that neither touch nor overlap. */
export function mergeRanges(ranges: readonly ArchivedPiece[]): readonly ArchivedPiece[] {
  const merged: ArchivedPiece[] = [];
  for (const { after, end } of ranges.toSorted((left, right) => left.after - right.after)) {
    const last = merged.at(-1);
    if (last === undefined || last.end < after) merged.push({ after, end });
    else merged[merged.length - 1] = { after: last.after, end: Math.max(last.end, end) };
  }
  return merged;
}

/** The first range above `position` that merged ranges lack. Behind the last of them, its end is Infinity. */
export function firstMissing(ranges: readonly ArchivedPiece[], position: number): ArchivedPiece {
  const after = ranges.find((range) => range.after <= position && position <= range.end)?.end ?? position;
  return { after, end: ranges.find((range) => range.after > after)?.after ?? Infinity };
}
