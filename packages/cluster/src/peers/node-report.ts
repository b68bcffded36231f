/**
 * The report about itself that a node sends to the other nodes a few times per second. `quipu status` shows one row for
 * each report.
 */
import { clusterNodesMax, labelsMax, type PeerAddress } from "@quipu/core";
import { shardsMax } from "@quipu/routing";
import { commandIdText } from "@quipu/state";
import { z } from "zod";
import type { ClusterNode } from "../node/cluster-node.ts";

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
  /** The names of the nodes to which this node has a direct link. */
  readonly links?: readonly string[] | undefined;
  /** The names of the settings in which this node differs from the cluster. Absent if there are none. */
  readonly differing?: readonly string[] | undefined;
  /** The names of the controllers that have been failing for a minute or more. Absent if there are none. */
  readonly failing?: readonly string[] | undefined;
  /** Absent until the node serves Redis Cluster clients. */
  readonly scans?: ScanReport | undefined;
  /** The node's load. Absent until the node serves. */
  readonly work?: WorkReport | undefined;
  /** The address of the node's RESP server. `http` is that of its HTTP server. */
  readonly resp: PeerAddress;
  readonly http: PeerAddress;
  /** The node's peer address. Nodes that do not know this node yet learn its address here. */
  readonly peer?: PeerAddress | undefined;
  /** The node's labels as `key=value`, sorted. */
  readonly labels?: readonly string[] | undefined;
  /** The address of the node's port for Redis Cluster clients. Absent if it has none. */
  readonly cluster?: PeerAddress | undefined;
}

/** A replica that a bug or a damaged file has stopped while it applied a record. */
export interface StoppedReplica {
  readonly shard: number;
  /** The position of the record. */
  readonly position: string;
  /** The command as `quipu shards void` takes it, such as "12/3". Null if it cannot be voided. */
  readonly command: string | null;
  /** A readable description of what the replica was applying. */
  readonly what: string;
  /** The file and the offset, if damage has stopped it. */
  readonly damage?: string | undefined;
}

/** The load of a process. */
export interface ProcessUsage {
  /** The node's processor usage over the last few seconds. */
  readonly busyPercent: number;
  readonly memoryMebibytes: number;
  /** The memory limit of the node's process. */
  readonly memoryMebibytesMax: number;
}

/** The load of a node, for the planner and the autoscaler. */
export interface WorkReport extends ProcessUsage {
  /** What the disk takes before new entries are refused. Undefined if unknown. */
  readonly diskRoomMebibytes?: number | undefined;
  /** The memory usage and the size of the files of each shard that the node leads. */
  readonly led: readonly (readonly [shard: number, kibibytes: number, diskKibibytes: number])[];
  /** The slots that get a large share of their shard's changes, with that share in percent. */
  readonly busiest: readonly (readonly [shard: number, slot: number, percent: number])[];
  /** The things that the planner cannot do, with the reasons. Only the leader of the cluster reports them. */
  readonly remarks: readonly string[];
  /** The number of nodes that the autoscaler wants, and the reason. Only the leader of the cluster reports it. */
  readonly recommendation?: { readonly wanted: number; readonly reason: string } | undefined;
}

/**
 * The maximum number of remarks in a report. Reports are sent a few times per second, and a person would not read more.
 */
const remarksMax = 10;
const remarkLengthMax = 300;

const count = z.number().int();
const amount = count.min(0);
const address = z.object({ host: z.string(), port: count.min(0).max(65_535) });

export const stoppedReplicaSchema: z.ZodType<StoppedReplica> = z.object({
  shard: count,
  position: z.string(),
  command: z.string().nullable(),
  what: z.string(),
  damage: z.string().optional(),
});

const workReportSchema: z.ZodType<WorkReport> = z.object({
  busyPercent: amount,
  memoryMebibytes: amount,
  memoryMebibytesMax: amount,
  diskRoomMebibytes: amount.optional(),
  led: z.array(z.tuple([amount, amount, amount])).max(shardsMax),
  busiest: z.array(z.tuple([amount, amount, amount])).max(shardsMax),
  remarks: z.array(z.string().max(remarkLengthMax)).max(remarksMax),
  recommendation: z.object({ wanted: amount, reason: z.string().max(remarkLengthMax) }).optional(),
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
  links: z.array(z.string()).max(clusterNodesMax).optional(),
  differing: z.array(z.string().max(64)).max(64).optional(),
  scans: z
    .object({
      ageMs: amount.optional(),
      shards: z.array(count).max(shardsMax),
      scanners: z.array(z.tuple([count, count])),
    })
    .optional(),
  failing: z.array(z.string().max(64)).max(64).optional(),
  work: workReportSchema.optional(),
  resp: address,
  http: address,
  peer: address.optional(),
  labels: z.array(z.string().max(128)).max(labelsMax).optional(),
  cluster: address.optional(),
});

/** What other nodes need to know so that Redis Cluster clients miss no key when they scan each master. */
export interface ScanReport {
  /** The time for which clients have been scanning the node's keys. Absent if none is. */
  readonly ageMs?: number | undefined;
  /** The shards of which the node takes itself to be the master. */
  readonly shards: readonly number[];
  /** The number of connections that list keys repeatedly, by the checksum of their host. */
  readonly scanners: readonly (readonly [host: number, count: number])[];
}

export function cutRemarks(remarks: readonly string[]): readonly string[] {
  return remarks.slice(0, remarksMax).map((remark) => remark.slice(0, remarkLengthMax));
}

/** Returns the replicas of this node that have stopped and do not serve again yet. */
export function stoppedReplicas(node: ClusterNode | undefined): readonly StoppedReplica[] {
  return [...(node?.openShards?.entries() ?? [])].flatMap(([shard, { failure }]) => {
    if (failure === undefined) return [];
    const { position, commandId, what, damage } = failure;
    const command = commandId === undefined ? null : commandIdText(commandId);
    return [{ shard, position: String(position), command, what, damage }];
  });
}

const receiversMax = 8;

/**
 * Returns the receivers of a node's next report. In a small cluster, these are all nodes. In a large one, they are a few
 * nodes in rotation and always the leader, so that the number of reports grows linearly with the cluster and not
 * quadratically. With 100 nodes, each hears from every other within seven seconds.
 *
 * `others` are node names, always in the same order. `turn` must grow by one with each call.
 */
export function reportAudience(others: readonly string[], leader: string | undefined, turn: number): readonly string[] {
  if (others.length <= receiversMax) return others;
  const first = turn * receiversMax;
  const chosen = new Set(Array.from({ length: receiversMax }, (_, i) => others[(first + i) % others.length] as string));
  if (leader !== undefined && others.includes(leader)) chosen.add(leader);
  return [...chosen];
}
