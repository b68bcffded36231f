/**
 * The interface of a log backend, which determines where a node's registers and logs are stored, and how the node gets
 * its number.
 *
 * - A node of a cluster, alone or with others, stores them in groups on the cluster's own disks ({@link
 *   openClusterLog}).
 * - A node in a datastore stores them in PostgreSQL, etcd or ZooKeeper (`DatastoreBackend`).
 * - An external-log node stores them in etcd, ZooKeeper or PostgreSQL ({@link openServiceBackend}).
 */
import type { MemberId } from "@quipu/consensus";
import type { QuipuError } from "@quipu/core";
import type { LogletName, PeerHub } from "@quipu/log";
import type { ShardLink, SnapshotRepository, WriterIdentity } from "@quipu/shard";
import type { ClusterLogs, ShardLogs } from "../logs/cluster-logs.ts";
import type { IdentityRegister } from "../metadata/identity.ts";
import type { StopReports } from "./stop-reports.ts";

export interface LogBackend {
  /** The member id by which other nodes know this node. */
  readonly member: MemberId;
  /**
   * True while no other node belongs to the cluster, so that only this node writes to the logs. Becomes false when the
   * first one joins.
   */
  readonly isAlone: () => boolean;
  /** The shards with their logs. Pending until a quorum, or the service, has answered. */
  readonly opened: Promise<ShardLogs>;
  /** The id of the log that the nodes share. Only on external-log nodes. */
  readonly logId?: string;
  /** The reports of stopped replicas. Only on external-log nodes, which cannot ask each other. */
  readonly stopReports?: StopReports;
  /** Returns the link over which the shard sends and fetches snapshots. */
  linkOf(shard: number): ShardLink;
  /**
   * Returns the writer identity for the next replica. Its incarnation is higher than all earlier ones and than `above`,
   * and is durable when the promise resolves.
   */
  nextIdentity(above?: number): Promise<WriterIdentity>;
  /** The locations for snapshots in an external service. Undefined if no service can store snapshots for this node. */
  readonly snapshots: SnapshotLocations | undefined;
  /** Makes the node's own log refuse writes with `reason`, until this is called with undefined. */
  suspend(reason: QuipuError | undefined): void;
  close(): Promise<void>;
}

/** The log backend of a node that is a member of a cluster. */
export interface ClusterBackend extends LogBackend {
  readonly identity: Pick<IdentityRegister, "member" | "present">;
  readonly hub: PeerHub;
  readonly opening: ClusterLogs;
}

/** Says which segments of a log need snapshots of the state in an external service, and where these are stored. */
export interface SnapshotLocations {
  /**
   * Names the location for a segment's snapshots. The log is trimmed only up to a snapshot in that location. Undefined if the
   * nodes have enough copies of the state.
   */
  locationOf(shard: number, segment: LogletName): string | undefined;
  /**
   * Returns the repository for a segment's snapshots: one object for all segments in the same service. Undefined if no
   * service stores the segment.
   */
  repositoryOf(shard: number, segment: LogletName): Promise<SnapshotRepository | undefined>;
}
