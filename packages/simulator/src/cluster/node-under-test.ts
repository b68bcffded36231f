/** The interface through which the simulation drives a whole node ({@link WholeNode}). */
import type { FollowedCluster, PromotionWatch } from "@quipu/backup";
import type {
  ClusterAnswer,
  ClusterMember,
  ClusterOptions,
  ClusterRequest,
  DatastoreMember,
  MachinePort,
  NodeStatus,
} from "@quipu/cluster";
import type { MemberId } from "@quipu/consensus";
import type { Clock, Disk, Random } from "@quipu/core";
import type { VirtualLog } from "@quipu/log";
import type { SlotRange, SlotSet } from "@quipu/routing";
import type { Coordinator, KeyEvents, ReplicaHandler, RequestHandler, RulesPort } from "@quipu/shard";
import type { CounterMachine } from "@quipu/state";
import type { Activity } from "@quipu/shard";
import type { StateStore } from "@quipu/store";
import type { Effect } from "../effects.ts";
import type { ArchiveAccess } from "./archive-location.ts";
import type { ObservedGroup } from "./checker.ts";
import type { ClusterFailpointSet } from "./failpoint-set.ts";
import type { ServiceHandle } from "./service.ts";
import type { ClusterSwarm } from "./swarm.ts";

export interface GroupUnderTest extends ObservedGroup {
  readonly group: number;
  changeMembers(voters: readonly MemberId[], learners: readonly MemberId[]): unknown;
  transferLeadership(to: MemberId): unknown;
}

export interface NodeUnderTest {
  start(): Promise<void>;
  stop(): Promise<void>;
  /** The request handler of the first shard. Undefined until its log is open. */
  readonly handler: ReplicaHandler | undefined;
  /** The handler of client requests. Undefined until the node serves. */
  readonly clientHandler: RequestHandler | undefined;
  /** Undefined until the node serves. */
  readonly adminPort: AdminPort | undefined;
  /** The RESP server, once a client has connected. The node gives it each new handler, and closes it when it stops. */
  clientPort: { serve(handler: RequestHandler): void; close(): Promise<void> } | undefined;
  /** The events for clients that watch keys. Each incarnation has its own. */
  readonly events: KeyEvents;
  /**
   * The state machines, indexed by shard. Empty before the logs are open; undefined for shards without a replica here.
   */
  readonly machines: readonly (CounterMachine | undefined)[];
  /** Makes the node find its memory or its disk nearly full, for this long. */
  runShort(resource: "memory" | "disk", ms: number): void;
  shardOf(key: Uint8Array): number;
  /** True if a merge has brought the key to this shard, as far as the node knows. */
  wasMergedInto(shard: number, key: Uint8Array): boolean;
  /** True if this node serves the shard from its own replica. */
  serves(shard: number): boolean;
  /** True if the replica has applied records below `position` that are in none of its checkpoints. */
  hasUnstoredBelow(shard: number, position: number): boolean;
  /** True if the node knows that a merge has ended the shard. */
  hasMerged(shard: number): boolean;
  /** Returns the slots of a shard in this node's map. Undefined before the logs are open. */
  slotsOf(shard: number): SlotSet | undefined;
  /** Executes an operator's request, or passes it to the leader of the cluster. */
  operate(request: ClusterRequest): Promise<ClusterAnswer>;
  /** The number of cross-shard transactions that this node coordinates at the moment. */
  readonly transactionsInFlight: number;
  readonly isServing: boolean;
  /** True while it refuses clients, because it is sick or full, or was so a moment ago. */
  readonly isAside: boolean;
  /** The parts of its status that tell its health. Undefined until the node serves. */
  readonly status: NodeStatus | undefined;
  /** The slots that each node leads, as this one tells its clients. */
  readonly slotsByLeader: ReadonlyMap<number, readonly SlotRange[]>;
  /** True if the first shard has got its state from a snapshot since this start. */
  readonly hasInstalledSnapshot: boolean;
  /** The source from which backups read this node. Undefined before the logs are open. */
  readonly backup: FollowedCluster | undefined;
  /** Takes the notice of a promoted standby. Undefined until the node serves, and in runs without a standby. */
  readonly promotion: PromotionWatch | undefined;
  readonly groups: readonly GroupUnderTest[];
  checkpoint(): Promise<void>;
  /** Switches the log of a shard to a new segment on `engine`, while it serves. */
  reconfigure(engine: string, shard: number): Promise<unknown>;
  /** Numbers of the groups that have something on the disk. */
  readonly groupsMade: readonly number[];
  /** Describes the node, for the message of a stuck run. */
  describe(): string;
}

/** The use of memory and disk, in percent. What is absent has room. */
export type Fullness = Readonly<Partial<Record<"memory" | "disk", number>>>;

/** The ports, settings and callbacks of one incarnation of a node. */
export interface IncarnationOptions {
  readonly disk: Disk;
  readonly store: StateStore;
  readonly activity: Activity;
  /** Returns how full the machine is for a long time. */
  readonly fullness: () => Fullness;
  readonly count: (effect: Effect) => void;
  readonly hasMoreMemory: () => boolean;
  /** True if a replica that stops at a damaged file waits for another's state, as in a server. Otherwise the process ends. */
  readonly survivesDamage: () => boolean;
  readonly openLinks: MachinePort["openLinks"];
  readonly clock: Clock;
  readonly random: Random;
  /** Undefined for a single node. */
  readonly cluster: ClusterOptions | undefined;
  readonly swarm: ClusterSwarm;
  readonly failpoints: ClusterFailpointSet;
  /** The highest feature level of the version that the process imitates. */
  readonly featureLevelMax: number;
  /** True if the cluster has evicted the previous node of this host. */
  readonly wasEvicted: boolean;
  /** Undefined if the cluster has no archive. */
  readonly archive: ArchiveAccess | undefined;
  /** Undefined if the run has no datastore. */
  readonly service: ServiceHandle | undefined;
  readonly onFatal: (error: unknown) => void;
  /** Adds a line to the trace. */
  readonly note: (text: string) => void;
  /** Called when the node knows its cluster, before it opens its log. */
  readonly entered: (member: ClusterMember | DatastoreMember, name: string) => void;
  readonly observeLog: (log: VirtualLog, shard: number) => VirtualLog;
  readonly observeGroup: (group: number, raft: ObservedGroup) => void;
  /** Called when a shard has recovered its state, once in each incarnation of its replica. */
  readonly recovered: (shard: number) => void;
  /** Called when the node finds that replicas differ. */
  readonly diverged: (text: string) => void;
}

/** The parts of a node with which a server changes rules and resolves transactions. */
export interface AdminPort extends RulesPort {
  /** Undefined while there is only one shard. */
  readonly transactions: Coordinator | undefined;
}
