/**
 * One datagram between nodes: header, type, body. docs/design/peers.md#peer-frames shows the layout and the
 * reasons. Every message has exactly one encoding; anything else is refused as a whole.
 */
import { crc32 } from "../crc32.ts";
import type { MemberId } from "@quipu/consensus";
import { ByteReader, type ByteWriter, codec, invariant } from "@quipu/core";
import { finished, writerFor } from "./blocks.ts";
import { entryBytesBound } from "./entry.ts";
import { decodeWhole, member, randomId, refuse } from "./fields.ts";
import { nodeCodec, stateHashBytesMax } from "./node-codec.ts";
import { paxosCodec } from "./paxos-codec.ts";
import { peerFrameBytesMax } from "./peer-limits.ts";
import type { PeerMessage } from "./peer-message.ts";
import { raftCodec } from "./raft-codec.ts";

export interface PeerFrame {
  /** The cluster that the sender believes both nodes to be in; below 2^48. */
  readonly cluster: number;
  readonly from: MemberId;
  readonly to: MemberId;
  readonly message: PeerMessage;
}

/** "QPF", and the format version in the highest byte: 1. */
const magicAndVersion = 0x01_465051;

const checksumAt = 4;
/** The checksum covers everything from here on. */
const lengthAt = 8;
/** Magic and version, checksum, length, cluster, from, to, type. */
const headerBytes = 4 + 4 + 4 + 6 + 4 + 4 + 1;

/**
 * Upper bound for the fields with a bounded size: all except entries, records, snapshots, log starts, state hashes and
 * members.
 */
const fixedBytesMax = 128;

/** Upper bound for the size of the frame. */
function frameBytesBound(message: PeerMessage): number {
  let bytes = fixedBytesMax;
  if (message.type === "raft") {
    if (message.message.type !== "appendEntries") return bytes;
    for (const entry of message.message.entries) bytes += entryBytesBound(entry);
  } else if (message.type === "paxos") {
    const { message: inner } = message;
    if (inner.type !== "accept" && inner.type !== "promised") return bytes;
    for (const entry of inner.entries) bytes += entryBytesBound(entry) + 8;
  } else if (message.type === "forward" && message.rpc.kind === "call" && message.rpc.body.kind === "append") {
    for (const record of message.rpc.body.records) bytes += record.length + 8;
  } else if (message.type === "serviceAppend" && message.rpc.kind === "call") {
    for (const record of message.rpc.body) bytes += record.length + 8;
  } else if (message.type === "serviceBatch") {
    bytes += message.batch.length + message.token.length;
  } else if (message.type === "snapshotChunk") {
    bytes += message.logStart.length + message.data.length;
  } else if (message.type === "shardRequest" && message.rpc.kind === "call") {
    bytes += message.rpc.body.length;
  } else if (message.type === "shardReply" && message.rpc.kind === "reply") {
    bytes += message.rpc.body.data.length;
  } else if (message.type === "events" || message.type === "patch") {
    bytes += message.body.length;
  } else if (message.type === "stateHash") {
    bytes += message.hashes.length * stateHashBytesMax;
  } else if (message.type === "groupMade") {
    bytes += message.members.length * 4;
  } else if (message.type === "links") {
    bytes += (message.hears.length + message.reaches.length) * 4;
  }
  return bytes;
}

/**
 * Encodes a frame; the caller owns the bytes. Throws InvariantViolation if a message exceeds the limits of
 * `peer-limits.ts` or does not match its type, which is a bug of this node.
 */
export function encodePeerFrame(frame: PeerFrame): Uint8Array {
  const { message } = frame;
  const writer = writerFor(frameBytesBound(message));
  writer.u32(magicAndVersion);
  writer.u32(0);
  writer.u32(0);
  randomId.write(writer, frame.cluster);
  member.write(writer, frame.from);
  member.write(writer, frame.to);
  if (message.type === "raft") writeOfGroup(writer, raftCodec, message.group, message.message);
  else if (message.type === "paxos") writeOfGroup(writer, paxosCodec, message.group, message.message);
  else nodeCodec.write(writer, message);
  invariant(writer.length <= peerFrameBytesMax, `frame of ${writer.length} bytes, limit ${peerFrameBytesMax}`);
  writer.setU32(lengthAt, writer.length);
  writer.setU32(checksumAt, crc32(writer.bytes(lengthAt)));
  return finished(writer);
}

/** Writes the message of a consensus core: its type, its group, and its fields. */
function writeOfGroup<Message>(writer: ByteWriter, core: codec.Union<Message>, group: number, message: Message): void {
  const { tag, body } = core.variantOf(message);
  writer.u8(tag);
  codec.varint.write(writer, group);
  body.write(writer, message);
}

const sharedReader = new ByteReader();

/**
 * Undefined unless {@link encodePeerFrame} could have produced `bytes`. Records and snapshot data may be views of
 * `bytes`, which then belong to the message and must not be changed.
 */
export function decodePeerFrame(bytes: Uint8Array): PeerFrame | undefined {
  if (bytes.length < headerBytes || bytes.length > peerFrameBytesMax) return undefined;
  return decodeWhole(bytes, sharedReader, readFrame);
}

/**
 * True for a complete, undamaged frame of a type that this version does not know, because a newer node sent it. It is
 * ignored, and the link is fine. For bytes that {@link decodePeerFrame} has refused.
 */
export function isOfUnknownType(bytes: Uint8Array): boolean {
  if (bytes.length < headerBytes || bytes.length > peerFrameBytesMax) return false;
  const isUnknown = decodeWhole(bytes, sharedReader, (reader) => {
    readAddresses(reader);
    const type = reader.u8();
    reader.reset(reader.source, reader.end, reader.end); // Skip its body.
    return [raftCodec, paxosCodec, nodeCodec].every((messages) => messages.variantWithTag(type) === undefined);
  });
  return isUnknown === true;
}

function readFrame(reader: ByteReader): PeerFrame {
  const { cluster, from, to } = readAddresses(reader);
  // Not spread, which took a third of the time for a small frame.
  return { cluster, from, to, message: readMessage(reader) };
}

function readAddresses(reader: ByteReader): Omit<PeerFrame, "message"> {
  if (reader.u32() !== magicAndVersion) refuse("not a frame of this version");
  const checksum = reader.u32();
  const bytes = reader.source;
  if (crc32(bytes.subarray(lengthAt)) !== checksum) refuse("checksum");
  if (reader.u32() !== bytes.length) refuse("length");
  const cluster = randomId.read(reader);
  const from = member.read(reader);
  const to = member.read(reader);
  return { cluster, from, to };
}

function readMessage(reader: ByteReader): PeerMessage {
  const type = reader.u8();
  const raft = raftCodec.variantWithTag(type);
  if (raft !== undefined) return { type: "raft", group: codec.varint.read(reader), message: raft.body.read(reader) };
  const paxos = paxosCodec.variantWithTag(type);
  if (paxos !== undefined) return { type: "paxos", group: codec.varint.read(reader), message: paxos.body.read(reader) };
  return (nodeCodec.variantWithTag(type) ?? refuse(`type ${type}`)).body.read(reader);
}
