/**
 * The interface for the kinds of nodes, which differ in where the registers and logs of their shards are, and how a node gets its number.
 *
 * - A node of a cluster, alone or with others, has them in groups on the disks of the cluster's nodes ({@link openClusterLog}).
 * - Nodes in front of an etcd or a ZooKeeper have them there ({@link openServiceBackend}).
 */
import type { MemberId } from "@quipu/consensus";
import type { QuipuError } from "@quipu/core";
import type { LogletName } from "@quipu/log";
import type { SnapshotLink, SnapshotRepository, WriterIdentity } from "@quipu/shard";
import type { ShardLogs } from "../logs/cluster-chain.ts";
import type { StopReports } from "./stop-reports.ts";

export interface LogBackend {
  /** This node, as the others of its cluster or service know it. */
  readonly member: MemberId;
  /** No other node belongs to the cluster, so none writes to the logs. Becomes false when the first one joins. */
  readonly isAlone: () => boolean;
  /** The shards with their logs. Pending until a quorum, or the service, has answered. */
  readonly opened: Promise<ShardLogs>;
  /** Only in front of a service: the id of the log that the nodes share. */
  readonly logId?: string;
  /** Only in front of a service, where nodes cannot ask each other. */
  readonly stopReports?: StopReports;
  /** Where the shard sends and fetches states. */
  linkOf(shard: number): SnapshotLink;
  /** The identity of the next replica: higher than all before it and than `above`, and durable when it resolves. */
  nextIdentity(above?: number): Promise<WriterIdentity>;
  /** Undefined: no service can keep snapshots for this node. */
  readonly snapshots: SnapshotPlaces | undefined;
  /** While there is a reason, the node's own log refuses writes with it. */
  suspend(reason: QuipuError | undefined): void;
  close(): Promise<void>;
}

/** Which segments of a log need state snapshots beside them in a service, and where those are. */
export interface SnapshotPlaces {
  /**
   * Names the place beside a segment. Undefined: the nodes have enough copies of the state. Else the log is trimmed only up to a
   * snapshot in that place.
   */
  placeOf(shard: number, segment: LogletName): string | undefined;
  /** The same object for all segments in one service. Undefined: no service keeps this segment. */
  repositoryOf(shard: number, segment: LogletName): Promise<SnapshotRepository | undefined>;
}
