/** The report about itself that a node sends to the other nodes. `quipu status` shows one row for each report. */
import { membersOf, quorumIndex } from "@quipu/consensus";
import { clusterNodesMax, type Frozen, labelsMax, nodeParts } from "@quipu/core";
import { shardsMax } from "@quipu/routing";
import { commandIdText } from "@quipu/state";
import { z } from "zod";
import type { ClusterNode } from "../node/cluster-node.ts";

/**
 * The maximum number of remarks in a report. Reports are sent a few times per second, and a person would not read more.
 */
const remarksMax = 10;
const remarkLengthMax = 300;

const count = z.number().int();
const amount = count.min(0);
const pairs = z.array(z.tuple([count, count])).max(shardsMax);
/** Numbers, or the first and the last of a run of them. */
const shardRuns = z
  .array(z.union([count, z.tuple([count, count])]))
  .refine((runs) => runs.reduce((sum: number, run) => sum + lengthOf(run), 0) <= shardsMax, "too many shards")
  .transform((runs) => runs.flatMap(numbersOf));
const address = z.object({ host: z.string(), port: count.min(0).max(65_535) });

export const stoppedReplicaSchema = z.object({
  shard: count,
  position: z.string().describe("The position of the record"),
  /** Such as "12/3", which `quipu shards void` takes too. */
  command: z
    .string()
    .nullable()
    .describe("The command, as the voidCommand request takes it; null if it cannot be voided"),
  what: z.string().describe("What the replica was applying"),
  damage: z.string().optional().describe("The file and offset, if damage stopped the replica"),
});

export const sicknessSchema = z.object({
  part: z.enum(nodeParts).describe("datastore: the node's connection to it"),
  text: z.string().describe("For example: takes 150 ms for a sync"),
});

export const shortageSchema = z.object({
  resource: z.enum(["memory", "disk", "datastore"]),
  effect: z
    .enum(["none", "refusesKeys", "droppedOut"])
    .describe(
      "none: it is nearly full; refusesKeys: its shards reject new keys; droppedOut: the other nodes continue without it",
    ),
  missingMebibytes: amount.optional().describe("How much space a node that dropped out needs to rejoin"),
});

/** A full node has room to copy at least three times the memory that one of these slots stands for. */
export const sampledSlotCount = 64;

const workReportSchema = z.object({
  /** The node's processor usage over the last few seconds. */
  busyPercent: amount,
  memoryMebibytes: amount,
  /** The memory limit of the node's process. */
  memoryMebibytesMax: amount,
  /** What the memory takes: the shards together, the copies of splits, and the part of these that is taken. Undefined if unknown. */
  budget: z.object({ shardKibibytes: amount, copyKibibytes: amount, unfreedKibibytes: amount }).optional(),
  /** For each large shard that the node leads: slots that stand for equal shares of its memory. */
  sampled: z
    .array(z.tuple([amount, z.array(amount).max(sampledSlotCount)]))
    .max(shardsMax)
    .optional(),
  /** What the disk takes before new entries are refused. Undefined if unknown. */
  diskRoomMebibytes: amount.optional(),
  /** The memory usage and the size of the files of each shard that the node leads. */
  led: z.array(z.tuple([amount, amount, amount])).max(shardsMax), // [shard, kibibytes in memory, kibibytes on disk]
  /** The slots that get a large share of their shard's changes, with that share in percent. */
  busiest: z.array(z.tuple([amount, amount, amount])).max(shardsMax), // [shard, slot, percent]
  /** The things that the planner cannot do, with the reasons. Only the leader of the cluster reports them. */
  remarks: z.array(z.string()).max(remarksMax),
  /** The number of nodes that the autoscaler wants, and the reason. Only the leader of the cluster reports it. */
  recommendation: z.object({ wanted: amount, reason: z.string() }).optional(),
});

const scanReportSchema = z.object({
  /** The time for which clients have been scanning the node's keys. Absent if none is. */
  ageMs: amount.optional(),
  /** The shards of which the node takes itself to be the master. */
  shards: z.array(count).max(shardsMax),
  /** The number of connections that list keys repeatedly, by the checksum of their host. */
  scanners: z.array(z.tuple([count, count])), // [host, count]
});

/** Texts have no limits besides that of a frame: a report that fails the schema is dropped, and its node looks stale. */
export const nodeReportSchema = z.object({
  version: z.string(),
  member: count,
  incarnation: count,
  ready: z.boolean(),
  /** True if the node was told to stop, and serves only until its load balancer has noticed. */
  isStopping: z.literal(true).optional(),
  /**
   * The phase of the node's first shard that does not serve, if there is one: loading, replaying, serving, fetching,
   * failed or stopped.
   */
  phase: z.string(),
  role: z.string(),
  term: count,
  /** The member that this node knows as leader, which may be itself. Null if it knows of no leader. */
  leader: count.nullable(),
  /** The members in this node's configuration of the group. Empty in a {@link briefReport}. */
  members: z.array(count).max(2 * clusterNodesMax),
  appliedPosition: count,
  committedPosition: count,
  /** The shards to which this node's clients send commands, with the number of commands per second. */
  loads: pairs.optional(), // [shard, per second]
  /**
   * The shards that the node does not serve at present, for example because it is fetching their state or is stopping.
   */
  unserved: shardRuns.optional(),
  /** The node's replicas that have stopped at a record. */
  stopped: z.array(stoppedReplicaSchema).max(shardsMax).optional(),
  /**
   * The shard, the term and the leader for each of its groups that is on only some nodes. The other nodes cannot know
   * these leaders.
   */
  leaders: z
    .array(z.tuple([count, count, count]))
    .max(shardsMax)
    .optional(),
  /** The names of the nodes to which this node has a direct link. Only version 1.0 reads them, to find relays. */
  links: z.array(z.string()).max(clusterNodesMax).optional(),
  /** The names of the settings in which this node differs from the cluster. Absent if there are none. */
  differing: z.array(z.string()).max(64).optional(),
  /** The fingerprints of the secrets and certificates that the node uses, by name. */
  secrets: z.record(z.string(), z.string()).optional(),
  /** Absent until the node serves Redis Cluster clients. */
  scans: scanReportSchema.optional(),
  /** The names of the controllers that have been failing for a minute or more. Absent if there are none. */
  failing: z.array(z.string()).max(64).optional(),
  /** The delay that each part of the node currently causes. An idle part has none. */
  delaysMs: z.partialRecord(z.enum(nodeParts), amount.optional()).optional(),
  /** The delay of the part that lags, whether the node stands aside or not. Absent if none does. */
  lagMs: amount.optional(),
  /** Absent if the node is well. */
  sickness: sicknessSchema.optional(),
  /** The shards for which a record of this node has been waiting for seconds. Absent if there are none. */
  stalled: z.array(count).max(shardsMax).optional(),
  /** Absent if the node has enough room to stand in for a full one. */
  shortage: shortageSchema.optional(),
  /** The shards of the node that refuse new keys, for whichever of their replicas. Absent if there are none. */
  refusing: z.array(count).max(shardsMax).optional(),
  /** The shards whose voters, as this node's log has them, are mostly members that no longer exist. Absent if there are none. */
  lost: z.array(count).max(shardsMax).optional(),
  /** True if the node has seen no change and no trouble lately. The nodes rest while all of them are calm. */
  isCalm: z.literal(true).optional(),
  /** True if the node's load is high enough to keep the planner awake. */
  isLoaded: z.literal(true).optional(),
  /** The node's load. Absent until the node serves. */
  work: workReportSchema.optional(),
  /** The address of the node's RESP server. `http` is that of its HTTP server. */
  resp: address,
  http: address,
  /** The node's peer address. Nodes that do not know this node yet learn its address here. */
  peer: address.optional(),
  /** The node's labels as `key=value`, sorted. */
  labels: z.array(z.string()).max(labelsMax).optional(),
  /** The address of the node's port for Redis Cluster clients. Absent if it has none. */
  cluster: address.optional(),
});

export type NodeReport = Frozen<z.infer<typeof nodeReportSchema>>;
export type SentReport = Frozen<z.input<typeof nodeReportSchema>>;
export interface ReceivedReport extends NodeReport {
  /** The latest committed position that the receiver knew when the report arrived. */
  readonly latestPosition?: number;
}
/** A replica that a bug or a damaged file has stopped while it applied a record. */
export type StoppedReplica = Frozen<z.infer<typeof stoppedReplicaSchema>>;
/** What a node is short of, and what follows from that. */
export type Shortage = Frozen<z.infer<typeof shortageSchema>>;
/** The load of a node, for the planner and the autoscaler. */
export type WorkReport = Frozen<z.infer<typeof workReportSchema>>;
/** The load of a process. */
export type ProcessUsage = Pick<WorkReport, "busyPercent" | "memoryMebibytes" | "memoryMebibytesMax">;
/** What other nodes need to know so that Redis Cluster clients miss no key when they scan each master. */
export type ScanReport = Frozen<z.infer<typeof scanReportSchema>>;

type Run = number | readonly [first: number, last: number];

function lengthOf(run: Run): number {
  return typeof run === "number" ? 1 : Math.max(1, run[1] - run[0] + 1);
}

function numbersOf(run: Run): number | number[] {
  return typeof run === "number" ? run : Array.from({ length: lengthOf(run) }, (_, at) => run[0] + at);
}

/** From this feature level on, every node reads a {@link briefReport}. */
export const featureLevelOfBriefReports = 3;

/**
 * Returns the report in a form whose size does not grow with the cluster. It is enough for a ready node: only one that
 * does not serve looks for itself among the members.
 */
export function briefReport(report: NodeReport): SentReport {
  const unserved: [first: number, last: number][] = [];
  for (const shard of report.unserved ?? []) {
    const run = unserved.at(-1);
    if (run?.[1] === shard - 1) run[1] = shard;
    else unserved.push([shard, shard]);
  }
  return { ...report, members: [], unserved: unserved.map((run) => (run[0] === run[1] ? run[0] : run)) };
}

/** Returns the latest committed position in a node's own view and in its reports from others. */
export function latestPosition(view: ClusterNode["view"], reports: Iterable<NodeReport>): number {
  return Math.max(view?.committedPosition ?? 0, ...Array.from(reports, (report) => report.committedPosition));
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

/** True if a sick or full node may leave its work to the node with this report. */
export function canStandIn({ ready, isStopping }: NodeReport): boolean {
  return ready && isStopping !== true;
}

/** True if the node with this report or status has left its shards to the others, because it is full. */
export function hasDroppedOut(node: Pick<NodeReport, "shortage"> | undefined): boolean {
  return node?.shortage?.effect === "droppedOut";
}

/** Returns the shards whose replicas on this node refuse new keys at present. */
export function refusingShards({ openShards, isFull }: ClusterNode): readonly number[] {
  return [...(isFull ? [] : (openShards?.entries() ?? []))].flatMap(([shard, { parts, machine }]) => {
    const endMs = machine.shortageEndMs;
    return endMs > machine.logTimeMs && endMs > (parts.replica?.stampNowMs() ?? Infinity) ? shard : [];
  });
}

/** Returns the shards that can never elect a leader again, because too many nodes have returned without their data. */
export function lostShards(node: ClusterNode): readonly number[] {
  return (node.openShards?.map.shards ?? []).filter((shard) => {
    const { group } = node.logOf(shard);
    if (group === undefined || group.leadership.leader !== undefined || node.topology === undefined) return false;
    const { configuration } = group;
    const members = membersOf(node.topology.members);
    return (
      configuration.voters.length > 0 && quorumIndex(configuration, (voter) => Number(members.includes(voter))) === 0
    );
  });
}

const receiversMax = 8;

/**
 * Returns the receivers of a node's next report. In a small cluster, these are all nodes. In a large one, they are a few
 * nodes in rotation and always the leader, so that the number of reports grows linearly with the cluster and not
 * quadratically. With 100 nodes, each hears from every other within seven seconds, unless they rest.
 *
 * `others` must always be in the same order. `turn` must grow by one with each call.
 */
export function reportAudience<Peer>(others: readonly Peer[], leader: Peer | undefined, turn: number): readonly Peer[] {
  if (others.length <= receiversMax) return others;
  const first = turn * receiversMax;
  const chosen = new Set(Array.from({ length: receiversMax }, (_, i) => others[(first + i) % others.length] as Peer));
  if (leader !== undefined && others.includes(leader)) chosen.add(leader);
  return [...chosen];
}
