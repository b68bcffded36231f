/** Reads one node's part of a shard's log without a majority, for a recovery. It includes the uncommitted end. */
import { logIndex } from "@quipu/consensus";
import { type Lsn, QuipuError } from "@quipu/core";
import { type ChainSegment, type GroupEngines, positionInLog, type RestoredGroup } from "@quipu/log";
import { groupOf } from "../metadata/group-numbers.ts";

export interface SurvivingLog {
  /** The records above the state, in order. */
  readonly records: readonly PlacedRecord[];
  /** The latest leader whose entries the node has: the first position of its segment, and its term or ballot there. */
  readonly leader: { readonly base: number; readonly term: number };
  /** True if the rest of the log was on the disk of one other node, with the engine `local`. */
  readonly lacksRest: boolean;
  /**
   * Set if the log continues only after a later position than the state's. The others may have dropped a segment before
   * this node has stored its state, so `records` are of use only to tell how far the node was.
   */
  readonly gap: { readonly upTo: Lsn; readonly error: QuipuError } | undefined;
}

export type PlacedRecord = readonly [position: Lsn, record: Uint8Array];

/** Reads the log above a state, up to the first record that this node lacks. `readSegment` finds no segment of other nodes. */
export async function readChain(
  segments: readonly ChainSegment[],
  after: number,
  readSegment: (segment: ChainSegment) => Promise<StoredSegment> | StoredSegment | undefined,
): Promise<SurvivingLog> {
  let records: readonly PlacedRecord[] = [];
  let leader = { base: 0, term: 0 };
  let gap: SurvivingLog["gap"];
  for (const segment of segments) {
    const { base, end = Infinity } = segment;
    const reached = records.at(-1)?.[0] ?? after;
    if (end - 1 <= reached) continue;
    const read = await readSegment(segment);
    // Later segments cannot be applied without this one.
    if (read === undefined) return { records, leader, gap, lacksRest: true };
    if (reached < read.after) {
      const what = `the state store is at position ${reached}, but the log continues only after ${read.after}`;
      const error = new QuipuError("STORE_CORRUPT", `${what}: was store/ removed? Recover another node instead.`);
      gap = { upTo: read.after, error };
    }
    records = records.concat(read.records.filter(([position]) => position > reached));
    leader = { base, term: read.term };
    if (!read.isWhole) break;
  }
  return { records, leader, gap, lacksRest: false };
}

/** This node's part of a segment. */
export interface StoredSegment {
  /** The position up to which it is trimmed. */
  readonly after: Lsn;
  readonly records: readonly PlacedRecord[];
  /** The highest term or ballot of its entries. */
  readonly term: number;
  /** False if this node lacks its last entries, so that the next segment must not be applied. */
  readonly isWhole: boolean;
}

/** Returns the part of a segment that is in this node's log of a consensus group. */
export function segmentIn(
  { start, entries }: Pick<RestoredGroup, "start" | "entries">,
  segment: ChainSegment,
): StoredSegment {
  const { end = Infinity } = segment;
  const [after, records] = [positionInLog(segment, start.index), new Array<PlacedRecord>()];
  let term: number = start.term;
  let next = start.index + 1;
  for (const entry of entries) {
    // Stop at a gap: an entry that was accepted out of order has predecessors that this node lacks.
    if (entry.index !== next) break;
    const position = positionInLog(segment, entry.index);
    term = Math.max(term, entry.term);
    if (entry.kind === "seal") return { after, records, term, isWhole: true };
    if (position >= end) break;
    if (entry.kind === "record") records.push([position, entry.data]);
    next += 1;
  }
  return { after, records, term, isWhole: positionInLog(segment, next - 1) + 1 >= end };
}

/** Like {@link readChain}, from the open groups of a running node. It ends at a segment of the engine `local`. */
export function readOpenChain(
  groups: Pick<GroupEngines, "group">,
  segments: readonly ChainSegment[],
  after: number,
): Promise<SurvivingLog> {
  return readChain(segments, after, (segment) => {
    const group = groups.group(groupOf(segment) ?? 0);
    if (group === undefined) return undefined;
    const { start, last } = group.inspect();
    const indexes = Array.from({ length: last - start.index }, (_, at) => logIndex(start.index + 1 + at));
    return segmentIn({ start, entries: indexes.flatMap((index) => group.entry(index) ?? []) }, segment);
  });
}
