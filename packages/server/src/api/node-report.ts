/**
 * The report about itself that a node sends to the other nodes a few times per second. `quipu status` shows one row for
 * each report.
 */
import { clusterNodesMax, labelsMax } from "@quipu/core";
import { shardsMax } from "@quipu/routing";
import { z } from "zod";
import type { ListenAddress, StoppedReplica } from "../status/node-status.ts";
import { type WorkReport, workReportSchema } from "./work-report.ts";

export interface NodeReport {
  readonly version: string;
  readonly member: number;
  readonly incarnation: number;
  readonly ready: boolean;
  /**
   * The phase of the node's first shard that does not serve, if there is one: loading, replaying, serving, fetching,
   * failed or stopped.
   */
  readonly phase: string;
  readonly role: string;
  readonly term: number;
  /** The member that this node knows as leader, which may be itself. Null if it knows of no leader. */
  readonly leader: number | null;
  /** The members in this node's configuration of the group. */
  readonly members: readonly number[];
  readonly appliedPosition: number;
  readonly committedPosition: number;
  /** The shards to which this node's clients send commands, with the number of commands per second. */
  readonly loads?: readonly (readonly [shard: number, perSecond: number])[] | undefined;
  /**
   * The shards that the node does not serve at present, for example because it is fetching their state or is stopping.
   */
  readonly unserved?: readonly number[] | undefined;
  /** The node's replicas that have stopped at a record. */
  readonly stopped?: readonly StoppedReplica[] | undefined;
  /**
   * The shards that this node leads and that have replicas on only some nodes, so that the other nodes cannot know the
   * leader. Absent if there are none.
   */
  readonly leads?: readonly (readonly [shard: number, term: number])[] | undefined;
  /** See `ClusterNode.chainVersionsReached`. */
  readonly chainVersionsReached?: number | undefined;
  /** The names of the nodes to which this node has a direct link. */
  readonly links?: readonly string[] | undefined;
  /** The names of the settings in which this node differs from the cluster. Absent if there are none. */
  readonly differing?: readonly string[] | undefined;
  /** The names of the controllers that have been failing for a minute or more. Absent if there are none. */
  readonly failing?: readonly string[] | undefined;
  /** The node's load. Absent until the node serves. */
  readonly work?: WorkReport | undefined;
  /** The address of the node's RESP server. `http` is that of its HTTP server. */
  readonly resp: ListenAddress;
  readonly http: ListenAddress;
  /** The node's peer address. Nodes that do not know this node yet learn its address here. */
  readonly peer?: ListenAddress | undefined;
  /** The node's labels as `key=value`, sorted. */
  readonly labels?: readonly string[] | undefined;
  /** The address of the node's port for Redis Cluster clients. Absent if it has none. */
  readonly cluster?: ListenAddress | undefined;
}

const count = z.number().int();
const address = z.object({ host: z.string(), port: count.min(0).max(65_535) });

export const stoppedReplicaSchema: z.ZodType<StoppedReplica> = z.object({
  shard: count,
  position: z.string(),
  command: z.string().nullable(),
  what: z.string(),
});

export const nodeReportSchema: z.ZodType<NodeReport> = z.object({
  version: z.string(),
  member: count,
  incarnation: count,
  ready: z.boolean(),
  phase: z.string(),
  role: z.string(),
  term: count,
  leader: count.nullable(),
  members: z.array(count).max(2 * clusterNodesMax),
  appliedPosition: count,
  committedPosition: count,
  loads: z
    .array(z.tuple([count, count]))
    .max(shardsMax)
    .optional(),
  unserved: z.array(count).max(shardsMax).optional(),
  stopped: z.array(stoppedReplicaSchema).max(shardsMax).optional(),
  leads: z
    .array(z.tuple([count, count]))
    .max(shardsMax)
    .optional(),
  chainVersionsReached: count.optional(),
  links: z.array(z.string()).max(clusterNodesMax).optional(),
  differing: z.array(z.string().max(64)).max(64).optional(),
  failing: z.array(z.string().max(64)).max(64).optional(),
  work: workReportSchema.optional(),
  resp: address,
  http: address,
  peer: address.optional(),
  labels: z.array(z.string().max(128)).max(labelsMax).optional(),
  cluster: address.optional(),
});
