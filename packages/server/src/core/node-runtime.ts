/** What stands below the doors: the engine room of a node. */
import type { NodeBackupSource } from "@quipu/backup";
import type { PeerStatus } from "@quipu/platform/peers/peer-status";
import type { RequestHandler, WatchedShards } from "@quipu/shard";
import type { ClusterAnswer, ClusterRequest } from "../api/cluster-requests.ts";
import type { OpenTransactions } from "../api/transaction-requests.ts";
import type { RedisClusterView } from "../resp/base/cluster-view.ts";
import type { NodeAddress } from "../resp/base/connection-face.ts";
import type { NodeEndpoints, NodeStatus } from "../status/node-status.ts";

/** The part of the status that the core knows; the rest belongs to the doors. */
export type RuntimeStatus = Pick<
  NodeStatus,
  | "node"
  | "incarnation"
  | "overloaded"
  | "engine"
  | "chain"
  | "shards"
  | "cluster"
  | "waitingFor"
  | "notice"
  | "follows"
  | "stoppedReplicas"
>;

export interface NodeRuntime {
  readonly dataDirectory: string;
  /** Refuses until the core serves. */
  readonly handler: RequestHandler;
  /** Resolves when requests can be served for the first time; rejects where that will never be. */
  readonly serving: Promise<void>;
  readonly isServing: boolean;
  /** `isHashed`: with hashes of the state, which take time; see {@link shardStatus}. */
  status(isHashed?: boolean): RuntimeStatus;
  /** Where the doors are, as soon as that is known: the other nodes of a cluster are told. */
  announce(endpoints: NodeEndpoints, isReady: boolean): void;
  /** RESP doors of the cluster that serve, as the SDK is told; absent or undefined: there is only this process. */
  nodeAddresses?(): readonly NodeAddress[] | undefined;
  /** The cluster, for clients that know clusters; absent or undefined: this process is all there is. */
  redisCluster?(): RedisClusterView | undefined;
  /** What the door for such clients asks, from when the core serves; undefined: the same as the others. */
  redisClusterHandler?(): RequestHandler;
  /** Links to the other nodes of the cluster. */
  readonly peers: readonly PeerStatus[];
  /** Rejects with INVALID_ARGUMENT where it needs other nodes, and there can be none. */
  operate(request: ClusterRequest): Promise<ClusterAnswer>;
  /** Those over several shards that are in progress. Absent: there is one shard, or none yet. */
  readonly transactions?: OpenTransactions | undefined;
  /** What backups read of this node. Undefined while it does not serve. */
  readonly backup: NodeBackupSource | undefined;
  /** The replicas whose changes clients can watch. Undefined while it does not serve. */
  readonly watched: WatchedShards | undefined;
  /** Whether this node leads the shard. In front of a service, where nobody leads, each node says so. */
  leads(shard: number): boolean;
}
