/** Encoding of the Raft messages. */
import type { AppendEntries, Entry, LogIndex, RaftMessage } from "@quipu/consensus";
import { type Codec, codec } from "@quipu/core";
import { entryBytesMin, readEntry, writeEntry } from "./entry.ts";
import { index, outOfBounds, refuse, term } from "./fields.ts";
import { peerEntriesMax } from "./peer-limits.ts";

const { flag, varint } = codec;

/** Written by hand, because it is hot. Entries are contiguous, so only the position before the first is written. */
const appendEntries: Codec<AppendEntries> = {
  bytesMin: 6,
  write(writer, message) {
    const { entries, previousIndex } = message;
    if (entries.length > peerEntriesMax) outOfBounds("entries", entries.length);
    writer.varint(message.term);
    writer.varint(previousIndex);
    writer.varint(message.previousTerm);
    writer.varint(message.commit);
    writer.varint(message.barrier);
    writer.varint(entries.length);
    let at: number = previousIndex;
    for (const entry of entries) {
      at++;
      if (entry.index !== at) outOfBounds(`entry in place of ${at}`, entry.index);
      writeEntry(writer, entry);
    }
  },
  read(reader) {
    const ownTerm = term.read(reader);
    const previousIndex = index.read(reader);
    const previousTerm = term.read(reader);
    const commit = index.read(reader);
    const barrier = reader.varint();
    const count = reader.itemCount(peerEntriesMax, entryBytesMin);
    if (previousIndex + count > Number.MAX_SAFE_INTEGER) refuse("an index beyond 2^53 - 1");
    const entries: Entry[] = [];
    for (let at = previousIndex + 1; at <= previousIndex + count; at++) entries.push(readEntry(reader, at as LogIndex));
    return { type: "appendEntries", term: ownTerm, previousIndex, previousTerm, entries, commit, barrier };
  },
};

/** The tags are frame types, from 1 to 15. */
export const raftCodec: codec.Union<RaftMessage> = codec.union<RaftMessage>("type", {
  appendEntries: [1, appendEntries],
  appendAccepted: [2, { term, match: index, barrier: varint }],
  appendRejected: [3, { term, rejected: index, hintIndex: index, hintTerm: term, barrier: varint }],
  heartbeat: [4, { term, commit: index, barrier: varint }],
  heartbeatReply: [5, { term, barrier: varint }],
  requestVote: [6, { term, preVote: flag, lastIndex: index, lastTerm: term, transfer: flag }],
  voteReply: [7, { term, preVote: flag, granted: flag }],
  timeoutNow: [8, { term }],
  snapshotNeeded: [9, { term, atLeast: index, commit: index, barrier: varint }],
});
