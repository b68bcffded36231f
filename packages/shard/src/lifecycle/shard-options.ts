/** What one shard on one node stands on. */
import type { MemberId } from "@quipu/consensus";
import type { Clock, KeyValueStore, QuipuError, Random } from "@quipu/core";
import type { VirtualLog } from "@quipu/log";
import type { ApplyFailure, CounterMachine, MachineOptions } from "@quipu/state";
import type { DivergenceReport } from "../agreement/agreement.ts";
import type { CheckpointSettings } from "../checkpoint/checkpointer.ts";
import type { ReplicaLimits } from "../common/limits.ts";
import type {
  CheckpointerFailpoint,
  ForwardingFailpoint,
  ReplicaFailpoint,
  ShardFailpoint,
} from "../common/failpoint.ts";
import type { ForwardingLimits } from "../replica/forwarding-limits.ts";
import type { GroupCommit } from "../replica/group-commit.ts";
import type { VotersClocks } from "../replica/log-clock.ts";
import type { WriterIdentity } from "../replica/replica-options.ts";
import type { SplitApplied } from "../replica/taken-back.ts";
import type { VoidedCommands } from "../replica/voided-commands.ts";
import type { WriteGate } from "../requests/write-gate.ts";
import type { WriteTimes } from "../requests/write-times.ts";
import type { SnapshotLink, SnapshotSettings } from "../snapshot/settings.ts";

/** What the node does when a shard is split (decision 0041). */
export interface ShardSplits {
  /**
   * Of a shard whose state is not in the store: the one that a replica of this node makes when it splits another shard. Undefined: none
   * does, so another node has it.
   */
  readonly born: () => Promise<CounterMachine | undefined>;
  /** The replica has applied a split. */
  readonly applied: (applied: SplitApplied) => void;
  /** A replica is about to serve, or to replay the log, with a state of this epoch. Resolves when the node knows the splits up to there. */
  readonly reached: (epoch: number, isServing: boolean) => Promise<void>;
  /** The other half of the state is in no store yet, so this half must not go there either. */
  readonly isHeld: () => boolean;
}

export interface ShardOptions {
  readonly shard: number;
  readonly log: VirtualLog;
  readonly store: KeyValueStore;
  readonly clock: Clock;
  readonly random: Random;
  readonly link: SnapshotLink;
  /** Who the next replica is to the log: raised, above `above` too, and durable before it resolves. */
  readonly nextIdentity: (above?: number) => Promise<WriterIdentity>;
  /**
   * True as long as the cluster has no other node: then no other node writes to the log, or has to understand what is in it. When that
   * changes, the owner calls {@link Shard.share}. Absent: there are other nodes.
   */
  readonly isAlone?: () => boolean;
  readonly machine?: MachineOptions;
  /** Replicas were found to differ: for logs and metrics. What has to be done about it the shard does by itself. */
  readonly onDivergence?: (report: DivergenceReport) => void;
  readonly replica?: Partial<ReplicaLimits>;
  /** Of all shards of the node. */
  readonly groupCommit?: GroupCommit;
  readonly gate?: WriteGate;
  /** Of all shards of the node, for metrics. */
  readonly writeTimes?: WriteTimes;
  /** Each record that this replica has applied. */
  readonly onRecord?: (record: Uint8Array) => unknown;
  /** Of the node's cluster. */
  readonly votersClocks?: VotersClocks;
  readonly checkpoints?: Partial<CheckpointSettings>;
  /** See {@link CheckpointerOptions}. */
  readonly isStoreMissing?: () => boolean;
  readonly onGivenUp?: (error: QuipuError) => void;
  /** The log is not trimmed above this for now, whatever the nodes have. */
  readonly trimLimit?: () => number;
  readonly snapshots?: Partial<SnapshotSettings>;
  /** Who leads the log of a shard, as far as this node knows. */
  readonly leaderOf?: (shard: number) => MemberId | undefined;
  /** What this node does for nodes without a replica of the shard. */
  readonly host?: Partial<ForwardingLimits>;
  /** In each life: the state is loaded and the log replayed, before anybody is served. */
  readonly recovered?: (shard: number) => void;
  /** Absent: the shard is never split, nor made by a split. */
  readonly splits?: ShardSplits;
  /** Of the cluster. Absent: there are none. */
  readonly voided?: VoidedCommands;
  /** The machine has thrown, and the replica has stopped: for logs. The shard goes on by itself when it can. */
  readonly onApplyFailure?: (shard: number, failure: ApplyFailure) => void;
  /** A broken invariant or a failed disk: the owner ends the process. The shard has already stopped. */
  readonly onFatal: (error: unknown) => void;
  /** Tests only. */
  readonly failpoint?: ShardFailpoint;
  readonly replicaFailpoint?: ReplicaFailpoint;
  readonly checkpointerFailpoint?: CheckpointerFailpoint;
  readonly forwardingFailpoint?: ForwardingFailpoint;
}
