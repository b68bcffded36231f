/**
 * The interface of a log backend, which determines where a node's registers and logs are stored, and how the node gets
 * its number.
 *
 * - A node with an own log, alone or with others, stores them in groups on the cluster's disks ({@link openClusterLog}).
 * - A node in a datastore stores them in PostgreSQL, etcd or ZooKeeper (`DatastoreBackend`).
 */
import type { MemberId } from "@quipu/consensus";
import type { QuipuError } from "@quipu/core";
import type { PeerHub } from "@quipu/log";
import type { PeerMessage } from "@quipu/protocol";
import type { ShardLink, WriteGate, WriterIdentity } from "@quipu/shard";
import type { ClusterLogs, ShardLogs } from "../logs/cluster-logs.ts";
import { metadataGroup } from "../metadata/group-numbers.ts";
import type { IdentityRegister } from "../metadata/identity.ts";

export interface LogBackend {
  /** The member id by which other nodes know this node. */
  readonly member: MemberId;
  readonly identity: Pick<IdentityRegister, "member" | "present">;
  readonly hub: PeerHub;
  readonly opening: ClusterLogs;
  /** The shards with their logs. Pending until a quorum, or the datastore, has answered. */
  readonly opened: Promise<ShardLogs>;
  /**
   * True while no other node belongs to the cluster, so that only this node writes to the logs. Becomes false when the
   * first one joins.
   */
  readonly isAlone: () => boolean;
  /** Returns the link over which the replicas of the shard reach each other. */
  linkOf(shard: number): ShardLink;
  /**
   * Returns the writer identity for the next replica. Its incarnation is higher than all earlier ones and than `above`,
   * and is durable when the promise resolves.
   */
  nextIdentity(above?: number): Promise<WriterIdentity>;
  /** Makes the node's own log refuse writes with `reason`, until this is called with undefined. */
  suspend(reason: QuipuError | undefined): void;
  close(): Promise<void>;
}

/**
 * Returns the test for the messages that a node drops while it is out. For the logs of its shards it is then dead, so it
 * stores nothing, and nobody keeps records for it. It still follows the metadata.
 */
export function mutedWhileOut(gate: WriteGate | undefined): (message: PeerMessage) => boolean {
  return (message) =>
    gate?.isOut === true && ("group" in message ? message.group !== metadataGroup : message.type === "stored");
}
