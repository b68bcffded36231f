/** Encoding of the messages that do not belong to a consensus core: forwards, barriers, membership, state snapshots. */
import { type LogIndex, type MemberId, membersMax, type ReplyReason, votersMax } from "@quipu/consensus";
import { type ByteReader, type ByteWriter, unreachable } from "@quipu/core";
import { readDiskWatermark, writeDiskWatermark } from "./disk-watermark-body.ts";
import {
  outOfBounds,
  readBytes,
  readFlag,
  readIndex,
  readMaybeMember,
  readMember,
  readName,
  readPositive,
  readRandomId,
  readRecord,
  readTerm,
  refuse,
  writeFlag,
  writeMaybeMember,
  writeMember,
  writeName,
  writePositive,
  writeRandomId,
  writeU32,
} from "./fields.ts";
import { readForwardingMessage, writeForwardingMessage } from "./forwarding-body.ts";
import {
  readServiceAppend,
  readServiceAppendReply,
  writeServiceAppend,
  writeServiceAppendReply,
} from "./service-body.ts";
import { type GroupEngine, groupEngines } from "./group-state.ts";
import { logStartBytesMax, peerEntriesMax, snapshotChunkBytesMax, stateHashesMax } from "./peer-limits.ts";
import type {
  Barrier,
  BarrierReply,
  Checkpointed,
  Forward,
  ForwardReply,
  GroupMade,
  PaxosPeerMessage,
  PeerMessage,
  RaftPeerMessage,
  Quiescence,
  QuiesceReply,
  SnapshotChunk,
  SnapshotRefused,
  SnapshotRequest,
  StateHash,
  StateHashes,
  Stored,
} from "./peer-message.ts";

export type OtherMessage = Exclude<PeerMessage, RaftPeerMessage | PaxosPeerMessage>;

// Positions in these tables are on the wire: only append.
const operationKinds = ["append", "seal"] as const;
const outcomeKinds = ["proposed", "refused", "outOfOrder"] as const;
const replyReasons: readonly ReplyReason[] = ["dropped", "sealed", "overloaded", "refused"];
const snapshotRefusals: readonly SnapshotRefused["reason"][] = ["busy", "unavailable"];

export function writePeerBody(writer: ByteWriter, message: OtherMessage): void {
  switch (message.type) {
    case "forward":
      writeForward(writer, message);
      return;
    case "forwardReply":
      writeForwardReply(writer, message);
      return;
    case "barrier":
      writeBarrier(writer, message);
      return;
    case "barrierReply":
      writeBarrierReply(writer, message);
      return;
    case "checkpointed":
    case "stored":
      writeCheckpoint(writer, message);
      return;
    case "join":
    case "wake":
    case "groupDropped":
      writeU32(writer, message.group);
      return;
    case "quiesce":
    case "quiesceReply":
      writeQuiesce(writer, message);
      return;
    case "nodeHeartbeat":
      writeRandomId(writer, message.incarnation);
      return;
    case "wallTime":
      writer.varint(message.wallMs);
      return;
    case "links":
      for (const members of [message.hears, message.reaches]) writeMembers(writer, members);
      return;
    case "groupMade":
      writeGroupMade(writer, message);
      return;
    case "groupMadeReply":
      writeU32(writer, message.group);
      writeFlag(writer, message.ready);
      return;
    case "snapshotRequest":
      writeSnapshotRequest(writer, message);
      return;
    case "snapshotChunk":
      writeSnapshotChunk(writer, message);
      return;
    case "snapshotRefused":
      writeSnapshotRefused(writer, message);
      return;
    case "stateHash":
      writeStateHashes(writer, message);
      return;
    case "diskWatermark":
    case "diskWatermarkSeen":
      writeDiskWatermark(writer, message);
      return;
    case "serviceAppend":
      return writeServiceAppend(writer, message);
    case "serviceAppendReply":
      return writeServiceAppendReply(writer, message);
    case "shardRequest":
    case "shardReply":
      return writeForwardingMessage(writer, message);
    default:
      unreachable(message);
  }
}

// Decodes a message. The fields of each object literal are evaluated in order, so they must be in the order of the
// bytes.
export function readPeerBody(reader: ByteReader, type: OtherMessage["type"]): OtherMessage {
  switch (type) {
    case "forward":
      return readForward(reader);
    case "forwardReply":
      return readForwardReply(reader);
    case "barrier":
      return { type, group: reader.u32(), request: reader.varint(), stream: readRandomId(reader) };
    case "barrierReply":
      return readBarrierReply(reader);
    case "checkpointed":
      return { type, group: reader.u32(), upTo: readIndex(reader) };
    case "join":
    case "wake":
    case "groupDropped":
      return { type, group: reader.u32() };
    case "quiesce":
      return {
        type,
        group: reader.u32(),
        term: readTerm(reader),
        attempt: readPositive(reader),
        last: readIndex(reader),
      };
    case "quiesceReply":
      return { type, group: reader.u32(), term: readTerm(reader), attempt: readPositive(reader) };
    case "nodeHeartbeat":
      return { type, incarnation: readRandomId(reader) };
    case "wallTime":
      return { type, wallMs: reader.varint() };
    case "links":
      return { type, hears: readMembers(reader), reaches: readMembers(reader) };
    case "groupMade":
      return readGroupMade(reader);
    case "groupMadeReply":
      return { type, group: reader.u32(), ready: readFlag(reader) };
    case "snapshotRequest":
      return readSnapshotRequest(reader);
    case "snapshotChunk":
      return readSnapshotChunk(reader);
    case "snapshotRefused":
      return {
        type,
        shard: reader.u32(),
        transfer: readRandomId(reader),
        reason: readName(reader, snapshotRefusals),
      };
    case "stateHash":
      return readStateHashes(reader);
    case "stored":
      return { type, shard: reader.u32(), upTo: reader.varint(), isServing: readFlag(reader) };
    case "diskWatermark":
    case "diskWatermarkSeen":
      return readDiskWatermark(reader, type);
    case "serviceAppend":
      return readServiceAppend(reader);
    case "serviceAppendReply":
      return readServiceAppendReply(reader);
    case "shardRequest":
    case "shardReply":
      return readForwardingMessage(reader, type);
    default:
      return unreachable(type);
  }
}

function writeQuiesce(writer: ByteWriter, message: Quiescence | QuiesceReply): void {
  writeU32(writer, message.group);
  writer.varint(message.term);
  writePositive(writer, message.attempt);
  if (message.type === "quiesce") writer.varint(message.last);
}

function writeSnapshotRefused(writer: ByteWriter, message: SnapshotRefused): void {
  writeU32(writer, message.shard);
  writeRandomId(writer, message.transfer);
  writeName(writer, snapshotRefusals, message.reason);
}

function writeCheckpoint(writer: ByteWriter, message: Checkpointed | Stored): void {
  writeU32(writer, message.type === "stored" ? message.shard : message.group);
  writer.varint(message.upTo);
  if (message.type === "stored") writeFlag(writer, message.isServing);
}

function writeForward(writer: ByteWriter, message: Forward): void {
  writeU32(writer, message.group);
  writer.varint(message.term);
  writeRandomId(writer, message.stream);
  writePositive(writer, message.sequence);
  writeName(writer, operationKinds, message.operation.kind);
  if (message.operation.kind === "seal") return;
  const { records } = message.operation;
  if (records.length > peerEntriesMax) outOfBounds("records", records.length);
  writePositive(writer, records.length);
  for (const record of records) writer.bytesWithLength(record);
}

function readForward(reader: ByteReader): Forward {
  const group = reader.u32();
  const term = readTerm(reader);
  const stream = readRandomId(reader);
  const sequence = readPositive(reader);
  const kind = readName(reader, operationKinds);
  if (kind === "seal") return { type: "forward", group, term, stream, sequence, operation: { kind } };
  const count = reader.itemCount(peerEntriesMax, 1);
  if (count === 0) refuse("an append without records");
  const records: Uint8Array[] = [];
  for (let rest = count; rest > 0; rest--) records.push(readRecord(reader));
  return { type: "forward", group, term, stream, sequence, operation: { kind, records } };
}

function writeForwardReply(writer: ByteWriter, message: ForwardReply): void {
  const { outcome } = message;
  writeU32(writer, message.group);
  writeRandomId(writer, message.stream);
  writePositive(writer, message.sequence);
  writeName(writer, outcomeKinds, outcome.kind);
  switch (outcome.kind) {
    case "proposed":
      writer.varint(outcome.term);
      writePositive(writer, outcome.first);
      writer.varint(outcome.last - outcome.first);
      return;
    case "refused":
      writeName(writer, replyReasons, outcome.reason);
      writeMaybeMember(writer, outcome.leader);
      return;
    case "outOfOrder":
      writePositive(writer, outcome.expected);
      return;
    default:
      unreachable(outcome);
  }
}

function readForwardReply(reader: ByteReader): ForwardReply {
  const group = reader.u32();
  const stream = readRandomId(reader);
  const sequence = readPositive(reader);
  return { type: "forwardReply", group, stream, sequence, outcome: readOutcome(reader) };
}

function readOutcome(reader: ByteReader): ForwardReply["outcome"] {
  const kind = readName(reader, outcomeKinds);
  switch (kind) {
    case "proposed": {
      const term = readTerm(reader);
      const first = readPositive(reader);
      const last = first + reader.varint();
      if (last > Number.MAX_SAFE_INTEGER) refuse("an index beyond 2^53 - 1");
      return { kind, term, first: first as LogIndex, last: last as LogIndex };
    }
    case "refused":
      return { kind, reason: readName(reader, replyReasons), leader: readMaybeMember(reader) };
    case "outOfOrder":
      return { kind, expected: readPositive(reader) };
    default:
      return unreachable(kind);
  }
}

function writeBarrier(writer: ByteWriter, { group, request, stream }: Barrier): void {
  writeU32(writer, group);
  writer.varint(request);
  writeRandomId(writer, stream);
}

function writeBarrierReply(writer: ByteWriter, message: BarrierReply): void {
  writeU32(writer, message.group);
  writer.varint(message.request);
  writeRandomId(writer, message.stream);
  writeFlag(writer, message.index !== undefined);
  if (message.index !== undefined) writer.varint(message.index);
  writeMaybeMember(writer, message.leader);
}

function readBarrierReply(reader: ByteReader): BarrierReply {
  return {
    type: "barrierReply",
    group: reader.u32(),
    request: reader.varint(),
    stream: readRandomId(reader),
    index: readFlag(reader) ? readIndex(reader) : undefined,
    leader: readMaybeMember(reader),
  };
}

function writeGroupMade(writer: ByteWriter, { group, engine, members, learners }: GroupMade): void {
  if (members.length === 0 || members.length > votersMax) outOfBounds("members", members.length);
  writeU32(writer, group);
  writeName<GroupEngine>(writer, groupEngines, engine);
  writeMembers(writer, members);
  writeMembers(writer, learners);
}

/** Ascending; at most {@link membersMax}. */
function writeMembers(writer: ByteWriter, members: readonly MemberId[]): void {
  if (members.length > membersMax) outOfBounds("members", members.length);
  writer.varint(members.length);
  let before = 0;
  for (const member of members) {
    if (member <= before) outOfBounds(`member behind ${before}`, member);
    before = member;
    writeMember(writer, member);
  }
}

function readGroupMade(reader: ByteReader): GroupMade {
  const group = reader.u32();
  const engine = readName<GroupEngine>(reader, groupEngines);
  const members = readMembers(reader);
  if (members.length === 0 || members.length > votersMax) refuse(`a group with ${members.length} members`);
  const learners = readMembers(reader);
  if (members.length + learners.length > membersMax || learners.some((learner) => members.includes(learner))) {
    refuse("learners that are too many, or vote");
  }
  return { type: "groupMade", group, engine, members, learners };
}

function readMembers(reader: ByteReader): readonly MemberId[] {
  const members: MemberId[] = [];
  let before = 0;
  for (let rest = reader.itemCount(membersMax, 4); rest > 0; rest--) {
    const member = readMember(reader);
    if (member <= before) refuse("members out of order");
    before = member;
    members.push(member);
  }
  return members;
}

function writeSnapshotRequest(writer: ByteWriter, message: SnapshotRequest): void {
  if (message.offset > message.totalBytes) outOfBounds("offset", message.offset);
  writeU32(writer, message.shard);
  writeRandomId(writer, message.transfer);
  writer.varint(message.atLeast);
  writer.varint(message.position);
  writer.varint(message.totalBytes);
  writeU32(writer, message.checksum);
  writer.varint(message.offset);
}

function readSnapshotRequest(reader: ByteReader): SnapshotRequest {
  const message: SnapshotRequest = {
    type: "snapshotRequest",
    shard: reader.u32(),
    transfer: readRandomId(reader),
    atLeast: reader.varint(),
    position: reader.varint(),
    totalBytes: reader.varint(),
    checksum: reader.u32(),
    offset: reader.varint(),
  };
  if (message.offset > message.totalBytes) refuse("a request beyond the end of its snapshot");
  return message;
}

function writeSnapshotChunk(writer: ByteWriter, message: SnapshotChunk): void {
  const { logStart, data } = message;
  if (logStart.length > logStartBytesMax) outOfBounds("bytes of a log start", logStart.length);
  if (data.length > snapshotChunkBytesMax) outOfBounds("bytes of a chunk", data.length);
  if (message.offset + data.length > message.totalBytes) outOfBounds("end of a chunk", message.offset + data.length);
  writeU32(writer, message.shard);
  writeRandomId(writer, message.transfer);
  writer.varint(message.position);
  writer.varint(message.totalBytes);
  writeU32(writer, message.checksum);
  writer.bytesWithLength(logStart);
  writer.varint(message.offset);
  writer.bytesWithLength(data);
}

function readSnapshotChunk(reader: ByteReader): SnapshotChunk {
  const message: SnapshotChunk = {
    type: "snapshotChunk",
    shard: reader.u32(),
    transfer: readRandomId(reader),
    position: reader.varint(),
    totalBytes: reader.varint(),
    checksum: reader.u32(),
    logStart: readBytes(reader, logStartBytesMax),
    offset: reader.varint(),
    data: readBytes(reader, snapshotChunkBytesMax),
  };
  if (message.offset + message.data.length > message.totalBytes) refuse("a chunk beyond the end of its snapshot");
  return message;
}

const hashDigits = 8;
const hashPattern = /^[0-9a-f]{16}$/u;

/** Maximum size of one state hash: a position as a varint, and 64 bits of hash. */
export const stateHashBytesMax: number = 8 + 8;
/** Minimum size of one state hash. */
const stateHashBytesMin = 1 + 8;
const featureLevelMax = 0xffff;

function writeStateHashes(writer: ByteWriter, message: StateHashes): void {
  const { hashes } = message;
  if (hashes.length > stateHashesMax) outOfBounds("state hashes", hashes.length);
  if (message.featureLevelMax > featureLevelMax) outOfBounds("feature level", message.featureLevelMax);
  writeU32(writer, message.shard);
  writeU32(writer, message.incarnation);
  writePositive(writer, message.featureLevelMax);
  writer.varint(hashes.length);
  let last = -1;
  for (const { position, hash } of hashes) {
    if (position <= last) outOfBounds(`position behind ${last}`, position);
    if (!hashPattern.test(hash)) outOfBounds("digits of a state hash", hash.length);
    last = position;
    writer.varint(position);
    writer.u32(Number.parseInt(hash.slice(0, hashDigits), 16));
    writer.u32(Number.parseInt(hash.slice(hashDigits), 16));
  }
}

function readStateHashes(reader: ByteReader): StateHashes {
  const shard = reader.u32();
  const incarnation = reader.u32();
  const level = readPositive(reader);
  if (level > featureLevelMax) refuse(`feature level ${level}`);
  const hashes: StateHash[] = [];
  let last = -1;
  for (let rest = reader.itemCount(stateHashesMax, stateHashBytesMin); rest > 0; rest--) {
    const position = reader.varint();
    if (position <= last) refuse("positions that do not ascend");
    last = position;
    hashes.push({ position, hash: readHash(reader) });
  }
  return { type: "stateHash", shard, incarnation, featureLevelMax: level, hashes };
}

function readHash(reader: ByteReader): string {
  const half = (): string => reader.u32().toString(16).padStart(hashDigits, "0");
  return half() + half();
}
