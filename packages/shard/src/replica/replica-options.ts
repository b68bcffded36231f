/** The dependencies, callbacks and statistics of a replica. */
import type { Clock, Lsn } from "@quipu/core";
import type { VirtualLog } from "@quipu/log";
import type { ApplyFailure, CounterMachine } from "@quipu/state";
import type { ClusterFailpoint } from "../common/failpoint.ts";
import type { ReplicaLimits } from "../common/limits.ts";
import type { WriteGate } from "../requests/write-gate.ts";
import type { WriteTimes } from "../requests/write-times.ts";
import type { ForwardingLimits } from "./forwarding-limits.ts";
import type { ClockDoubt, NodeTime, TimeSource, VotersClocks } from "./log-clock.ts";
import type { SplitApplied, ReturnedRequest } from "./returned-requests.ts";
import { type ShardMerge } from "@quipu/routing";

export interface WriterIdentity {
  /** This node, unique in the cluster for ever. */
  readonly node: number;
  /**
   * Raised and made durable at each start, so that record numbers can begin at 1 again without colliding with old ones.
   */
  readonly incarnation: number;
  /** True if the node has no replica of the shard. */
  readonly isRemote?: boolean;
}

export interface ReplicaOptions {
  readonly log: VirtualLog;
  /** The state machine, loaded from the state store or new. The replica is its only writer from here on. */
  readonly machine: CounterMachine;
  readonly clock: Clock;
  /** The source of log time, if that is not `clock`. */
  readonly timeSource?: TimeSource;
  readonly identity: WriterIdentity;
  /**
   * Resolves to a durable identity with an incarnation higher than `above`. Called if the log already has the
   * incarnation of `identity` or a later one, because the node's metadata file is an older copy than its log.
   * If absent, that case is a broken invariant.
   */
  readonly raiseIncarnation?: (above: number) => Promise<WriterIdentity>;
  readonly limits?: Partial<ReplicaLimits> | undefined;
  /** The limits on the outcomes that the replica remembers for nodes without a replica. */
  readonly forwardingLimits?: Partial<ForwardingLimits> | undefined;
  /** The seed for the hash tables of open batches, unknown to clients. Affects only speed. */
  readonly seed?: number;
  /** The node's write gate. If absent, writes are always admitted. */
  readonly gate?: WriteGate | undefined;
  /** The write latency metrics that all shards of the node share. If absent, writes are not timed. */
  readonly writeTimes?: WriteTimes | undefined;
  /**
   * True if other nodes append to this log too. Timestamps then take their clocks into account, and only one node needs
   * to write each tick.
   */
  readonly isShared?: boolean;
  /** The wall clocks of the other nodes. If absent, log time follows this node's own clock. */
  readonly votersClocks?: VotersClocks | undefined;
  readonly latest?: NodeTime | undefined;
  /**
   * Returns the feature level of the cluster. The next record raises the shard to it, and commands above it are refused.
   * If absent, it is the highest level that the machine understands.
   */
  readonly featureLevel?: (() => number) | undefined;
  /**
   * Called if the log was trimmed past the applied position. The replica has stopped, and the owner fetches a state
   * snapshot. If absent, a gap is a broken invariant, because no other node has the state.
   */
  readonly onGap?: (trimmedUpTo: Lsn) => void;
  /** Returns true if a snapshot at this position or later exists. Until then, the replica waits before a damaged record. */
  readonly hasSnapshotAt?: ((position: number) => boolean) | undefined;
  /**
   * Called when the shard was split. The owner resends the requests that were in flight, and opens the new shard. If
   * absent, callers get an error that tells them to retry.
   */
  readonly onSplit?: ((applied: SplitApplied) => void) | undefined;
  /** Called when a merge has frozen the shard or given it more slots, with the requests that were in flight. */
  readonly onMerge?: ((merge: ShardMerge, returned: readonly ReturnedRequest[]) => void) | undefined;
  /** Called after each record, whether or not it changed anything. */
  readonly onApplied?: (position: Lsn) => void;
  /** Called with each record that was applied. */
  readonly onRecord?: ((record: Uint8Array) => unknown) | undefined;
  /** Adds the marks of voided commands to a record from the log. */
  readonly markVoided?: ((position: Lsn, record: Uint8Array) => Uint8Array) | undefined;
  /**
   * Called if the machine has thrown. The replica has stopped, and its state must not be stored. If absent, such a
   * failure is fatal.
   */
  readonly onApplyFailure?: (failure: ApplyFailure) => void;
  /**
   * Called if other nodes write to the log too, and the state is not the one that a record names. The replica has
   * stopped, and its state must not be stored. Otherwise, or if absent, such a difference is fatal.
   */
  readonly onMismatch?: (failure: ApplyFailure) => void;
  /** Returns the newest position at which a majority of the replicas had this replica's state. Default: none. */
  readonly agreedUpTo?: () => number;
  /** Called for a broken invariant or a lost log. The replica has already stopped, and the owner ends the process. */
  readonly onFatal: (error: unknown) => void;
  /** Tests only. */
  readonly failpoint?: ClusterFailpoint | undefined;
}

export interface ReplicaStatistics {
  readonly queuedBytes: number;
  readonly queuedItems: number;
  /** The number of commands of this node's callers that were answered. */
  readonly commandsAnswered: number;
  readonly recordsApplied: number;
  readonly recordBytesApplied: number;
  /** Set if the wall clock is ahead of log time. */
  readonly clockDoubt: ClockDoubt | undefined;
  /** The wall clock minus log time. Negative if the wall clock is behind. */
  readonly clockOffsetMs: number;
}
