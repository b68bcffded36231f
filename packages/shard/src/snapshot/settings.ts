/** Limits and timeouts of state snapshots, each with its reason, and the network interface that both sides use. */
import type { MemberId } from "@quipu/consensus";
import type { PeerMessage } from "@quipu/protocol";

export interface SnapshotSettings {
  /** Snapshots kept for other members at the same time: the newest, and one whose transfer began earlier. */
  readonly snapshotsMax: number;
  /** Members served at the same time; a further one gets the answer "busy". */
  readonly transfersMax: number;
  /** A member that has sent no request for this long has finished, or uses another source. */
  readonly idleMs: number;
  /** Size of a chunk: some milliseconds on a slow network, and far below the limit of a peer frame. */
  readonly chunkBytes: number;
  /**
   * Chunks requested at the same time: enough to use a network with a round trip of 10 ms, and a limit on the data in
   * flight.
   */
  readonly windowChunks: number;
  /** A chunk that has not arrived after this time is requested again. */
  readonly chunkTimeoutMs: number;
  /**
   * If a member sends nothing for this long, the fetcher turns to another. The member may have to create the snapshot
   * first.
   */
  readonly peerTimeoutMs: number;
  /**
   * While a member fetches a snapshot, the log after it is kept, up to this many bytes of records, so that the member
   * can continue from there. Otherwise, a transfer that takes longer than the pause between two checkpoints would never
   * succeed.
   */
  readonly heldLogBytesMax: number;
}

const mebibyte = 1024 * 1024;

export const defaultSnapshotSettings: SnapshotSettings = {
  snapshotsMax: 2,
  transfersMax: 8,
  idleMs: 30_000,
  chunkBytes: 256 * 1024,
  windowChunks: 8,
  chunkTimeoutMs: 1_000,
  peerTimeoutMs: 5_000,
  // Half of the log that the raft engine keeps for a follower.
  heldLogBytesMax: 128 * mebibyte,
};

export type ShardMessageType =
  | "snapshotRequest"
  | "snapshotChunk"
  | "snapshotRefused"
  | "patch"
  | "stateHash"
  | "stored"
  | "serviceAppend"
  | "serviceAppendReply"
  | "serviceBatch"
  | "events"
  | "shardRequest"
  | "shardReply";

/** A shard's part of the node's peer connections. It carries snapshots, hashes, forwarded requests and events. */
export interface ShardLink {
  readonly member: MemberId;
  /** Other members that are currently reachable. */
  peers(): readonly MemberId[];
  /** The members to which this node periodically reports its state. */
  near(): readonly MemberId[];
  /** Sends a message; it may be lost. */
  send(to: MemberId, message: PeerMessage): void;
  handle<Type extends ShardMessageType>(
    type: Type,
    handler: (from: MemberId, message: Extract<PeerMessage, { readonly type: Type }>) => void,
  ): void;
}

/** The part of a link over which a replica fetches snapshots. */
export interface SnapshotLink extends Pick<ShardLink, "member" | "peers" | "send" | "handle"> {
  /** Called when the bytes of a transfer do not match their checksums. */
  onDamaged?(transfer: number): void;
  /** Returns true if a state at this position or later is on offer. */
  readonly hasSnapshotAt?: (position: number) => boolean;
  /** Resolves to true if a new replica could get a state from here. It reads that state. */
  hasIntactState?(): Promise<boolean>;
}
