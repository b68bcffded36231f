/** Encoding of the Multi-Paxos messages. */
import type { Accept, AcceptedBallot, Entry, LogIndex, PaxosMessage, Promised } from "@quipu/consensus";
import { type Codec, codec } from "@quipu/core";
import { entryBytesMin, readEntry, writeEntry } from "./entry.ts";
import { index, outOfBounds, positive, refuse, term as ballot } from "./fields.ts";
import { peerEntriesMax } from "./peer-limits.ts";

const { flag, varint } = codec;

const promisedHead = codec.variant<Omit<Promised, "entries">, "type">("type", "promised", {
  ballot,
  from: index,
  through: index,
  last: index,
  start: index,
  chosen: index,
  accepted: codec.struct<AcceptedBallot>({ ballot, freeFrom: index }),
});

/** Each entry is preceded by the number of empty slots before it. */
const promised: Codec<Promised> = {
  bytesMin: promisedHead.bytesMin + 1,
  write(writer, message) {
    const { entries, from, through } = message;
    if (entries.length > peerEntriesMax) outOfBounds("entries", entries.length);
    promisedHead.write(writer, message);
    writer.varint(entries.length);
    let next: number = from;
    for (const entry of entries) {
      if (entry.index < next || entry.index > through) outOfBounds(`entry among ${next}..${through}`, entry.index);
      writer.varint(entry.index - next);
      writeEntry(writer, entry);
      next = entry.index + 1;
    }
  },
  read(reader) {
    const head = promisedHead.read(reader);
    const entries: Entry[] = [];
    let next: number = head.from;
    for (let rest = reader.itemCount(peerEntriesMax, 1 + entryBytesMin); rest > 0; rest--) {
      const at = next + reader.varint();
      if (at === 0 || at > head.through) refuse(`an entry at ${at}, but the message ends at slot ${head.through}`);
      entries.push(readEntry(reader, at as LogIndex));
      next = at + 1;
    }
    return { ...head, entries };
  },
};

/** The entries of an accept are contiguous, so only the position of the first is written. */
const acceptedEntries: Codec<Accept["entries"]> = {
  bytesMin: 2 + entryBytesMin,
  write(writer, entries) {
    const [first] = entries;
    if (first === undefined || entries.length > peerEntriesMax) outOfBounds("entries", entries.length);
    positive.write(writer, first.index);
    writer.varint(entries.length);
    let at: number = first.index;
    for (const entry of entries) {
      if (entry.index !== at) outOfBounds(`entry in place of ${at}`, entry.index);
      writeEntry(writer, entry);
      at++;
    }
  },
  read(reader) {
    const first = positive.read(reader);
    const count = reader.itemCount(peerEntriesMax, entryBytesMin);
    if (count === 0) refuse("an accept without entries");
    if (first + count - 1 > Number.MAX_SAFE_INTEGER) refuse("an index beyond 2^53 - 1");
    const entries: Entry[] = [];
    for (let at = first; at < first + count; at++) entries.push(readEntry(reader, at as LogIndex));
    return entries;
  },
};

/** The tags are frame types, from 16 to 31. */
export const paxosCodec: codec.Union<PaxosMessage> = codec.union<PaxosMessage>("type", {
  prepare: [16, { ballot, from: index }],
  promised: [17, promised],
  accept: [18, { ballot, freeFrom: index, entries: acceptedEntries, chosen: index, barrier: varint }],
  accepted: [19, { ballot, first: index, last: index, match: index, barrier: varint }],
  rejected: [20, { ballot, promised: ballot }],
  chosen: [21, { ballot, freeFrom: index, chosen: index }],
  paxosHeartbeat: [22, { ballot, freeFrom: index, chosen: index, number: varint, barrier: varint }],
  paxosHeartbeatReply: [23, { ballot, number: varint, barrier: varint, match: index, received: index }],
  paxosSnapshotNeeded: [
    24,
    { ballot, freeFrom: index, chosen: index, atLeast: index, number: varint, barrier: varint },
  ],
  takeOver: [25, { ballot }],
  electionRequest: [26, { round: varint }],
  electionReply: [27, { round: varint, ballot, leader: ballot, happy: flag }],
});
