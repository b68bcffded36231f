/** Which archived pieces of the log of a shard follow after a position, and what ends them too early. */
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

/** The pieces that follow after the state of the shard in the backup. `pieces`, `reaches`: of this shard. */
export async function followed(
  backup: StoredBackup,
  shard: number,
  pieces: readonly StoredPiece[],
  reaches: readonly ArchiveReach[],
): Promise<Followed> {
  const position = backup.description.shards.find((each) => each.shard === shard)?.position;
  // A shard that was split from another one since has its own beginning.
  const start = position ?? pieces[0]?.after ?? Infinity;
  const from = (after: number): Followed => {
    const chain = chainFrom(pieces, after);
    const end = chain.at(-1)?.end ?? after;
    return { chain, end, problem: missingAfter(shard, end, pieces, reaches) };
  };
  const found = from(start);
  if (found.problem === undefined || position === undefined) return found;
  // The backup has the log of its own seconds too.
  const ownEnd = await endOfLogs(backup, shard);
  return ownEnd > found.end ? from(ownEnd) : found;
}

/** The fewest pieces that have all records above `position`, as far as there is no gap. `pieces`: in the order of their beginnings. */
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

/** Says which changes after position `end` are missing, although the archive had them or has later ones. Undefined: none. */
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

/** The highest stamp of these records: the log time of all later ones is not before it. 0: there are none. */
export async function lastStampMs(chunks: Chunks): Promise<number> {
  let stampMs = 0;
  for await (const chunk of chunks) {
    for (const [, record] of recordsOf(chunk)) stampMs = Math.max(stampMs, readRecordId(record)?.stampMs ?? 0);
  }
  return stampMs;
}

/** The last position of the logs in the backup itself. 0: they are empty. */
async function endOfLogs(backup: StoredBackup, shard: number): Promise<number> {
  let end = 0;
  for (let piece = 0; piece < logPieces; piece++) {
    for await (const chunk of backup.read(logName(shard, piece))) end = Math.max(end, lastPositionOf(chunk));
  }
  return end;
}
