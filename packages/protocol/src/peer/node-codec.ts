/** Encoding of the messages that do not belong to a consensus core: forwards, barriers, membership, state snapshots. */
import { type LogIndex, membersMax, votersMax } from "@quipu/consensus";
import { type Codec, codec } from "@quipu/core";
import {
  bytesUpTo,
  index,
  isAscending,
  keptBytes,
  maybeMember,
  members,
  outOfBounds,
  positive,
  randomId,
  refuse,
  term,
} from "./fields.ts";
import { groupEngines } from "./group-state.ts";
import {
  eventsBytesMax,
  forwardedBytesMax,
  logStartBytesMax,
  peerEntriesMax,
  snapshotChunkBytesMax,
  stateHashesMax,
} from "./peer-limits.ts";
import type {
  ForwardedOperation,
  ForwardOutcome,
  GroupMade,
  PaxosPeerMessage,
  PeerMessage,
  RaftPeerMessage,
  ReplyPart,
  ServiceAppendOutcome,
  SnapshotChunk,
  SnapshotRequest,
  StateHash,
} from "./peer-message.ts";
import { rpcRequest, rpcResponse } from "./rpc-message.ts";

export type NodeMessage = Exclude<PeerMessage, RaftPeerMessage | PaxosPeerMessage>;

const { checked, flag, oneOf, u32, varint } = codec;

/** A message with a rule that involves several of its fields. `faultOf` says how it breaks the rule. */
function checkedMessage<Message extends NodeMessage>(
  type: Message["type"],
  fields: codec.Fields<Omit<Message, "type">>,
  faultOf: (message: Message) => string | false,
): Codec<Message> {
  return checked(codec.variant<Message, "type">("type", type, fields), faultOf);
}

const records = checked(
  codec.list(keptBytes, peerEntriesMax),
  ({ length }) => length === 0 && "an append without records",
);

const forwardedOperation = codec.union<ForwardedOperation, "kind">("kind", {
  append: [0, { records }],
  seal: [1, {}],
});

/** `last` is written as its distance from `first`. */
const proposed: Codec<Extract<ForwardOutcome, { readonly kind: "proposed" }>> = {
  bytesMin: 3,
  write(writer, outcome) {
    writer.varint(outcome.term);
    positive.write(writer, outcome.first);
    writer.varint(outcome.last - outcome.first);
  },
  read(reader) {
    const ownTerm = term.read(reader);
    const first = positive.read(reader);
    const last = first + reader.varint();
    if (last > Number.MAX_SAFE_INTEGER) refuse("an index beyond 2^53 - 1");
    return { kind: "proposed", term: ownTerm, first: first as LogIndex, last: last as LogIndex };
  },
};

const forwardOutcome = codec.union<ForwardOutcome, "kind">("kind", {
  proposed: [0, proposed],
  refused: [1, { reason: oneOf(["sealed", "overloaded", "refused"]) }],
});

const serviceOutcome = checked(
  codec.union<ServiceAppendOutcome, "kind">("kind", {
    appended: [0, { first: positive, last: positive }],
    sealed: [1, {}],
    failed: [2, {}],
    unknown: [3, {}],
  }),
  (outcome) => outcome.kind === "appended" && outcome.last < outcome.first && "an append that ends before it begins",
);

const groupMade = checkedMessage<GroupMade>(
  "groupMade",
  { group: varint, engine: oneOf(groupEngines), members, learners: members },
  ({ members: voters, learners }) => {
    if (voters.length === 0 || voters.length > votersMax) return `a group with ${voters.length} members`;
    const isWrong = voters.length + learners.length > membersMax || learners.some((id) => voters.includes(id));
    return isWrong && "learners that are too many, or vote";
  },
);

const snapshotRequest = checkedMessage<SnapshotRequest>(
  "snapshotRequest",
  {
    shard: u32,
    transfer: randomId,
    atLeast: varint,
    position: varint,
    totalBytes: varint,
    checksum: u32,
    offset: varint,
  },
  ({ offset, totalBytes }) => offset > totalBytes && "a request beyond the end of its snapshot",
);

const snapshotChunk = checkedMessage<SnapshotChunk>(
  "snapshotChunk",
  {
    shard: u32,
    transfer: randomId,
    position: varint,
    totalBytes: varint,
    checksum: u32,
    logStart: bytesUpTo(logStartBytesMax),
    offset: varint,
    data: bytesUpTo(snapshotChunkBytesMax),
  },
  ({ offset, data, totalBytes }) => offset + data.length > totalBytes && "a chunk beyond the end of its snapshot",
);

const replyPart = checked(
  codec.struct<ReplyPart>({ totalBytes: varint, offset: varint, data: bytesUpTo(forwardedBytesMax) }),
  ({ offset, data, totalBytes }) => offset + data.length > totalBytes && "data beyond the end of the reply",
);

const halfHashDigits = 8;

/** 64 bits, as 16 hexadecimal digits. */
const hash: Codec<string> = {
  bytesMin: 8,
  write(writer, digits) {
    if (!/^[0-9a-f]{16}$/u.test(digits)) outOfBounds("digits of a state hash", digits.length);
    writer.u32(Number.parseInt(digits.slice(0, halfHashDigits), 16));
    writer.u32(Number.parseInt(digits.slice(halfHashDigits), 16));
  },
  read(reader) {
    const half = (): string => reader.u32().toString(16).padStart(halfHashDigits, "0");
    return half() + half();
  },
};

/** Maximum size of one state hash: a position as a varint, and 64 bits of hash. */
export const stateHashBytesMax: number = 8 + 8;

const hashes = checked(
  codec.list(codec.struct<StateHash>({ position: varint, hash }), stateHashesMax),
  (list) => !isAscending(list.map(({ position }) => position)) && "positions that do not ascend",
);

const diskAge = { starts: positive, tag: randomId, frames: varint };

/** The tags are frame types, from 32 on. */
export const nodeCodec: codec.Union<NodeMessage> = codec.union<NodeMessage>("type", {
  forward: [32, { group: varint, term, rpc: rpcRequest(forwardedOperation) }],
  forwardReply: [33, { group: varint, rpc: rpcResponse(forwardOutcome) }],
  barrier: [34, { group: varint, request: varint, stream: randomId }],
  barrierReply: [
    35,
    { group: varint, request: varint, stream: randomId, index: codec.optional(index), leader: maybeMember },
  ],
  checkpointed: [36, { group: varint, upTo: index }],
  join: [37, { group: varint }],
  snapshotRequest: [38, snapshotRequest],
  snapshotChunk: [39, snapshotChunk],
  snapshotRefused: [40, { shard: u32, transfer: randomId, reason: oneOf(["busy", "unavailable"]) }],
  stateHash: [41, { shard: u32, incarnation: u32, hashes }],
  groupMade: [42, groupMade],
  groupMadeReply: [43, { group: varint, ready: flag }],
  groupDropped: [44, { group: varint }],
  quiesce: [45, { group: varint, term, attempt: positive, last: index }],
  quiesceReply: [46, { group: varint, term, attempt: positive }],
  wake: [47, { group: varint }],
  nodeHeartbeat: [48, { incarnation: randomId }],
  links: [49, { hears: members, reaches: members }],
  stored: [60, { shard: u32, upTo: varint, releasedUpTo: varint, isServing: flag }],
  serviceAppend: [61, { shard: u32, log: u32, rpc: rpcRequest(records) }],
  serviceAppendReply: [62, { shard: u32, log: u32, rpc: rpcResponse(serviceOutcome) }],
  diskWatermark: [63, { ...diskAge, follows: randomId }],
  diskWatermarkSeen: [64, { ...diskAge, alone: flag }],
  wallTime: [65, { wallMs: varint }],
  serviceBatch: [66, { shard: u32, log: u32, batch: keptBytes, token: keptBytes }],
  shardRequest: [72, { shard: u32, rpc: rpcRequest(bytesUpTo(forwardedBytesMax)) }],
  shardReply: [73, { shard: u32, rpc: rpcResponse(replyPart) }],
  patch: [74, { shard: u32, body: bytesUpTo(forwardedBytesMax) }],
  events: [80, { shard: u32, body: bytesUpTo(eventsBytesMax) }],
});
