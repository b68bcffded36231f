/**
 * The messages between the nodes of a cluster (port 7381): consensus, appends and reads through the leader, trimming,
 * membership, state snapshots. Any message may be lost, repeated, late or out of order, and receivers must handle that.
 */
import type { LogIndex, MemberId, PaxosMessage, RaftMessage, ReplyReason, Term } from "@quipu/consensus";
import type { GroupEngine } from "./group-state.ts";
import type { RpcRequest, RpcResponse } from "./rpc-message.ts";

export type PeerMessage =
  | RaftPeerMessage
  | PaxosPeerMessage
  | Forward
  | ForwardReply
  | Barrier
  | BarrierReply
  | Checkpointed
  | Join
  | Quiescence
  | QuiesceReply
  | Wake
  | NodeHeartbeat
  | WallTime
  | Links
  | GroupMade
  | GroupMadeReply
  | GroupDropped
  | SnapshotRequest
  | SnapshotChunk
  | SnapshotRefused
  | PatchMessage
  | StateHashes
  | Stored
  | DiskWatermark
  | DiskWatermarkSeen
  | ServiceAppend
  | ServiceAppendReply
  | ServiceBatch
  | ShardRequest
  | ShardReply
  | EventsMessage;

/** One message of one Raft group. */
export interface RaftPeerMessage {
  readonly type: "raft";
  readonly group: number;
  readonly message: RaftMessage;
}

/** One message of one Multi-Paxos group. */
export interface PaxosPeerMessage {
  readonly type: "paxos";
  readonly group: number;
  readonly message: PaxosMessage;
}

/** An append or seal of the sender's own replica, which the leader proposes. */
export interface Forward {
  readonly type: "forward";
  readonly group: number;
  /**
   * Valid only for the leader of this term, so that a late message is not proposed in a later term, after newer ones.
   */
  readonly term: Term;
  /** An ordered stream. */
  readonly rpc: RpcRequest<ForwardedOperation>;
}

/** At least one record, or a request to seal the log. */
export type ForwardedOperation =
  | { readonly kind: "append"; readonly records: readonly Uint8Array[] }
  | { readonly kind: "seal" };

export interface ForwardReply {
  readonly type: "forwardReply";
  readonly group: number;
  readonly rpc: RpcResponse<ForwardOutcome>;
}

export type ForwardOutcome =
  | { readonly kind: "proposed"; readonly term: Term; readonly first: LogIndex; readonly last: LogIndex }
  | { readonly kind: "refused"; readonly reason: Exclude<ReplyReason, "dropped"> };

/** Asks the leader for a read barrier. */
export interface Barrier {
  readonly type: "barrier";
  readonly group: number;
  /** Unique within the sender's process. */
  readonly request: number;
  /** Identifies the sender's process; below 2^48. */
  readonly stream: number;
}

export interface BarrierReply {
  readonly type: "barrierReply";
  readonly group: number;
  readonly request: number;
  readonly stream: number;
  /**
   * The index that the read must wait for. Undefined if the replying node is not the leader: retry with `leader`, or
   * later.
   */
  readonly index: LogIndex | undefined;
  readonly leader: MemberId | undefined;
}

/** The sender's synced state store holds the state up to `upTo`. Sent to all members periodically. */
export interface Checkpointed {
  readonly type: "checkpointed";
  readonly group: number;
  readonly upTo: LogIndex;
}

/**
 * The sender is in no configuration of this group and asks to join, in place of an older member of its node, if there
 * is one.
 */
export interface Join {
  readonly type: "join";
  readonly group: number;
}

/** The leader has quiesced, and everything up to `last` is committed. Its followers stop their ticks too. */
export interface Quiescence {
  readonly type: "quiesce";
  readonly group: number;
  readonly term: Term;
  /** A number from 1 that the reply repeats. */
  readonly attempt: number;
  readonly last: LogIndex;
}

/** The sender has quiesced. Only a leader of version 1.0 waits for this. */
export interface QuiesceReply {
  readonly type: "quiesceReply";
  readonly group: number;
  readonly term: Term;
  readonly attempt: number;
}

/** The sender has left quiescence, and the receiver must do so too. */
export interface Wake {
  readonly type: "wake";
  readonly group: number;
}

/** The sender's process is alive. Replaces the heartbeats of all quiesced groups. */
export interface NodeHeartbeat {
  readonly type: "nodeHeartbeat";
  /** Identifies the process of a node; below 2^48, and below 2^47 only in version 1.0. */
  readonly incarnation: number;
}

/** The sender's wall clock: log time follows the clocks of most voters. */
export interface WallTime {
  readonly type: "wallTime";
  /** Milliseconds since the Unix epoch, whole. */
  readonly wallMs: number;
}

/**
 * The members with a direct link to the sender, as of the last few tenths of a second. Never relayed, because its
 * direct arrival is itself information.
 */
export interface Links {
  readonly type: "links";
  /** Members that the sender hears, ascending. */
  readonly hears: readonly MemberId[];
  /** The members in `hears` that also hear the sender. */
  readonly reaches: readonly MemberId[];
}

/** A new group exists, and the receiver is one of its bootstrap voters. Repeated until the group is ready. */
export interface GroupMade {
  readonly type: "groupMade";
  readonly group: number;
  readonly engine: GroupEngine;
  /** Ascending; at least one. */
  readonly members: readonly MemberId[];
  /** Members that get the log without a vote, ascending. */
  readonly learners: readonly MemberId[];
}

/** The sender now runs its replica of the group. */
export interface GroupMadeReply {
  readonly type: "groupMadeReply";
  readonly group: number;
  /** The group has a leader, and the sender has completed a read up to its commit position. */
  readonly ready: boolean;
}

/** The group was abandoned: it is in no log, and never will be. */
export interface GroupDropped {
  readonly type: "groupDropped";
  readonly group: number;
}

/** Asks for a chunk of a state snapshot; the receiver creates a snapshot if it has no suitable one. */
export interface SnapshotRequest {
  readonly type: "snapshotRequest";
  readonly shard: number;
  /** Chosen by the sender, new for each transfer; below 2^48. */
  readonly transfer: number;
  /** Snapshots of older positions are not useful. */
  readonly atLeast: number;
  /** To continue a transfer: position, size and checksum of the snapshot. All 0: any snapshot. */
  readonly position: number;
  readonly totalBytes: number;
  readonly checksum: number;
  readonly offset: number;
}

export interface SnapshotChunk {
  readonly type: "snapshotChunk";
  readonly shard: number;
  readonly transfer: number;
  readonly position: number;
  readonly totalBytes: number;
  /** CRC-32 of the whole snapshot; each frame also has its own. */
  readonly checksum: number;
  /** The log start: the data with which the log continues after the snapshot, in the format of the sender's engine. */
  readonly logStart: Uint8Array;
  readonly offset: number;
  readonly data: Uint8Array;
}

export interface SnapshotRefused {
  readonly type: "snapshotRefused";
  readonly shard: number;
  readonly transfer: number;
  /** `busy`: too many transfers; `unavailable`: there is no snapshot of that position, or the log no longer has it. */
  readonly reason: "busy" | "unavailable";
}

/** A request for the entries that a damaged file has lost, or its answer. */
interface PatchMessage {
  readonly type: "patch";
  readonly shard: number;
  /** Opaque to this package. */
  readonly body: Uint8Array;
}

/**
 * Hashes of the sender's replica at positions that all replicas use, and the records that it supports. Sent to all
 * members once per second.
 */
export interface StateHashes {
  readonly type: "stateHash";
  readonly shard: number;
  /** The replica's incarnation; reports of an earlier one are obsolete. */
  readonly incarnation: number;
  /** Ascending by position, so the newest is last. */
  readonly hashes: readonly StateHash[];
}

export interface StateHash {
  /** The hash covers the state after the record at this position. */
  readonly position: number;
  /** 16 hexadecimal digits, lower case. */
  readonly hash: string;
}

/** The sender's synced store holds the state of the shard up to `upTo`. Sent to all members once per second. */
export interface Stored {
  readonly type: "stored";
  readonly shard: number;
  readonly upTo: number;
  /** The sender needs no record up to here. It is below `upTo` while a backup or a standby still reads from it. */
  readonly releasedUpTo: number;
  /** True if the sender's replica has applied the log and answers clients. */
  readonly isServing: boolean;
}

/**
 * Reports how far the sender's disk has progressed. All counts only increase on one disk, so a disk that was rolled
 * back is behind the watermark that the receiver remembers.
 */
export interface DiskWatermark {
  readonly type: "diskWatermark";
  /** Number of processes that this member has started on the disk; from 1. */
  readonly starts: number;
  /** Random for each start, below 2^48: distinguishes two starts with the same number. */
  readonly tag: number;
  /** Number of durable frames in the write-ahead log. */
  readonly frames: number;
  /** The tag of the sender's last start that the receiver has confirmed; 0 if it has confirmed none yet. */
  readonly follows: number;
}

/** The last watermark of the receiver's disk that the sender has stored on its own disk. */
export interface DiskWatermarkSeen {
  readonly type: "diskWatermarkSeen";
  readonly starts: number;
  readonly tag: number;
  readonly frames: number;
  /**
   * As far as the sender knows, the receiver is the only voter of the cluster, or the only node with a replica of some
   * log.
   */
  readonly alone: boolean;
}

/** An append to a log in a datastore. The shard's leader writes it together with those of all replicas. */
export interface ServiceAppend {
  readonly type: "serviceAppend";
  readonly shard: number;
  /** Identifies a segment of the shard's log: a checksum of its parameters. */
  readonly log: number;
  /** An ordered stream. Each call has at least one record. */
  readonly rpc: RpcRequest<readonly Uint8Array[]>;
}

export interface ServiceAppendReply {
  readonly type: "serviceAppendReply";
  readonly shard: number;
  readonly log: number;
  readonly rpc: RpcResponse<ServiceAppendOutcome>;
}

/** A batch that the datastore has acknowledged to the sender. It saves the other replicas from reading it there. */
export interface ServiceBatch {
  readonly type: "serviceBatch";
  readonly shard: number;
  readonly log: number;
  /** The batch as it is stored. */
  readonly batch: Uint8Array;
  /** The service's token for the head after this batch, in UTF-8. */
  readonly token: Uint8Array;
}

export type ServiceAppendOutcome =
  | { readonly kind: "appended"; readonly first: number; readonly last: number }
  /** Certainly not in the log, which is sealed. */
  | { readonly kind: "sealed" }
  /** Certainly not in the log: the sender may write to the service itself. */
  | { readonly kind: "failed" }
  /** It may be in the log. */
  | { readonly kind: "unknown" };

/** A request from a node without a replica of the shard to a node that has one. */
export interface ShardRequest {
  readonly type: "shardRequest";
  readonly shard: number;
  /** Independent calls. Their bodies are opaque to this package. */
  readonly rpc: RpcRequest<Uint8Array>;
}

export interface ShardReply {
  readonly type: "shardReply";
  readonly shard: number;
  readonly rpc: RpcResponse<ReplyPart>;
}

/** A part of the reply to a request. The reply is complete when all its bytes have arrived. */
export interface ReplyPart {
  readonly totalBytes: number;
  readonly offset: number;
  readonly data: Uint8Array;
}

/** A message about the changes of watched keys. Its body is opaque to this package. */
interface EventsMessage {
  readonly type: "events";
  readonly shard: number;
  readonly body: Uint8Array;
}
