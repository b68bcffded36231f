/** The interface through which the simulation drives a whole node ({@link WholeNode}). */
import type { FollowedCluster, PromotionWatch } from "@quipu/backup";
import type { MemberId } from "@quipu/consensus";
import type { Clock, Disk, KeyValueStore, Network, Random } from "@quipu/core";
import type { LogletEngine, VirtualLog } from "@quipu/log";
import type { SlotSet } from "@quipu/routing";
import type { RequestHandler, KeyEvents, ReplicaHandler } from "@quipu/shard";
import type { CounterMachine } from "@quipu/state";
import type { ArchiveAccess } from "./archive-place.ts";
import type { ObservedGroup } from "./checker.ts";
import type { ClusterRegistry } from "./cluster-registry.ts";
import type { ClusterFailpointSet } from "./failpoint-set.ts";
import type { PlannerSurroundings } from "./planned-cluster.ts";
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
  /** The RESP server, once a client has connected. The node gives it each new handler, and closes it when it stops. */
  clientPort: { serve(handler: RequestHandler): void; close(): Promise<void> } | undefined;
  /** The events for clients that watch keys. Each incarnation has its own. */
  readonly events: KeyEvents;
  /**
   * The state machines, indexed by shard. Empty before the logs are open; undefined for shards without a replica here.
   */
  readonly machines: readonly (CounterMachine | undefined)[];
  shardOf(key: Uint8Array): number;
  /** True if this node leads the log of the shard. */
  leads(shard: number): boolean;
  /** True if this node serves the shard from its own replica. */
  serves(shard: number): boolean;
  /** Moves the replicas of a shard to `nodes`, as an operator. */
  place(shard: number, nodes: readonly number[]): Promise<unknown>;
  /** Splits the slots that `choose` returns off into a new shard, as an operator. */
  split(shard: number, choose: (slots: SlotSet) => SlotSet): Promise<unknown>;
  /**
   * Drains `node` and removes it from the cluster, as an operator. Resolves to false if this node no longer leads the
   * cluster.
   */
  letGo(node: number): Promise<boolean>;
  /**
   * A sum of chain versions that tells whether this node still needs earlier segments of a log, which is checked before
   * others may leave ({@link ClusterNode.chainVersionsReached}).
   */
  readonly chainVersionsReached: number | undefined;
  /** True if this node leads the cluster. */
  readonly isLeading: boolean;
  /** The number of cross-shard transactions that this node coordinates at the moment. */
  readonly transactionsInFlight: number;
  readonly isServing: boolean;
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

/** The ports, settings and callbacks of one incarnation of a node. */
export interface IncarnationOptions {
  readonly disk: Disk;
  readonly store: KeyValueStore;
  readonly network: Network;
  readonly clock: Clock;
  readonly random: Random;
  readonly node: number;
  readonly bootstrap:
    | { readonly type: "create"; readonly initialMembers: readonly number[] }
    | { readonly type: "join" };
  readonly swarm: ClusterSwarm;
  readonly failpoints: ClusterFailpointSet;
  readonly planner: PlannerSurroundings;
  readonly registry: ClusterRegistry;
  /** Undefined if the cluster has no archive. */
  readonly archive: ArchiveAccess | undefined;
  /** Engines in addition to those that every cluster has. */
  readonly engines: Readonly<Record<string, LogletEngine>>;
  readonly onFatal: (error: unknown) => void;
  readonly observeLog: (log: VirtualLog, shard: number) => VirtualLog;
  readonly observeGroup: (group: number, raft: ObservedGroup) => void;
  /** Called when a shard has recovered its state, once in each incarnation of its replica. */
  readonly recovered: (shard: number) => void;
  /** Called when the node finds that replicas differ. */
  readonly diverged: (text: string) => void;
}
