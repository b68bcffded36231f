/**
 * The options of a node (its log backend, ports, settings and callbacks), and those of its shards that follow from
 * them.
 */
import type { MemberId } from "@quipu/consensus";
import type { Clock, Disk, Network, QuipuError, Random } from "@quipu/core";
import type {
  ConsensusGroup,
  GroupFailpoints,
  GroupSettings,
  LogFailpoint,
  TornTail,
  VirtualLog,
  VirtualLogFailpoint,
  WriteAheadLogLimits,
} from "@quipu/log";
import type {
  CheckpointSettings,
  ClusterFailpoint,
  ControllerMonitor,
  DivergenceReport,
  ReplicaLimits,
  ShardOptions,
  SnapshotSettings,
  WriteGate,
  WriteTimes,
} from "@quipu/shard";
import type { ApplyFailure, CounterFailpoint, MachineOptions } from "@quipu/state";
import type { StateStore } from "@quipu/store";
import type { ClusterBootstrap } from "../backends/node-log.ts";
import type { PublishingSettings } from "../controllers/checkpoint-publisher.ts";
import type { MergeSettings } from "../controllers/merge-controller.ts";
import { datastoreReplicaLimits } from "../datastore/datastore-backend.ts";
import type { Datastore } from "../datastore/datastore.ts";
import type { Membership } from "../datastore/membership.ts";

/** Tests only: the failpoints of every layer. */
export interface ClusterFailpoints extends GroupFailpoints {
  readonly counters?: CounterFailpoint;
  readonly log?: LogFailpoint;
  readonly cluster?: ClusterFailpoint;
  readonly chain?: VirtualLogFailpoint;
}

export interface ClusterNodeSettings {
  readonly wal?: Partial<WriteAheadLogLimits>;
  readonly raft?: Partial<GroupSettings>;
  readonly machine?: Omit<MachineOptions, "seed" | "failpoint" | "featureLevelMax">;
  readonly replica?: Partial<ReplicaLimits>;
  /** The limits for commands that other nodes forward to this one. */
  readonly forwarding?: ShardOptions["forwardingLimits"];
  readonly checkpoints?: Partial<CheckpointSettings>;
  readonly snapshots?: Partial<SnapshotSettings>;
  /** The settings for publishing checkpoints in a datastore. */
  readonly publisher?: Partial<PublishingSettings>;
  readonly merges?: MergeSettings;
}

/**
 * The options of a node of a cluster, alone or with others. Its logs and registers are on the disks of the cluster's
 * nodes.
 */
export interface ClusterMember {
  /** The disk, rooted in the data directory. */
  readonly disk: Disk;
  /** The network to other nodes. Undefined if this node is alone and no other can join while this process runs. */
  readonly network?: Network;
  /** The id of the cluster, below 2^48. */
  readonly cluster: number;
  /** The node's number: from 1 to 1023, and unique in the cluster. */
  readonly node: number;
  /** Used only if the disk has no identity yet. */
  readonly bootstrap: ClusterBootstrap;
  /** True if a member reports that it is sick. It then gets no leaderships, and does not count as running. */
  readonly isSick?: ((member: MemberId) => boolean) | undefined;
  /** True if a member has dropped out because it is full. A learner then takes its vote. */
  readonly hasDroppedOut?: ((member: MemberId) => boolean) | undefined;
  readonly datastore?: undefined;
}

/** The options of a node that has entered the cluster in a datastore. */
export interface DatastoreMember extends Pick<ClusterMember, "cluster" | "node" | "isSick"> {
  readonly datastore: Datastore;
  readonly membership: Membership;
  readonly network: Network;
  readonly archiving: DatastoreArchiving;
}

/** What the archive of a node needs to know about its datastore. */
export interface DatastoreArchiving {
  readonly datastore: Datastore;
  /** The number under which the node reports to the archive. */
  readonly seat: number;
  /** True if no other node was registered when this one entered. */
  readonly wasFirst: boolean;
  /** Ends the node because the archive has changes that the datastore lacks. Resolves to the error for the operator. */
  readonly onOtherHistory: (evidence: string) => Promise<Error>;
}

export type ClusterNodeOptions = NodeOptions & (ClusterMember | DatastoreMember);

/** The options that both kinds of nodes have. */
export interface NodeOptions {
  readonly store: StateStore;
  readonly clock: Clock;
  readonly random: Random;
  readonly settings?: ClusterNodeSettings;
  /** Returns true if the machine's uptime confirms a wall clock with this offset from the monotonic clock. */
  readonly isClockConfirmed?: (wallOffsetMs: number) => boolean;
  /** The first engine of the logs, if this start bootstraps the cluster. Default: raft. */
  readonly initialEngine?: string;
  /**
   * The number of shards. A new cluster is created with this many (default: one); an existing cluster must have this
   * many.
   */
  readonly shards?: number;
  /**
   * The number of replicas of a shard once there are more nodes than that: 1, 3, 5 or 7. Used only if this start
   * bootstraps the cluster.
   */
  readonly replicas?: number;
  /** True if the owner may start archiving the logs once the node serves. The logs are not trimmed until then. */
  readonly isArchived?: () => boolean;
  /** Gets the failures of the node's controllers. */
  readonly monitor?: ControllerMonitor | undefined;
  /** See {@link CheckpointerOptions}. */
  readonly isStoreMissing?: () => boolean;
  readonly onGivenUp?: (error: QuipuError) => void;
  /** Called on a broken invariant or a failed disk. The owner must end the process without stopping the node. */
  readonly onFatal: (error: unknown) => void;
  readonly failpoints?: ClusterFailpoints;
  /** For the simulator: wraps the log of a shard before its replica gets it. The wrapper must pass on `replication`. */
  readonly observeLog?: (log: VirtualLog, shard: number) => VirtualLog;
  /** For the simulator: called after every step of a group. */
  readonly observeGroup?: (group: number, raft: ConsensusGroup) => void;
  /** The highest feature level that the node understands. Tests set it to imitate other versions. */
  readonly featureLevelMax?: number | undefined;
  /**
   * Called with the damage that makes this node rejoin under a new generation, after the log is open and before waiting
   * for a quorum.
   */
  readonly onDamage?: (text: string) => void;
  /** For logging: called if the log ended in a frame that was being written when the process or the machine stopped. */
  readonly onTornTail?: (torn: TornTail) => void;
  /** Called if the write-ahead log was damaged at the start, and the copy from its last stop has replaced it. */
  readonly onLogRestored?: (damage: string) => void;
  /** For logging and metrics: called when replicas are found to differ. */
  readonly onDivergence?: (report: DivergenceReport) => void;
  /**
   * For logging: called when applying a record has thrown and the shard's replica has stopped. If absent, such a
   * failure is fatal.
   */
  readonly onApplyFailure?: (shard: number, failure: ApplyFailure) => void;
  /** Refuses writes while a standby has been promoted in place of this cluster. */
  readonly gate?: WriteGate;
  /** For metrics: records the durations of writes on all shards. */
  readonly writeTimes?: WriteTimes;
  /**
   * Called when a shard has loaded its state and replayed its log: in each incarnation of its replica, before it
   * serves.
   */
  readonly recovered?: (shard: number) => void;
}

/** Derives the options that all shards of a node share from the node's options. */
export function shardExtras(options: ClusterNodeOptions): Partial<ShardOptions> {
  const { settings, failpoints, featureLevelMax } = options;
  const { onDivergence, recovered, isStoreMissing, onGivenUp, writeTimes, gate } = options;
  const cluster = failpoints?.cluster;
  const drifts = cluster === "state-drifts-on-one-node" && options.node === 1;
  const counters = drifts ? "bounds-lost-on-set" : failpoints?.counters;
  return {
    machine: {
      ...settings?.machine,
      ...(counters === undefined ? {} : { failpoint: counters }),
      ...(featureLevelMax === undefined ? {} : { featureLevelMax }),
    },
    onApplyFailure: options.onApplyFailure ?? ((_, failure): void => options.onFatal(failure)),
    ...{ onDivergence, recovered, isStoreMissing, onGivenUp, writeTimes, gate },
    replica: { ...(options.datastore === undefined ? {} : datastoreReplicaLimits), ...settings?.replica },
    checkpoints: settings?.checkpoints,
    snapshots: settings?.snapshots,
    failpoint: cluster,
    forwardingLimits: settings?.forwarding,
  };
}
