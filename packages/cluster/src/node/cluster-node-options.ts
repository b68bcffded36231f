/** Options of a node: its home, its ports, its settings and its callbacks. */
import type { MultiPaxosFailpoint, RaftFailpoint } from "@quipu/consensus";
import type { Clock, Disk, KeyValueStore, Network, QuipuError, Random } from "@quipu/core";
import type {
  ConsensusGroup,
  GroupFailpoint,
  GroupSettings,
  LogletEngine,
  LogFailpoint,
  TornTail,
  VirtualLog,
  VirtualLogFailpoint,
  WriteAheadLogLimits,
} from "@quipu/log";
import type {
  ClusterFailpoint,
  CheckpointerFailpoint,
  CheckpointSettings,
  DivergenceReport,
  PublisherSettings,
  ReplicaLimits,
  ReplicaFailpoint,
  SnapshotSettings,
  WriteGate,
  WriteTimes,
} from "@quipu/shard";
import type { ApplyFailure, CounterFailpoint, MachineOptions } from "@quipu/state";
import type { ClusterBootstrap } from "../backends/node-log.ts";
import type { ServiceBackendOptions } from "../backends/service-backend.ts";
import type { ServiceOf } from "../backends/snapshot-places.ts";

/** Tests only: every layer's deliberate bugs. */
export interface ClusterFailpoints {
  readonly counters?: CounterFailpoint;
  readonly log?: LogFailpoint;
  readonly engine?: GroupFailpoint;
  readonly core?: RaftFailpoint;
  readonly replica?: ReplicaFailpoint;
  readonly checkpointer?: CheckpointerFailpoint;
  readonly cluster?: ClusterFailpoint;
  readonly multiPaxos?: MultiPaxosFailpoint;
  readonly chain?: VirtualLogFailpoint;
}

export interface ClusterNodeSettings {
  readonly wal?: Partial<WriteAheadLogLimits>;
  readonly raft?: Partial<GroupSettings>;
  readonly machine?: Pick<MachineOptions, "idempotencyRefusalRetentionMs" | "beforeApply">;
  readonly replica?: Partial<ReplicaLimits>;
  /** Of commands on shards whose replicas are on other nodes. */
  readonly remoteShard?: Partial<ReplicaLimits>;
  readonly checkpoints?: Partial<CheckpointSettings>;
  readonly snapshots?: Partial<SnapshotSettings>;
  /** Of snapshots in a service. */
  readonly publisher?: Partial<PublisherSettings>;
}

/** A node of a cluster, alone or with others: logs and registers are on the disks of the cluster's nodes. */
export interface ClusterMember {
  /** Rooted in the data directory. */
  readonly disk: Disk;
  /** Undefined: this node is alone, and no other can come as long as this process lives. */
  readonly network?: Network;
  /** Below 2^48. */
  readonly cluster: number;
  /** 1 .. 1023, unique in the cluster. */
  readonly node: number;
  /** Used only where the disk has no identity yet. */
  readonly bootstrap: ClusterBootstrap;
  readonly backend?: undefined;
}

/** A node in front of a service that has the log, its chain and the numbers of the nodes. */
export interface ServiceMember {
  readonly backend: ServiceBackendOptions;
}

export type ClusterNodeOptions = NodeOptions & (ClusterMember | ServiceMember);

/** What every node needs. */
export interface NodeOptions {
  readonly store: KeyValueStore;
  readonly clock: Clock;
  readonly random: Random;
  readonly settings?: ClusterNodeSettings;
  /** Of a cluster that is bootstrapped by this start: what keeps its log at first; raft by default. */
  readonly initialEngine?: string;
  /**
   * Of a cluster that is bootstrapped by this start: into how many shards its slots are divided; one by default. Of any other: how
   * many it has to have.
   */
  readonly shards?: number;
  /** Of a cluster that is bootstrapped by this start: how many replicas a shard has in a cluster with more nodes; 1, 3, 5 or 7. */
  readonly replicas?: number;
  /** Engines beside those that every cluster has: external services, by name. */
  readonly engines?: Readonly<Record<string, LogletEngine>>;
  /** Whether the owner may archive the logs as soon as the node serves. They are kept until then. */
  readonly isArchived?: () => boolean;
  /** For snapshots beside a log that a service keeps for fewer than three nodes; undefined: there are none. */
  readonly serviceOf?: ServiceOf;
  /** For people: a service that keeps a log is away, and is waited for. */
  readonly onWaiting?: (cause: QuipuError) => void;
  /** A snapshot could not be published, for now; the log is not trimmed meanwhile. */
  readonly onPublishFailure?: (error: QuipuError) => void;
  /** See {@link CheckpointerOptions}. */
  readonly isStoreMissing?: () => boolean;
  readonly onGivenUp?: (error: QuipuError) => void;
  /** A broken invariant or a failed disk: the owner ends the process without stopping the node. */
  readonly onFatal: (error: unknown) => void;
  readonly failpoints?: ClusterFailpoints;
  /** For the simulator: between the log of a shard and its replica. Passes on `replication`. */
  readonly observeLog?: (log: VirtualLog, shard: number) => VirtualLog;
  /** For the simulator: after every step of a group. */
  readonly observeGroup?: (group: number, raft: ConsensusGroup) => void;
  /** The highest feature level understood; tests stand in for other versions with it. */
  readonly featureLevelMax?: number;
  /** The log is open, and was damaged: why this node came back under a new generation. Before a quorum is waited for. */
  readonly onDamage?: (text: string) => void;
  /** The log ended in a frame that was being written when the process or the machine stopped: for logs. */
  readonly onTornTail?: (torn: TornTail) => void;
  /** Replicas were found to differ: for logs and metrics. */
  readonly onDivergence?: (report: DivergenceReport) => void;
  /** Applying a record has thrown, and the replica of the shard has stopped: for logs. Absent: that is fatal. */
  readonly onApplyFailure?: (shard: number, failure: ApplyFailure) => void;
  /** Closed while another cluster has taken over from this one. */
  readonly gate?: WriteGate;
  /** For metrics: takes the times of writes, of all shards. */
  readonly writeTimes?: WriteTimes;
  /** A shard has loaded its state and replayed its log. Called in each life of its replica, before it serves. */
  readonly recovered?: (shard: number) => void;
}
