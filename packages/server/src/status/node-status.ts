/** The status of a node, as used by /v1/cluster, /metrics and `quipu status`. */

export interface ListenAddress {
  readonly host: string;
  readonly port: number;
}

export interface NodeEndpoints {
  readonly resp: ListenAddress;
  readonly http: ListenAddress;
  /** RESP for Redis Cluster clients. */
  readonly cluster: ListenAddress;
}

export interface ChainLink {
  /** First position of this segment of the log. */
  readonly base: string;
  readonly engine: string;
  /** First position after this segment; null for the open one. */
  readonly end: string | null;
}

/** One node of the cluster, from the view of the answering node. */
export interface ClusterNodeStatus {
  readonly name: string;
  /** Its number in the cluster; null if it has none yet. */
  readonly node: number | null;
  /** Member id of its current disk; null if it has not joined. */
  readonly member: number | null;
  /** Address for other nodes; null if it is alone and has no peer port. */
  readonly address: string | null;
  /** Each `key=value`. Absent: it has none. */
  readonly labels?: readonly string[];
  /** Role in the current configuration: `learner` receives the log but does not vote, `none` is not in the configuration. */
  readonly standing: "voter" | "learner" | "none";
  readonly isLeader: boolean;
  /** False if the node has not been heard for some seconds. Always true for the answering node. */
  readonly isReachable: boolean;
  /**
   * The node that forwards messages to it, if there is no direct link; null if the link is direct, or the node is
   * unreachable.
   */
  readonly through: string | null;
  readonly isReady: boolean;
  /** State of its shard: loading, replaying, serving, fetching, failed, stopped; null if unknown. */
  readonly phase: string | null;
  readonly version: string | null;
  readonly appliedPosition: string | null;
  /** Number of log positions between this node and the newest commit that the answering node knows. */
  readonly lag: number | null;
  readonly roundTripMs: number | null;
  readonly resp: ListenAddress | null;
  readonly http: ListenAddress | null;
  /** Why it is unreachable or was refused. */
  readonly problem: string | null;
  /** Names of the settings in which it differs from the cluster. Absent: none. */
  readonly differingSettings?: readonly string[];
}

export interface ShardMoveStatus {
  /** Names of the nodes that are to have a replica. */
  readonly to: readonly string[];
  /** Names of the nodes that give theirs up. */
  readonly from: readonly string[];
  /** What it waits for. */
  readonly state: string;
  readonly reason: string;
  /** When it began, as Unix time. */
  readonly sinceMs: number;
}

export interface ClusterShardStatus {
  readonly shard: number;
  /** Hash slots; both ends are included. */
  readonly slots: readonly { readonly first: number; readonly last: number }[];
  /** Name of the node that leads the shard's log; null if there is none at the moment. */
  readonly leader: string | null;
  readonly term: number;
  /** Names of the nodes that store its log. */
  readonly replicas: readonly string[];
  /** Its replicas are being moved to other nodes; null: they are not. */
  readonly move: ShardMoveStatus | null;
  /** Some of its slots are leaving for a new shard; null: none are. */
  readonly split: {
    readonly shard: number;
    readonly slots: readonly { readonly first: number; readonly last: number }[];
  } | null;
  /** Average of the last few seconds, over all reachable nodes. */
  readonly commandsPerSecond: number;
  /** If the answering node leads the log: how many records each other node has not confirmed yet. Otherwise empty. */
  readonly followers: readonly { readonly name: string; readonly lag: number }[];
  /** Number of times that the answering node's state of this shard differed from that of a majority. */
  readonly divergences: number;
  /** True while the states of two replicas differ and no majority decides which one is correct. */
  readonly disputed: boolean;
}

export interface PlanningStatus {
  /** True while an operator has paused the planner: it moves and splits nothing. */
  readonly isPaused: boolean;
  /** What the planner cannot do now, or not as well as asked for, and why. */
  readonly remarks: readonly string[];
  /** Names of nodes that are drained, because they are to be switched off. */
  readonly draining: readonly string[];
  /** Of nodes that have left the cluster: what the provider of `quipu cluster autoscale` has yet to take back. */
  readonly machines: readonly { readonly name: string; readonly node: number }[];
  /** How many nodes the cluster wants; null: no operator has asked for it. */
  readonly autoscale: {
    readonly min: number;
    readonly max: number;
    /** null for some seconds after the first request. */
    readonly wanted: number | null;
    readonly reason: string | null;
  } | null;
}

export interface ClusterStatus {
  /** Hexadecimal id; null while the cluster is being created. */
  readonly id: string | null;
  readonly name: string;
  /** What this node is waiting for before it can serve; null if it is not waiting. */
  readonly waitingFor: string | null;
  /** Why this node belongs to the cluster no more: "n6 was taken out of the cluster". Absent: it does, or does not know better. */
  readonly removal?: string;
  readonly role: string;
  readonly term: number;
  readonly leader: string | null;
  readonly committedPosition: string;
  /** Feature level of new records: the highest that every version in the cluster understands. */
  readonly featureLevel: number;
  /** The newest position at which a majority has the same state as this node; "0" if nothing was compared yet. */
  readonly comparedPosition: string;
  /** Number of times that this node's state differed from that of a majority. */
  readonly divergences: number;
  readonly nodes: readonly ClusterNodeStatus[];
  readonly shards: readonly ClusterShardStatus[];
  readonly planning: PlanningStatus;
}

/** Of a server that follows another cluster. */
export interface StandbyStatus {
  /** HTTP address of the other cluster. */
  readonly endpoint: string;
  /** How old its state may be; null: it has none yet. */
  readonly lagMs: number | null;
  /** Why the other cluster cannot be followed at present; null: it can. */
  readonly problem: string | null;
  /** It accepts changes soon. */
  readonly isTakingOver: boolean;
}

/** A replica that a bug has stopped while it applied a record. */
export interface StoppedReplica {
  readonly shard: number;
  /** Of the record. */
  readonly position: string;
  /** As `quipu shards void` takes it: "12/3". null: it cannot be voided. */
  readonly command: string | null;
  /** For people: what the replica was applying. */
  readonly what: string;
}

/** The settings that all nodes of the cluster share. */
export interface SettingsStatus {
  /** For people, by name. Without those that are off or have their default. */
  readonly values: Readonly<Record<string, string>>;
  /** Where this node and the settings disagree, and what to do. */
  readonly warnings: readonly string[];
}

/** What could be restored if all disks were gone. Times are in ms since the epoch. */
export interface ArchiveStatus {
  /** The changes of so much time cannot be restored. */
  readonly lagMs: number;
  /** The last moment that can be restored, as read from the archive. Null: there is none, or it was not read yet. */
  readonly restorableUntilMs: number | null;
  /** When the newest backup of the cluster in the same place began. */
  readonly lastBackupMs: number | null;
  /** How long ago both were read. Null: no read has succeeded yet. */
  readonly readAgoMs: number | null;
  /** What is missing in the archive, or why it could not be read. */
  readonly problem: string | null;
}

export interface NodeStatus {
  readonly version: string;
  readonly node: number;
  /** Number of times that this node has started on this data directory. */
  readonly incarnation: number;
  readonly uptimeSeconds: number;
  readonly ready: boolean;
  /** True while a limit is reached and changes are refused. */
  readonly overloaded: boolean;
  /** True while the node stops and answers its last requests. */
  readonly stopping?: boolean;
  readonly endpoints: NodeEndpoints;
  /** Engine of the first shard; `chain` belongs to it too. */
  readonly engine: string;
  readonly chain: readonly ChainLink[];
  readonly shards: readonly ShardStatus[];
  /** null for a node in front of a service. */
  readonly cluster: ClusterStatus | null;
  /**
   * The service that the node is waiting for before it can serve; null or absent if there is none. In a cluster, see
   * `cluster.waitingFor`.
   */
  readonly waitingFor?: string | null;
  /** Why changes are less safe than operators may think: the service has the log on one disk only. Absent: for no reason. */
  readonly notice?: string;
  /** Absent: the node does not know them yet. */
  readonly settings?: SettingsStatus;
  /** Absent: this node archives nothing. */
  readonly archive?: ArchiveStatus;
  readonly limits: Readonly<Record<string, number>>;
  /** Absent: the server accepts changes itself. */
  readonly follows?: StandbyStatus;
  /** When another cluster took over from this one, in ISO 8601. Absent: none has. */
  readonly replacedAt?: string;
  /** Of this node and those that it reaches, with the name of the node. Absent: there are none. */
  readonly stoppedReplicas?: readonly (StoppedReplica & { readonly node: string })[];
}

export interface ShardStatus {
  readonly shard: number;
  /** Chain of its log. */
  readonly chain: readonly ChainLink[];
  /** The last record in the state. */
  readonly appliedPosition: string;
  /** The first unwritten position of the log. */
  readonly tailPosition: string;
  /** The last record in the state store. A restart replays the later ones. */
  readonly checkpointedPosition: string;
  readonly logTimeMs: string;
  /** How far this machine's clock is ahead of the time by which keys expire; 0 if they agree. */
  readonly clockAheadMs: number;
  /**
   * After a start: time until the node accepts the machine's clock, if the clock runs evenly. null: the clock was set while
   * the node ran, and the node approaches it slowly.
   */
  readonly clockBelievedInMs: number | null;
  /** This machine's clock less the time by which keys expire; negative: it is behind. */
  readonly clockOffsetMs: number;
  readonly keys: number;
  readonly keysWithExpiry: number;
  readonly sessions: number;
  readonly idempotencyEntries: number;
  readonly expiredKeys: number;
  readonly openHolds: number;
  /** Locks that clients hold or wait for. */
  readonly locks: number;
  /** null: nobody asked for it; or for some seconds after a start, while the loaded state is hashed in the background. */
  readonly stateHash: string | null;
  readonly dirtyEntries: number;
  readonly queuedCommands: number;
  readonly queuedBytes: number;
  readonly recordsApplied: number;
  readonly checkpoints: number;
  readonly longestCheckpointSliceMs: number;
  /** When the last checkpoint ended, as Unix time; null: there was none since the start. */
  readonly checkpointedAtMs: number | null;
  /** Times that the log moved to another engine since the start. */
  readonly engineSwitches: number;
  /** True from an exception while it applied a record until it serves again. */
  readonly isStopped: boolean;
  /** Such exceptions since the start. */
  readonly applyFailures: number;
}

/** A refusal begins with it if the cluster has no such node; the provisioner looks for it. */
export function unknownNodeText(name: string): string {
  return `no node of the cluster is named ${name}`;
}
