/** The messages that do not belong to a consensus core: forwards, barriers, membership, state snapshots. */
import { type LogIndex, membersMax, type Term, votersMax } from "@quipu/consensus";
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
import { rpcRequest, rpcResponse } from "./rpc-message.ts";

const { checked, constant, flag, oneOf, struct, u32, varint } = codec;

const records = checked(
  codec.list(keptBytes, peerEntriesMax),
  ({ length }) => length === 0 && "an append without records",
);

const forwardedOperation = codec.union("kind", {
  append: [0, { records }],
  seal: [1, {}],
});

/** At least one record, or a request to seal the log. */
export type ForwardedOperation = codec.ValueOf<typeof forwardedOperation>;

interface Proposed {
  readonly kind: "proposed";
  readonly term: Term;
  readonly first: LogIndex;
  readonly last: LogIndex;
}

/** `last` is written as its distance from `first`. */
const proposed: Codec<Proposed> = {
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

const forwardOutcome = codec.union("kind", {
  proposed: [0, proposed],
  refused: [1, { reason: oneOf(["sealed", "overloaded", "refused"]) }],
});

export type ForwardOutcome = codec.ValueOf<typeof forwardOutcome>;

const serviceOutcome = checked(
  codec.union("kind", {
    appended: [0, { first: positive, last: positive }],
    /** Certainly not in the log, which is sealed. */
    sealed: [1, {}],
    /** Certainly not in the log: the sender may write to the service itself. */
    failed: [2, {}],
    /** It may be in the log. */
    unknown: [3, {}],
  }),
  (outcome) => outcome.kind === "appended" && outcome.last < outcome.first && "an append that ends before it begins",
);

export type ServiceAppendOutcome = codec.ValueOf<typeof serviceOutcome>;

const groupMade = checked(
  struct({
    type: constant("groupMade"),
    group: varint,
    engine: oneOf(groupEngines),
    /** Ascending; at least one. */
    members,
    /** Members that get the log without a vote, ascending. */
    learners: members,
  }),
  ({ members: voters, learners }) => {
    if (voters.length === 0 || voters.length > votersMax) return `a group with ${voters.length} members`;
    const isWrong = voters.length + learners.length > membersMax || learners.some((id) => voters.includes(id));
    return isWrong && "learners that are too many, or vote";
  },
);

const snapshotRequest = checked(
  struct({
    type: constant("snapshotRequest"),
    shard: u32,
    /** Chosen by the sender, new for each transfer; below 2^48. */
    transfer: randomId,
    /** Snapshots of older positions are not useful. */
    atLeast: varint,
    /** To continue a transfer: position, size and checksum of the snapshot. All 0: any snapshot. */
    position: varint,
    totalBytes: varint,
    checksum: u32,
    offset: varint,
  }),
  ({ offset, totalBytes }) => offset > totalBytes && "a request beyond the end of its snapshot",
);

const snapshotChunk = checked(
  struct({
    type: constant("snapshotChunk"),
    shard: u32,
    transfer: randomId,
    position: varint,
    totalBytes: varint,
    /** CRC-32 of the whole snapshot; each frame also has its own. */
    checksum: u32,
    /** The log start: the data with which the log continues after the snapshot, in the format of the sender's engine. */
    logStart: bytesUpTo(logStartBytesMax),
    offset: varint,
    data: bytesUpTo(snapshotChunkBytesMax),
  }),
  ({ offset, data, totalBytes }) => offset + data.length > totalBytes && "a chunk beyond the end of its snapshot",
);

const replyPart = checked(
  struct({ totalBytes: varint, offset: varint, data: bytesUpTo(forwardedBytesMax) }),
  ({ offset, data, totalBytes }) => offset + data.length > totalBytes && "data beyond the end of the reply",
);

/** A part of the reply to a request. The reply is complete when all its bytes have arrived. */
export type ReplyPart = codec.ValueOf<typeof replyPart>;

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

const stateHash = struct({
  /** The hash covers the state after the record at this position. */
  position: varint,
  /** 16 hexadecimal digits, lower case. */
  hash,
});

export type StateHash = codec.ValueOf<typeof stateHash>;

const hashes = checked(
  codec.list(stateHash, stateHashesMax),
  (list) => !isAscending(list.map(({ position }) => position)) && "positions that do not ascend",
);

const diskAge = {
  /** Number of processes that this member has started on the disk; from 1. */
  starts: positive,
  /** Random for each start, below 2^48: distinguishes two starts with the same number. */
  tag: randomId,
  /** Number of durable frames in the write-ahead log. */
  frames: varint,
};

/** The tags are frame types, from 32 on. */
export const nodeCodec = codec.union("type", {
  /** An append or seal of the sender's own replica, which the leader proposes. */
  forward: [
    32,
    {
      group: varint,
      /**
       * Valid only for the leader of this term, so that a late message is not proposed in a later term, after newer ones.
       */
      term,
      /** An ordered stream. */
      rpc: rpcRequest(forwardedOperation),
    },
  ],
  forwardReply: [33, { group: varint, rpc: rpcResponse(forwardOutcome) }],
  /** Asks the leader for a read barrier. */
  barrier: [
    34,
    {
      group: varint,
      /** Unique within the sender's process. */
      request: varint,
      /** Identifies the sender's process; below 2^48. */
      stream: randomId,
    },
  ],
  barrierReply: [
    35,
    {
      group: varint,
      request: varint,
      stream: randomId,
      /**
       * The index that the read must wait for. Undefined if the replying node is not the leader: retry with `leader`, or
       * later.
       */
      index: codec.optional(index),
      leader: maybeMember,
    },
  ],
  /** The sender's synced state store holds the state up to `upTo`. Sent to all members periodically. */
  checkpointed: [36, { group: varint, upTo: index }],
  /**
   * The sender is in no configuration of this group and asks to join, in place of an older member of its node, if there
   * is one.
   */
  join: [37, { group: varint }],
  /** Asks for a chunk of a state snapshot; the receiver creates a snapshot if it has no suitable one. */
  snapshotRequest: [38, snapshotRequest],
  snapshotChunk: [39, snapshotChunk],
  snapshotRefused: [
    40,
    {
      shard: u32,
      transfer: randomId,
      /** `busy`: too many transfers; `unavailable`: there is no snapshot of that position, or the log no longer has it. */
      reason: oneOf(["busy", "unavailable"]),
    },
  ],
  /**
   * Hashes of the sender's replica at positions that all replicas use, and the records that it supports. Sent to all
   * members once per second.
   */
  stateHash: [
    41,
    {
      shard: u32,
      /** The replica's incarnation; reports of an earlier one are obsolete. */
      incarnation: u32,
      /** Ascending by position, so the newest is last. */
      hashes,
    },
  ],
  /** A new group exists, and the receiver is one of its bootstrap voters. Repeated until the group is ready. */
  groupMade: [42, groupMade],
  /** The sender now runs its replica of the group. */
  groupMadeReply: [
    43,
    {
      group: varint,
      /** The group has a leader, and the sender has completed a read up to its commit position. */
      ready: flag,
    },
  ],
  /** The group was abandoned: it is in no log, and never will be. */
  groupDropped: [44, { group: varint }],
  /** The leader has quiesced, and everything up to `last` is committed. Its followers stop their ticks too. */
  quiesce: [
    45,
    {
      group: varint,
      term,
      /** A number from 1 that the reply repeats. */
      attempt: positive,
      last: index,
    },
  ],
  /** The sender has quiesced. Only a leader of version 1.0 waits for this. */
  quiesceReply: [46, { group: varint, term, attempt: positive }],
  /** The sender has left quiescence, and the receiver must do so too. */
  wake: [47, { group: varint }],
  /** The sender's process is alive. Replaces the heartbeats of all quiesced groups. */
  nodeHeartbeat: [
    48,
    {
      /** Identifies the process of a node; below 2^48, and below 2^47 only in version 1.0. */
      incarnation: randomId,
    },
  ],
  /**
   * The members with a direct link to the sender, as of the last few tenths of a second. Never relayed, because its
   * direct arrival is itself information.
   */
  links: [
    49,
    {
      /** Members that the sender hears, ascending. */
      hears: members,
      /** The members in `hears` that also hear the sender. */
      reaches: members,
    },
  ],
  /** The sender's synced store holds the state of the shard up to `upTo`. Sent to all members once per second. */
  stored: [
    60,
    {
      shard: u32,
      upTo: varint,
      /** The sender needs no record up to here. It is below `upTo` while a backup or a standby still reads from it. */
      releasedUpTo: varint,
      /** True if the sender's replica has applied the log and answers clients. */
      isServing: flag,
    },
  ],
  /** An append to a log in a datastore. The shard's leader writes it together with those of all replicas. */
  serviceAppend: [
    61,
    {
      shard: u32,
      /** Identifies a segment of the shard's log: a checksum of its parameters. */
      log: u32,
      /** An ordered stream. Each call has at least one record. */
      rpc: rpcRequest(records),
    },
  ],
  serviceAppendReply: [62, { shard: u32, log: u32, rpc: rpcResponse(serviceOutcome) }],
  /**
   * Reports how far the sender's disk has progressed. All counts only increase on one disk, so a disk that was rolled
   * back is behind the watermark that the receiver remembers.
   */
  diskWatermark: [
    63,
    {
      ...diskAge,
      /** The tag of the sender's last start that the receiver has confirmed, which may be this one; 0 if none yet. */
      follows: randomId,
    },
  ],
  /** The last watermark of the receiver's disk that the sender has stored on its own disk. */
  diskWatermarkSeen: [
    64,
    {
      ...diskAge,
      /**
       * As far as the sender knows, the receiver is the only voter of the cluster, or the only node with a replica of some
       * log.
       */
      alone: flag,
    },
  ],
  /** The sender's wall clock: log time follows the clocks of most voters. */
  wallTime: [
    65,
    {
      /** Milliseconds since the Unix epoch, whole. */
      wallMs: varint,
    },
  ],
  /** A batch that the datastore has acknowledged to the sender. It saves the other replicas from reading it there. */
  serviceBatch: [
    66,
    {
      shard: u32,
      log: u32,
      /** The batch as it is stored. */
      batch: keptBytes,
      /** The service's token for the head after this batch, in UTF-8. */
      token: keptBytes,
    },
  ],
  /** A request from a node without a replica of the shard to a node that has one. */
  shardRequest: [
    72,
    {
      shard: u32,
      /** Independent calls. Their bodies are opaque to this package. */
      rpc: rpcRequest(bytesUpTo(forwardedBytesMax)),
    },
  ],
  shardReply: [73, { shard: u32, rpc: rpcResponse(replyPart) }],
  /** A request for the entries that a damaged file has lost, or its answer. */
  patch: [
    74,
    {
      shard: u32,
      /** Opaque to this package. */
      body: bytesUpTo(forwardedBytesMax),
    },
  ],
  /** A message about the changes of watched keys. Its body is opaque to this package. */
  events: [80, { shard: u32, body: bytesUpTo(eventsBytesMax) }],
});
