/** What the simulation needs of a whole node ({@link WholeNode}). */
import type { FollowedCluster } from "@quipu/backup";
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
  /** Of the first shard, from the moment at which its log is open. */
  readonly handler: ReplicaHandler | undefined;
  /** What clients ask, from the moment at which the node serves. */
  readonly clientHandler: RequestHandler | undefined;
  /** For clients that watch keys, in each life of the node. */
  readonly events: KeyEvents;
  /** By shard; none before the logs are open, and of shards that have no replica here. */
  readonly machines: readonly (CounterMachine | undefined)[];
  shardOf(key: Uint8Array): number;
  /** The log of the shard. */
  leads(shard: number): boolean;
  /** With a replica of its own. */
  serves(shard: number): boolean;
  /** An operator has the replicas of a shard move to these nodes. */
  place(shard: number, nodes: readonly number[]): Promise<unknown>;
  /** An operator has some slots of the shard leave for a new one. */
  split(shard: number, choose: (slots: SlotSet) => SlotSet): Promise<unknown>;
  /** An operator has the node emptied and taken out of the cluster. Resolves to false if this node does not lead the cluster any more. */
  letGo(node: number): Promise<boolean>;
  /** What a node needs of the logs before others may leave ({@link ClusterNode.chainVersionsReached}). */
  readonly chainVersionsReached: number | undefined;
  /** It leads the cluster. */
  readonly isLeading: boolean;
  /** Transactions over shards that this node has in progress. */
  readonly transactionsInFlight: number;
  readonly isServing: boolean;
  /** What backups read of it; undefined before the logs are open. */
  readonly backup: FollowedCluster | undefined;
  readonly groups: readonly GroupUnderTest[];
  checkpoint(): Promise<void>;
  /** Has the log of a shard go on in a new segment, live. */
  reconfigure(engine: string, shard: number): Promise<unknown>;
  /** Numbers of the groups that have something on the disk. */
  readonly groupsMade: readonly number[];
  /** For people, when a run is stuck. */
  describe(): string;
}

/** One life's ports, and who wants to hear of it. */
export interface IncarnationOptions {
  readonly disk: Disk;
  readonly store: KeyValueStore;
  readonly network: Network;
  readonly clock: Clock;
  readonly random: Random;
  readonly node: number;
  readonly bootstrap:
    | { readonly type: "found"; readonly initialMembers: readonly number[] }
    | { readonly type: "join" };
  readonly swarm: ClusterSwarm;
  readonly failpoints: ClusterFailpointSet;
  readonly planner: PlannerSurroundings;
  readonly registry: ClusterRegistry;
  /** Undefined: the cluster has no archive. */
  readonly archive: ArchiveAccess | undefined;
  /** Beside those that every cluster has. */
  readonly engines: Readonly<Record<string, LogletEngine>>;
  readonly onFatal: (error: unknown) => void;
  readonly observeLog: (log: VirtualLog, shard: number) => VirtualLog;
  readonly observeGroup: (group: number, raft: ObservedGroup) => void;
  /** A shard has its state, in each life of its replica. */
  readonly recovered: (shard: number) => void;
  /** The node found replicas to differ. */
  readonly diverged: (text: string) => void;
}
