/** The status of a node, as used by /v1/cluster, /metrics and `quipu status`. */
import type { Lineage } from "@quipu/core";
import type { ControllerStatus } from "@quipu/shard";
import type { Capacity } from "../controllers/capacity-watch.ts";
import type { StoppedReplica, WorkReport } from "../peers/node-report.ts";

export interface ListenAddress {
  readonly host: string;
  readonly port: number;
}

export interface NodeEndpoints {
  readonly resp: ListenAddress;
  readonly http: ListenAddress;
  /** The port for Redis Cluster clients. */
  readonly cluster: ListenAddress;
}

export interface ChainLink {
  /** The first position of this segment of the log. */
  readonly base: string;
  readonly engine: string;
  /** The first position after this segment, or null for the open segment. */
  readonly end: string | null;
}

/** One node of the cluster, from the view of the answering node. */
export interface ClusterPeerStatus {
  readonly name: string;
  /** The node's number in the cluster, or null if it has none yet. */
  readonly node: number | null;
  /** The member id of the node's current disk, or null if it has not joined. */
  readonly member: number | null;
  /** The node's peer address, or null for a single node without a peer port. */
  readonly address: string | null;
  /** The node's labels as `key=value`. Absent if it has none. */
  readonly labels?: readonly string[];
  /**
   * The node's role in the current configuration. A `learner` receives the log but does not vote, and `none` is not in
   * the configuration.
   */
  readonly membership: "voter" | "learner" | "none";
  /** The state of the node in the registry. Absent if it is active. */
  readonly state?: "joining" | "draining" | "decommissioning" | "leaving";
  readonly isLeader: boolean;
  /** False if the node has not been heard for some seconds. Always true for the answering node. */
  readonly isReachable: boolean;
  /** The node that relays messages to this node. Null if the link is direct, or the node is unreachable. */
  readonly through: string | null;
  readonly isReady: boolean;
  /** The phase of the node's shard: loading, replaying, serving, fetching, failed or stopped. Null if unknown. */
  readonly phase: string | null;
  readonly version: string | null;
  readonly appliedPosition: string | null;
  /** The number of log positions between this node and the newest commit that the answering node knows. */
  readonly lag: number | null;
  readonly roundTripMs: number | null;
  readonly resp: ListenAddress | null;
  readonly http: ListenAddress | null;
  /** The memory and disk of the node. Absent unless it is reachable and serves. */
  readonly usage?: Pick<WorkReport, "memoryMebibytes" | "memoryMebibytesMax" | "diskRoomMebibytes">;
  /** The reason why the node is unreachable or was refused. */
  readonly problem: string | null;
  /** The names of the settings in which the node differs from the cluster. Absent if there are none. */
  readonly differingSettings?: readonly string[];
  /** The names of the controllers that have been failing there for a minute or more. Absent if there are none. */
  readonly failingControllers?: readonly string[];
}

export interface ShardMoveStatus {
  /** While it is `copying`, the move can be cancelled. */
  readonly phase: "copying" | "releasing";
  /** The names of the nodes that should have a replica. */
  readonly to: readonly string[];
  /** The names of the nodes that give up their replica. */
  readonly from: readonly string[];
  /** A description of what the move is waiting for. */
  readonly state: string;
  readonly reason: string;
  /** The Unix time at which the move began. */
  readonly sinceMs: number;
}

export interface ClusterShardStatus {
  readonly shard: number;
  /** The shard's ranges of hash slots. Both ends are included. */
  readonly slots: readonly { readonly first: number; readonly last: number }[];
  /** The name of the node that leads the shard's log, or null if there is none at the moment. */
  readonly leader: string | null;
  readonly term: number;
  /** The names of the nodes that store the shard's log. */
  readonly replicas: readonly string[];
  /** The move of the shard's replicas that is in progress, or null. */
  readonly move: ShardMoveStatus | null;
  /** The merge of this shard into another one that is in progress, or null. While it is `copying`, it can be cancelled. */
  readonly merge: { readonly phase: "copying" | "certain" | "cancelled"; readonly into: number } | null;
  /** The split that is in progress, or null. While it is `preparing`, it can be cancelled. */
  readonly split: {
    readonly phase: "preparing" | "announced";
    /** The new shard. Null until the split is announced. */
    readonly shard: number | null;
    readonly slots: readonly { readonly first: number; readonly last: number }[];
  } | null;
  /** The average over the last few seconds, summed over all reachable nodes. */
  readonly commandsPerSecond: number;
  /** The number of records that each follower has not confirmed yet. Empty unless the answering node leads the log. */
  readonly followers: readonly { readonly name: string; readonly lag: number }[];
  /** The number of times that the answering node's state of this shard differed from that of a majority. */
  readonly divergences: number;
  /** True while the states of two replicas differ and no majority decides which one is correct. */
  readonly disputed: boolean;
}

export interface PlanningStatus {
  /** True while an operator has paused the planner: it moves and splits nothing. */
  readonly isPaused: boolean;
  /** The things that the planner cannot do now, or not as well as requested, with the reasons. */
  readonly remarks: readonly string[];
  /** The names of the nodes that are being drained in order to be switched off. */
  readonly draining: readonly string[];
  /** The machines of departed nodes that the provider of `quipu cluster autoscale` has yet to take back. */
  readonly machines: readonly { readonly name: string; readonly node: number }[];
  /** The limits and the result of the autoscaler, or null if autoscaling is off. */
  readonly autoscale: {
    readonly min: number;
    readonly max: number;
    /** The wanted number of nodes. Null for some seconds after autoscaling is turned on. */
    readonly wanted: number | null;
    readonly reason: string | null;
  } | null;
}

export interface ClusterStatus {
  /** The cluster's id in hexadecimal, or null while the cluster is being bootstrapped. */
  readonly id: string | null;
  readonly name: string;
  /** A description of what this node is waiting for before it can serve, or null if it is not waiting. */
  readonly waitingFor: string | null;
  /**
   * The reason why this node is no longer a member, such as "n6 was taken out of the cluster". Absent if it is one, as
   * far as it knows.
   */
  readonly removal?: string;
  readonly role: string;
  readonly term: number;
  readonly leader: string | null;
  readonly committedPosition: string;
  /** The feature level of new records: the highest that every version in the cluster understands. */
  readonly featureLevel: number;
  /** The newest position at which a majority has the same state as this node; "0" if nothing was compared yet. */
  readonly comparedPosition: string;
  /** The number of times that this node's state differed from that of a majority. */
  readonly divergences: number;
  readonly nodes: readonly ClusterPeerStatus[];
  readonly shards: readonly ClusterShardStatus[];
  readonly planning: PlanningStatus;
}

/** The status of a standby. */
export interface StandbyStatus {
  /** The HTTP address of the primary cluster. */
  readonly endpoint: string;
  /** An upper bound on the age of the standby's state, or null if it has none yet. */
  readonly lagMs: number | null;
  /** The reason why the primary cluster cannot be followed at present, or null. */
  readonly problem: string | null;
  /** True while the standby is being promoted. It will accept changes soon. */
  readonly isPromoting: boolean;
}

/** The settings that all nodes of the cluster share. */
export interface SettingsStatus {
  /** The values as text, by name. Settings that are off or have their default are omitted. */
  readonly values: Readonly<Record<string, string>>;
  /** The disagreements between this node and the settings, each with advice. */
  readonly warnings: readonly string[];
}

/** Describes what could be restored if all disks were lost. Times are in ms since the epoch. */
export interface ArchiveStatus {
  /** The time span of the recent changes that cannot be restored. */
  readonly lagMs: number;
  /**
   * The last moment that can be restored, as read from the archive. Null if there is none, or the archive was not read
   * yet.
   */
  readonly restorableUntilMs: number | null;
  /** The time at which the cluster's newest backup in the same store began. */
  readonly lastBackupMs: number | null;
  /** The time since `restorableUntilMs` and `lastBackupMs` were read. Null if no read has succeeded yet. */
  readonly readAgoMs: number | null;
  /** A description of what is missing in the archive, or of why it could not be read. */
  readonly problem: string | null;
}

export interface NodeStatus {
  readonly version: string;
  readonly node: number;
  /** The number of times that this node has started on this data directory. */
  readonly incarnation: number;
  readonly uptimeSeconds: number;
  readonly ready: boolean;
  /** True while a limit is reached and changes are refused. */
  readonly overloaded: boolean;
  /** True while the node stops and answers its last requests. */
  readonly stopping?: boolean;
  readonly endpoints: NodeEndpoints;
  /** The engine of the first shard. `chain` also belongs to that shard. */
  readonly engine: string;
  readonly chain: readonly ChainLink[];
  readonly shards: readonly ShardStatus[];
  /** Null on a standby. */
  readonly cluster: ClusterStatus | null;
  /**
   * The service that the node is waiting for before it can serve; null or absent if there is none. In a cluster, see
   * `cluster.waitingFor`.
   */
  readonly waitingFor?: string | null;
  /**
   * A warning that changes are less safe than operators may think, because the external service has the log on only one
   * disk.
   */
  readonly notice?: string;
  /** The shared settings. Absent until the node knows them. */
  readonly settings?: SettingsStatus;
  /** Absent if this node archives nothing. */
  readonly archive?: ArchiveStatus;
  /** The background work of this node, with its failures. */
  readonly controllers?: readonly ControllerStatus[];
  /** The memory and the disk of this node. Empty or absent until they are measured. */
  readonly capacity?: readonly Capacity[];
  readonly limits: Readonly<Record<string, number>>;
  /** The id and the predecessors of the cluster whose data the node serves. Absent until it knows them. */
  readonly lineage?: Lineage | undefined;
  /** Absent unless the server is a standby. */
  readonly follows?: StandbyStatus;
  /** The time at which this cluster's standby was promoted, in ISO 8601. Absent if none was. */
  readonly replacedAt?: string;
  /**
   * The stopped replicas of this node and of all reachable nodes, each with its node's name. Absent if there are none.
   */
  readonly stoppedReplicas?: readonly (StoppedReplica & { readonly node: string })[];
}

export interface ShardStatus {
  readonly shard: number;
  /** The segments of the shard's log. */
  readonly chain: readonly ChainLink[];
  /** The last record in the state. */
  readonly appliedPosition: string;
  /** The first unwritten position of the log. */
  readonly tailPosition: string;
  /** The last record in the state store. A restart replays the later ones. */
  readonly checkpointedPosition: string;
  readonly logTimeMs: string;
  /** The time by which this machine's clock is ahead of log time, or 0 if they agree. */
  readonly clockAheadMs: number;
  /**
   * After a start, the time until the node trusts the machine's clock, if that runs evenly. Null if the clock was set
   * while the node ran; log time then approaches it slowly.
   */
  readonly clockBelievedInMs: number | null;
  /** This machine's clock minus log time. Negative if the clock is behind. */
  readonly clockOffsetMs: number;
  readonly keys: number;
  readonly keysWithExpiry: number;
  readonly sessions: number;
  readonly idempotencyEntries: number;
  readonly expiredKeys: number;
  readonly openHolds: number;
  /** The number of locks that clients hold or wait for. */
  readonly locks: number;
  /**
   * The hash of the state. Null unless it was requested, and for some seconds after a start, while the loaded state is
   * hashed in the background.
   */
  readonly stateHash: string | null;
  readonly dirtyEntries: number;
  readonly queuedCommands: number;
  readonly queuedBytes: number;
  readonly recordsApplied: number;
  readonly checkpoints: number;
  readonly longestCheckpointSliceMs: number;
  /** The Unix time at which the last checkpoint ended, or null if there was none since the start. */
  readonly checkpointedAtMs: number | null;
  /** The number of times that the log moved to another engine since the start. */
  readonly engineSwitches: number;
  /** True from an exception while applying a record until the replica serves again. */
  readonly isStopped: boolean;
  /** The number of exceptions while applying records since the start. */
  readonly applyFailures: number;
}
