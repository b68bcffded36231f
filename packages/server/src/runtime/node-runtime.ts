/**
 * The interface between the RESP and HTTP servers and the rest of a node. Ordinary nodes and standbys each have an
 * implementation.
 */
import type { NodeBackupSource } from "@quipu/backup";
import type {
  AssemblyStatus,
  ClientPositions,
  ClusterAnswer,
  ClusterRequest,
  ControlPlane,
  DatastoreArchiving,
  NodeEndpoints,
  NodeStatus,
  Readiness,
} from "@quipu/cluster";
import type { Lineage, PeerStatus, QuipuError } from "@quipu/core";
import type { ExternalService } from "@quipu/log";
import type { RequestHandler, WatchedShards } from "@quipu/shard";
import type { OpenTransactions } from "../common/open-transactions.ts";
import type { RedisClusterView } from "../resp/base/cluster-view.ts";
import type { NodeAddress } from "../resp/base/connection-interface.ts";

/** The part of a node's status that the runtime knows. The servers add the rest. */
export type RuntimeStatus = AssemblyStatus & Pick<NodeStatus, "waitingFor" | "notice" | "follows">;

export interface NodeRuntime {
  /** How full the node's datastore is. Undefined without one, or if it has no known limit. */
  readonly datastoreRoom?: ExternalService["room"];
  /** Decides if the node drops out when it is full. Absent on a standby. */
  readonly dropOut?: ControlPlane["dropOut"];
  readonly dataDirectory: string;
  /** The handler of clients' requests. It refuses them until the runtime serves. */
  readonly handler: RequestHandler;
  /** Resolves when the node can serve requests for the first time. Rejects if the start fails. */
  readonly serving: Promise<void>;
  readonly isServing: boolean;
  /** The cluster whose data {@link handler} serves. Undefined until the node knows it. */
  readonly lineage: Lineage | undefined;
  /** The error for clients once a standby has replaced that cluster. */
  readonly replaced: QuipuError | undefined;
  /**
   * Returns the status. With `isHashed` it includes hashes of the state, which take time to compute; see
   * {@link shardStatus}.
   */
  status(isHashed?: boolean): RuntimeStatus;
  /**
   * Tells the runtime the addresses and readiness of the RESP and HTTP servers, so that it can report them to other
   * nodes.
   */
  announce(endpoints: NodeEndpoints, readiness: Readiness): void;
  /**
   * Returns the RESP addresses of the serving nodes, for the SDK. Absent or undefined if this process is the only node.
   */
  nodeAddresses?(): readonly NodeAddress[] | undefined;
  /**
   * Returns the view of the cluster for Redis Cluster clients. Absent or undefined if this process is the only node.
   */
  redisCluster?(): RedisClusterView | undefined;
  /** Returns the handler for Redis Cluster clients, once the runtime serves. If absent, they use {@link handler}. */
  redisClusterHandler?(): RequestHandler;
  /** The links to the other nodes of the cluster. */
  readonly peers: readonly PeerStatus[];
  /**
   * Executes an operator's request. Rejects with INVALID_ARGUMENT if it needs other nodes and this node cannot have
   * any.
   */
  operate(request: ClusterRequest): Promise<ClusterAnswer>;
  /** The transactions over several shards that are in progress. Absent if there is only one shard, or none yet. */
  readonly transactions?: OpenTransactions | undefined;
  /** This node as a source of backups. Undefined while it does not serve. */
  readonly backup: NodeBackupSource | undefined;
  /** Defined once the node has entered a datastore. */
  readonly inDatastore?: DatastoreArchiving | undefined;
  /** Defined once the node has entered a datastore. */
  readonly positions?: ClientPositions | undefined;
  /** The replicas whose changes clients can watch. Undefined while the node does not serve. */
  readonly watched: WatchedShards | undefined;
  /** Calls `listener` when a standby has become a cluster of its own, before it serves a request as that. */
  onPromotion?(listener: () => void): void;
  /** True if this node leads the shard. */
  leads(shard: number): boolean;
  /** In a datastore, resolves when other nodes serve the shards that only this one has, or after some seconds. */
  handOverShards?(): Promise<void>;
}
