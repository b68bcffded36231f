/** The logs of a node of a cluster, as the node and its controllers use them, on its own disks or in a datastore. */
import type { Chain, GroupEngines, VirtualLog } from "@quipu/log";
import type { ShardMap } from "@quipu/routing";
import type { TransactionalStore } from "../metadata/transaction.ts";
import type { Topology } from "../topology/topology.ts";
import type { ShardLog } from "./shard-log.ts";

/** The shards of a cluster with their logs open. */
export interface ShardLogs {
  readonly map: ShardMap;
  /** The logs, by shard. */
  readonly logs: ReadonlyMap<number, VirtualLog>;
}

export interface ClusterLogs {
  /** The consensus groups of this node. It has none in a datastore. */
  readonly engines: Pick<GroupEngines, "group" | "groups" | "made">;
  readonly metadata: TransactionalStore;
  readonly topology: Topology;
  /** Returns the log of a shard, which must be open. */
  chainOf(shard: number): ShardLog;
  /** Creates the log of a new shard, beginning at position `base`, unless it exists. Resolves to its chain. */
  createLog(shard: number, engine: string, base: number): Promise<Chain>;
  /** Opens the log of a shard that was created after the start. Returns undefined if the shard has no log yet. */
  openShard(shard: number): Promise<VirtualLog> | undefined;
  /** Closes the log of a merged shard for good, and deletes this node's part of it. The log need not be open. */
  dropLog(shard: number): Promise<void>;
  /** Drops what this node has noted about the shards that the map has forgotten. */
  forget(map: ShardMap): Promise<void>;
}
