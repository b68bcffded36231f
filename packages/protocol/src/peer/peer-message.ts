/**
 * The messages between the nodes of a cluster (port 7381): consensus, appends and reads through the leader, trimming,
 * membership, state snapshots. Any message may be lost, repeated, late or out of order, and receivers must handle that.
 */
import type { PaxosMessage, RaftMessage } from "@quipu/consensus";
import type { codec } from "@quipu/core";
import type { nodeCodec } from "./node-codec.ts";

export type PeerMessage = RaftPeerMessage | PaxosPeerMessage | NodeMessage;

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

/** Any other message. `nodeCodec` describes each of them. */
export type NodeMessage = codec.ValueOf<typeof nodeCodec>;

type Message<Type extends NodeMessage["type"]> = Extract<NodeMessage, { readonly type: Type }>;

export type Forward = Message<"forward">;
export type ForwardReply = Message<"forwardReply">;
export type Barrier = Message<"barrier">;
export type BarrierReply = Message<"barrierReply">;
export type Checkpointed = Message<"checkpointed">;
export type Quiescence = Message<"quiesce">;
export type Links = Message<"links">;
export type GroupMade = Message<"groupMade">;
export type GroupMadeReply = Message<"groupMadeReply">;
export type GroupDropped = Message<"groupDropped">;
export type SnapshotRequest = Message<"snapshotRequest">;
export type SnapshotChunk = Message<"snapshotChunk">;
export type SnapshotRefused = Message<"snapshotRefused">;
export type StateHashes = Message<"stateHash">;
export type Stored = Message<"stored">;
export type DiskWatermark = Message<"diskWatermark">;
export type DiskWatermarkSeen = Message<"diskWatermarkSeen">;
export type ServiceAppend = Message<"serviceAppend">;
export type ServiceAppendReply = Message<"serviceAppendReply">;
export type ServiceBatch = Message<"serviceBatch">;
export type ShardReply = Message<"shardReply">;
