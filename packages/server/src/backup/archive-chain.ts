/**
 * Finds the archived pieces of a shard's log that continue from a position, and the gap that ends them early, if any.
 */
import {
  type ArchivedPiece,
  type ArchiveReach,
  type Chunks,
  lastPositionOf,
  logName,
  logPieces,
  recordsOf,
  type StoredBackup,
} from "@quipu/backup";
import { readRecordId } from "@quipu/state";

export interface StoredPiece extends ArchivedPiece {
  readonly name: string;
}

interface Followed {
  readonly chain: readonly StoredPiece[];
  /** The last position of the chain. */
  readonly end: number;
  readonly problem: string | undefined;
}

/**
 * Returns the pieces that continue from the shard's state in the backup. `pieces` and `reaches` must be those of this
 * shard.
 */
export async function followed(
  backup: StoredBackup,
  shard: number,
  pieces: readonly StoredPiece[],
  reaches: readonly ArchiveReach[],
): Promise<Followed> {
  const position = backup.description.shards.find((each) => each.shard === shard)?.position;
  // A shard that was created by a split after the backup starts at its first piece.
  const start = position ?? pieces[0]?.after ?? Infinity;
  const from = (after: number): Followed => {
    const chain = chainFrom(pieces, after);
    const end = chain.at(-1)?.end ?? after;
    return { chain, end, problem: missingAfter(shard, end, pieces, reaches) };
  };
  const found = from(start);
  if (found.problem === undefined || position === undefined) return found;
  // The backup also contains the records that were written while it was made, which may bridge the gap.
  const ownEnd = await endOfLogs(backup, shard);
  return ownEnd > found.end ? from(ownEnd) : found;
}

/**
 * Returns the fewest pieces that contain all records above `position`, up to the first gap. `pieces` must be sorted by
 * their start.
 */
export function chainFrom(pieces: readonly StoredPiece[], position: number): readonly StoredPiece[] {
  const chain: StoredPiece[] = [];
  let end = position;
  let longest: StoredPiece | undefined;
  for (const piece of pieces) {
    if (piece.after > end) {
      if (longest === undefined || longest.end <= end) return chain;
      chain.push(longest);
      end = longest.end;
      if (piece.after > end) return chain;
    }
    if (piece.end > (longest?.end ?? end)) longest = piece;
  }
  if (longest !== undefined && longest.end > end) chain.push(longest);
  return chain;
}

/**
 * Describes the changes after position `end` that are missing, although the archive once had them or has later ones.
 * Returns undefined if none are missing.
 */
function missingAfter(
  shard: number,
  end: number,
  pieces: readonly StoredPiece[],
  reaches: readonly ArchiveReach[],
): string | undefined {
  const next = pieces.find((piece) => piece.after > end)?.after;
  const reached = Math.max(0, ...reaches.map(({ position }) => position));
  const last = next ?? (reached > end ? reached : undefined);
  if (last === undefined) return undefined;
  const where = last === end + 1 ? `at position ${last}` : `from position ${end + 1} to ${last}`;
  return `the changes of shard ${shard} ${where} are missing`;
}

/**
 * Returns the highest timestamp of these records, or 0 if there are none. The log time of all later records is at least
 * this.
 */
export async function lastStampMs(chunks: Chunks): Promise<number> {
  let stampMs = 0;
  for await (const chunk of chunks) {
    for (const [, record] of recordsOf(chunk)) stampMs = Math.max(stampMs, readRecordId(record)?.stampMs ?? 0);
  }
  return stampMs;
}

/** Returns the last position of the shard's log in the backup itself, or 0 if that log is empty. */
async function endOfLogs(backup: StoredBackup, shard: number): Promise<number> {
  let end = 0;
  for (let piece = 0; piece < logPieces; piece++) {
    for await (const chunk of backup.read(logName(shard, piece))) end = Math.max(end, lastPositionOf(chunk));
  }
  return end;
}
