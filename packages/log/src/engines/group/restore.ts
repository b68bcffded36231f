/** Builds the first write of a new group to the write-ahead log, and restores a group from it at start. */
import {
  emptyConfiguration,
  type Entry,
  bootstrapConfiguration,
  logIndex,
  type LogStart,
  type RestoredState,
  term,
} from "@quipu/consensus";
import { invariant, QuipuError } from "@quipu/core";
import {
  decodeEntry,
  decodeGroupState,
  decodeJournalRecord,
  encodeGroupState,
  type GroupEngine,
  laterFormatError,
} from "@quipu/protocol";
import type { GroupParameters } from "./parameters.ts";
import type { GroupWrite } from "../../write-ahead-log/format.ts";
import type { StoredLog } from "../../write-ahead-log/stored-log.ts";
import { type Journal, JournalReplay } from "./journal.ts";

export interface RestoredGroup extends RestoredState {
  readonly engine: GroupEngine;
  /** Multi-Paxos only: the journal that held the entries. */
  readonly journal?: Journal;
}

/** The start of a group's log if its initial members already have the state up to `after`. */
export function bootstrapStart({
  members,
  learners,
  after = logIndex(0),
}: Pick<GroupParameters, "members" | "learners" | "after">): LogStart {
  // The state below was not written in a term of this group. Treat it as term 1, so that the first election is for term
  // 2.
  return { index: after, term: term(after === 0 ? 0 : 1), configuration: bootstrapConfiguration(members, learners) };
}

/**
 * The start of the log of a member that knows no configuration, and asks all nodes that it can reach to let it join.
 */
export const joiningStart: LogStart = { index: logIndex(0), term: term(0), configuration: emptyConfiguration };

/** The first write of a new group to the write-ahead log. */
export function initialWrite(engine: GroupEngine, start: LogStart): GroupWrite {
  const hardState = encodeGroupState({ engine, hardState: { term: start.term, vote: undefined }, start });
  return start.index === 0 ? { hardState } : { hardState, restartAt: start.index + 1 };
}

/**
 * Reads a group from the write-ahead log. Rejects with LOG_CORRUPT if the bytes have correct checksums but are not the
 * log of a group, and with VERSION_TOO_OLD if a later version wrote them.
 */
export async function restoreGroup(wal: StoredLog, group: number): Promise<RestoredGroup> {
  const bytes = wal.hardState(group);
  invariant(bytes !== undefined, `the write-ahead log has no group ${group}`);
  const state = decodeGroupState(bytes);
  if (state === undefined) throw laterFormatError("state", bytes) ?? corrupt(group, "its state cannot be decoded");
  if (state.engine === "multi-paxos") {
    const journal = await readJournal(wal, group);
    const ascending = [...journal.entries.values()].sort((left, right) => left.index - right.index);
    return { ...state, journal, entries: ascending.filter(({ index }) => index > state.start.index) };
  }
  if (wal.firstIndex(group) !== state.start.index + 1) {
    throw corrupt(group, `it begins at ${wal.firstIndex(group)}, its state says after ${state.start.index}`);
  }
  const entries: Entry[] = [];
  await readRecords(wal, group, (index, record) => {
    const entry = decodeEntry(logIndex(index), record);
    if (entry !== undefined) entries.push(entry);
    return entry !== undefined;
  });
  return { ...state, entries };
}

async function readJournal(wal: StoredLog, group: number): Promise<Journal> {
  const replay = new JournalReplay();
  await readRecords(wal, group, (_index, bytes) => {
    const record = decodeJournalRecord(bytes);
    if (record !== undefined) replay.take(record);
    return record !== undefined;
  });
  return replay.end(wal.firstIndex(group));
}

/** `take` returns false if the bytes do not decode. */
async function readRecords(
  wal: StoredLog,
  group: number,
  take: (index: number, bytes: Uint8Array) => boolean,
): Promise<void> {
  let damaged: number | undefined;
  await wal.readAll(group, (first, records) => {
    records.forEach((record, i) => {
      if (!take(first + i, record)) damaged ??= first + i;
    });
  });
  if (damaged !== undefined) throw corrupt(group, `entry ${damaged} cannot be decoded`);
}

export function corrupt(group: number, what: string): QuipuError {
  return new QuipuError("LOG_CORRUPT", `group ${group} of the write-ahead log: ${what}`);
}
