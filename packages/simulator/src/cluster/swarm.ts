/**
 * The settings of a run, for swarm testing (Groce et al., ISSTA 2012). Each seed draws its own sizes, rates and faults,
 * and leaves some faults off, because a run with every fault on never gets far enough to reach rare states.
 */
import type { Random } from "@quipu/core";
import { type CommitProtocol, defaultLimits } from "@quipu/state";
import type { FaultRates } from "../faults.ts";
import type { WorkloadShape } from "../model/workload.ts";
import type { EngineFaultRates } from "./engine-faults.ts";
import type { LinkCut } from "./partitions.ts";

export type SicknessName = "hung disk" | "slow disk" | "starved process" | "bad link" | "lost datastore";

/** Rates of the network's faults; chances are per 10,000 frames. */
export interface NetworkRates {
  /** The one-way latency, without the jitter. */
  readonly latencyUs: number;
  readonly jitterUs: number;
  readonly frameLost: number;
  readonly frameRepeated: number;
  /** The rate of reordered frames. At 0, each link keeps the order of its frames. */
  readonly frameReordered: number;
  /** The rate of frames that arrive once more, much later: across terms, restarts and pauses. */
  readonly frameReplayed: number;
  readonly frameDamaged: number;
  /**
   * The rate of frames with a flipped bit in the stream between two nodes, perhaps in the header. The effect depends on
   * the stream's parser.
   */
  readonly streamDamaged: number;
  /** Bytes in progress on one link before further frames are dropped. */
  readonly linkBytesMax: number;
}

/** The rates of faults and operator actions, per 10,000 steps of the chaos. There is one step every `chaosEveryUs`. */
export interface ChaosRates {
  readonly chaosEveryUs: number;
  readonly partitions: number;
  readonly slowLinks: number;
  /** An isolated leader still receives old messages for a while. */
  readonly lateEchoes: number;
  readonly pauses: number;
  readonly kills: number;
  readonly wipes: number;
  /** The rate at which a disk is copied, or rolled back to an earlier copy. */
  readonly setBacks: number;
  readonly wallJumps: number;
  readonly transfers: number;
  readonly memberChanges: number;
  readonly checkpoints: number;
  readonly orderlyStops: number;
  /** The rate of moves of a shard's replicas to other nodes ({@link drawPlacedSwarm}). */
  readonly placements: number;
  /** The rate of shard splits. */
  readonly splits: number;
  /** The rate of merges of two shards. */
  readonly merges: number;
  /** The rate of switches of a log to one of the swarm's engines. */
  readonly switches: number;
  /** The rate of outages of the datastore. */
  readonly outages: number;
  /** The rate of faults per 10,000 bad moments (an election, a joint configuration, a snapshot in progress). */
  readonly opportunism: number;
}

export interface ClusterSwarm extends FaultRates, WorkloadShape, NetworkRates, ChaosRates, EngineFaultRates {
  /**
   * The workloads that clients mix. If empty, they count on one shard, and a model of all operations checks each reply.
   */
  readonly workloads: readonly WorkloadName[];
  /** True if backups are taken all the time, and restored after the run. Needs the bank workload. */
  readonly backsUp: boolean;
  /** True if all nodes archive their logs. At the end the archive must have every record. */
  readonly archives: boolean;
  /** True if standby clusters follow this one and are promoted, one after another. Needs the bank workload. */
  readonly isFollowed: boolean;
  /** The time that a standby needs for the first file of its state. Meanwhile it spools the logs. */
  readonly standbyLoadMs: number;
  /** True if nodes mostly get a hint when another one has ended or is cut off. Otherwise it only falls silent. */
  readonly portsRefuse: boolean;
  /** What a host falls sick with at the end of the run, and in half of these runs during the faults too. */
  readonly sickness: SicknessName | "none";
  /** True if copies of some disks are recovered after the run, as if all other nodes were lost. */
  readonly recovers: boolean;
  /** True if the cluster is in a datastore, which the service is then ({@link drawDatastoreSwarm}). */
  readonly isInDatastore: boolean;
  /** In a datastore: true if each host gives all its processes the same name. Otherwise the cluster names them. */
  readonly namesNodes: boolean;
  /** In a datastore: the timeouts of suspicions and evictions, in percent of the real ones. */
  readonly membershipPercent: number;
  /** In a datastore: true if it reports that it has no room, so that idle shards publish again and lose their logs. */
  readonly isOverLimit: boolean;
  /** In a datastore: true if all nodes and their disks are lost at once, several times ({@link TotalLoss}). */
  readonly losesAllNodes: boolean;
  /** The number of nodes. 1 means a single node with a log on its own disk ({@link drawLoneSwarm}). */
  readonly nodes: number;
  /** The number of nodes that bootstrap the cluster. The others join. */
  readonly initialMembers: number;
  /**
   * True if faults begin before the bootstrap, otherwise right after it. A bootstrap needs all its nodes at once, so
   * under heavy faults it takes most of a run.
   */
  readonly disturbsBootstrap: boolean;
  /** The rate of requests to switch the engine or to transfer leadership, per 10,000 steps of the chaos. */
  readonly adminRequests: number;
  /** The number of times that the memory or the disks of all nodes are nearly full. Needs `workloads`. */
  readonly shortages: number;
  /** True if one node is full from some moment on, until the others have served without it. Needs `shortages`. */
  readonly minorityStaysFull: boolean;
  /** True if the cluster is created by an older version, and upgraded during the faults. */
  readonly upgrades: boolean;
  /** The number of nodes that are rolled back first. That often leaves no time to finish. Needs `upgrades`. */
  readonly rollbacks: number;
  readonly clients: number;
  /** The number of clients that only read. */
  readonly readers: number;
  readonly pipelineMax: number;
  readonly thinkUs: number;
  readonly goes: number;
  /** The longest duration of the fault phase, however few requests have succeeded. */
  readonly chaosMsMax: number;
  /** The request timeout after which a client considers its connection lost. */
  readonly timeoutUs: number;
  readonly recordsInFlightMax: number;
  readonly recordBytesTarget: number;
  readonly segmentBytes: number;
  readonly frameBytesMax: number;
  /** The room for each group's hard state in the write-ahead log. */
  readonly hardStateBytesMax: number;
  /** The number of requests that a replica queues before it refuses more. */
  readonly queuedItemsMax: number;
  readonly checkpointIntervalMs: number;
  /** The longest time for which a checkpoint may block the event loop. */
  readonly sliceMs: number;
  /** The time for which a refusal is remembered under its idempotency key. */
  readonly refusalRetentionMs: number;
  readonly snapshotChunkBytes: number;
  /** The time for which a node waits for a peer to send it a snapshot. */
  readonly peerTimeoutMs: number;
  /** The bytes of log that are kept for a member that is behind. Beyond that, the member gets a snapshot. */
  readonly followerPinBytes: number;
  readonly rewriteBytesMax: number;
  readonly tickMs: number;
  readonly electionTicks: number;
  readonly heartbeatTicks: number;
  readonly messageBytesMax: number;
  /** The timeout of the raft engine for an append or a tail request. */
  readonly appendDeadlineTicks: number;
  readonly forwardWindow: number;
  readonly messagesInFlightMax: number;
  /** The chance of a power cut at a send, per 10,000 frames. */
  readonly crashAtSend: number;
  /** The mean number of a host's events between two crashes at an arbitrary event. 0 turns this kind of crash off. */
  readonly crashEveryEvents: number;
  readonly crashKeeps: "random" | "all" | "none";
  /** The number of starts after which a node has no more faults. */
  readonly incarnationsMax: number;
  /** Percent of starts during which faults strike. */
  readonly faultyStartPercent: number;
  /** Percent of restarts before which a bit of the log flips. */
  readonly bitFlipPercent: number;
  /** The rate of misdirected writes, per 10,000 writes. */
  readonly misdirectedWrites: number;
  readonly restartUsMax: number;
  /** Clocks run up to this many parts per thousand fast or slow. */
  readonly driftPerThousand: number;
  readonly pauseUsMax: number;
  readonly partitionUsMax: number;
  readonly deliveryDelayUsMax: number;
  /** True if the cluster's planner also moves shards. */
  readonly plans: boolean;
  /** True if the planner also splits shards, and merges them again when the cluster has shrunk. Needs `plans`. */
  readonly plansShards: boolean;
  /** True if three nodes report that they are nearly full, until shards were split twice, a fourth joins or a merge needs room. Needs `plansShards`. */
  readonly isCrowded: boolean;
  /** True if an operator ends transactions over shards before their deadline. */
  readonly resolvesTransactions: boolean;
  /**
   * True if nodes join during the run, and the same number leave permanently. Clients continue until then ({@link
   * Growth}).
   */
  readonly grows: boolean;
  /** True if a minority of the nodes stays dead during healing. */
  readonly minorityStaysDead: boolean;
  /** The cut between two nodes that remains during healing. */
  readonly linkStaysCut: LinkCut;
  /** The engine on which the log starts. */
  readonly initialEngine: SwitchEngine;
  /** The engines to which the log is switched. */
  readonly engines: readonly SwitchEngine[];
  /**
   * True if many requests and answers of the service are lost or late. Otherwise only some kinds of its faults are on.
   */
  readonly isServiceHarsh: boolean;
  /** Scales the rates of the service's lost and late messages. A node in a datastore needs dozens of requests to start. */
  readonly serviceFaultPercent: number;
  /**
   * True if the service loses acknowledged batches in a failover. The run ends when all nodes refuse to continue
   * ({@link ServiceLoss}).
   */
  readonly losesBatches: boolean;
  /** The initial number of shards. More than one needs `workloads`. */
  readonly shards: number;
  /** The commit protocol of cross-shard transactions. */
  readonly protocol: CommitProtocol;
  /** The number of the bank's accounts: few, so that transactions conflict. */
  readonly accounts: number;
  readonly registers: number;
  /**
   * True if one hash or set has a slot far from the other key of its transactions, so that the two are nearly always on
   * different shards.
   */
  readonly separatesHashes: boolean;
  /** The time after which a coordinator lets the shards forget a finished transaction. A backup is hardest if it is short. */
  readonly tidyMs: number;
  /** A transaction with more keys counts as large, so that its steps wait for their turns. */
  readonly keysPerTurn: number;
  /** The rate at which a state file of a running node is damaged. */
  readonly badBlocks: number;
  /** Limits that make replicas forget the outcomes of forwarded records, or refuse many of them. */
  readonly forwardingLimits: { readonly rememberedMax?: number; readonly appendingBytesMax?: number };
}

/** An engine of a simulated own log. "local" is the disk of a node that is alone. */
export type SwitchEngine = "raft" | "multi-paxos" | "local";

/** The name of a workload: one for each file of that name in ../workloads. Hashes and sets are in collections.ts. */
export type WorkloadName =
  | "bank"
  | "sale"
  /** Needs "quotas", which sends its rules. */
  | "budgets"
  /** Needs "quotas" too. */
  | "books"
  | "passes"
  | "leases"
  | "registers"
  | "tallies"
  | "locks"
  | "scripts"
  | "hashes"
  | "sets"
  | "channels"
  | "quotas"
  | "renames"
  | "repeats"
  | "users"
  | "pipelines"
  | "scans"
  | "sdk";

export type Features = Pick<
  ClusterSwarm,
  | "workloads"
  | "placements"
  | "splits"
  | "merges"
  | "backsUp"
  | "archives"
  | "isFollowed"
  | "standbyLoadMs"
  | "portsRefuse"
  | "sickness"
  | "recovers"
  | "grows"
  | "losesBatches"
  | "changesRules"
  | "usesHashes"
  | "separatesHashes"
  | "tidyMs"
  | "keysPerTurn"
  | "badBlocks"
  | "forwardingLimits"
  | "disturbsBootstrap"
  | "adminRequests"
  | "resolvesTransactions"
  | "shortages"
  | "minorityStaysFull"
  | "upgrades"
  | "rollbacks"
>;

/** Settings with all features off: clients only count, on one shard. */
export const noFeatures: Features & Pick<ClusterSwarm, "plans" | "plansShards" | "isCrowded"> = {
  workloads: [],
  placements: 0,
  splits: 0,
  merges: 0,
  backsUp: false,
  archives: false,
  isFollowed: false,
  standbyLoadMs: 0,
  portsRefuse: false,
  sickness: "none",
  recovers: false,
  plans: false,
  plansShards: false,
  isCrowded: false,
  resolvesTransactions: false,
  grows: false,
  losesBatches: false,
  changesRules: false,
  usesHashes: false,
  separatesHashes: false,
  tidyMs: 250,
  keysPerTurn: 2_048,
  badBlocks: 0,
  forwardingLimits: {},
  disturbsBootstrap: false,
  adminRequests: 0,
  shortages: 0,
  minorityStaysFull: false,
  upgrades: false,
  rollbacks: 0,
};

/** Draws the sizes and faults of a run. {@link drawSettings} adds the features. */
export function drawClusterSwarm(random: Random): ClusterSwarm {
  const pick = <T>(...values: readonly T[]): T => values[random.below(values.length)] as T;
  /** Picks one of `values` in `percent` of the seeds, otherwise 0 (off). */
  const sometimes = (percent: number, ...values: readonly number[]): number =>
    random.chance(percent, 100) ? pick(...values) : 0;
  const nodes = pick(3, 3, 5);
  const initialMembers = nodes === 5 ? pick(3, 5) : 3;
  return {
    nodes,
    initialMembers,
    ...drawLoad(pick, random),
    ...drawNetwork(pick, sometimes),
    ...drawDisk(pick, sometimes),
    ...drawChaos(pick, sometimes),
    minorityStaysDead: random.chance(15, 100),
    ...drawSwitches(pick, sometimes),
    streamDamaged: sometimes(20, 20, 200),
    linkStaysCut: pick<LinkCut>("none", "none", "one way", "both ways"),
    // The order of the draws matters: the stored seeds of failpoints keep their values only if new settings are drawn
    // last.
    setBacks: sometimes(30, 500, 2_000),
    shards: pick(1, 1, 1, 2, 3, 4),
    protocol: pick<CommitProtocol>("two", "two", "three"),
    accounts: pick(3, 6, 20),
    registers: pick(2, 4, 8),
    ...noFeatures,
    ...sameForAllClusters,
  };
}

const sameForAllClusters = {
  ...{ isInDatastore: false, namesNodes: false, membershipPercent: 100, losesAllNodes: false, isOverLimit: false },
  serviceFaultPercent: 100,
  hardStateBytesMax: 1_024,
  queuedItemsMax: 1_000_000,
  sliceMs: 0.05,
  refusalRetentionMs: defaultLimits.idempotencyRefusalRetentionMs,
  incarnationsMax: 1_000_000,
  faultyStartPercent: 100,
  // In a cluster, the faults of the network already hit appends.
  appendLost: 0,
  appendAnswerLost: 0,
  appendRefused: 0,
  appendLate: 0,
} as const;

/** Draws the engines and the rate of switches between them. */
function drawSwitches(pick: Pick1, sometimes: Sometimes) {
  const initialEngine: SwitchEngine = pick("raft", "raft", "multi-paxos");
  const engines = pick<readonly SwitchEngine[]>(
    ["raft"],
    ["multi-paxos"],
    ["raft", "multi-paxos"],
    ["raft", "multi-paxos"],
    ["raft"],
  );
  return {
    initialEngine,
    engines,
    switches: sometimes(60, 100, 500, 2_000),
    outages: sometimes(30, 300),
    isServiceHarsh: pick(false, false, true),
  };
}

type Pick1 = <T>(...values: readonly T[]) => T;
type Sometimes = (percent: number, ...values: readonly number[]) => number;

function drawLoad(pick: Pick1, random: Random) {
  return {
    clients: pick(2, 3, 5),
    readers: pick(0, 1, 1),
    pipelineMax: pick(1, 3, 8),
    thinkUs: pick(2_000, 20_000, 60_000),
    goes: pick(60, 150, 300),
    chaosMsMax: 60_000,
    timeoutUs: pick(300_000, 1_000_000, 5_000_000),
    coldKeys: pick(3, 12, 60),
    hotPercent: pick(20, 50, 90),
    flushes: random.chance(10, 100),
    recordsInFlightMax: pick(1, 2, 4),
    recordBytesTarget: pick(200, 1_000, 3_000),
    segmentBytes: pick(192, 256) * 1024,
    frameBytesMax: 64 * 1024,
    checkpointIntervalMs: pick(300, 1_000, 10_000),
    snapshotChunkBytes: pick(256, 1_024, 16_384),
    peerTimeoutMs: pick(300, 1_500),
    followerPinBytes: pick(0, 2_000, 1_000_000),
    rewriteBytesMax: pick(4_000, 16_000),
    appendDeadlineTicks: pick(20, 60, 200),
    forwardWindow: pick(1, 4, 64),
    tickMs: pick(10, 50, 50),
    electionTicks: pick(5, 10),
    heartbeatTicks: pick(1, 2),
    messageBytesMax: pick(512, 4_096, 16_384),
    messagesInFlightMax: pick(2, 8, 64),
  } as const;
}

function drawNetwork(pick: Pick1, sometimes: Sometimes): Omit<NetworkRates, "streamDamaged"> {
  return {
    latencyUs: pick(50, 500, 5_000),
    jitterUs: pick(10, 500, 10_000),
    frameLost: sometimes(50, 50, 300, 1_500),
    frameRepeated: sometimes(40, 100, 1_000),
    frameReordered: sometimes(50, 500, 5_000),
    frameReplayed: sometimes(40, 20, 200),
    frameDamaged: sometimes(25, 20, 200),
    linkBytesMax: pick(16, 64, 1_024) * 1024,
  };
}

function drawDisk(pick: Pick1, sometimes: Sometimes) {
  return {
    ioLatencyUsMax: pick(50, 500, 5_000),
    shortWrites: sometimes(20, 100, 1_000),
    writeErrors: sometimes(10, 5, 20),
    diskFull: sometimes(15, 1_000, 5_000),
    syncErrors: sometimes(20, 10, 50),
    slowIo: sometimes(20, 20, 100),
    storeErrors: sometimes(10, 300, 2_000),
    crashAtEffect: sometimes(50, 10, 40),
    crashAtSend: sometimes(50, 5, 20),
    crashEveryEvents: sometimes(50, 1_000, 4_000),
    crashKeeps: pick("random", "random", "random", "all", "none"),
    bitFlipPercent: sometimes(20, 30),
    misdirectedWrites: sometimes(15, 10, 50),
    restartUsMax: pick(50_000, 500_000, 5_000_000),
    driftPerThousand: sometimes(40, 1, 20, 150),
    pauseUsMax: pick(2_000, 200_000, 3_000_000, 60_000_000),
    partitionUsMax: pick(300_000, 3_000_000, 15_000_000),
    deliveryDelayUsMax: sometimes(25, 200, 5_000),
  } as const;
}

function drawChaos(
  pick: Pick1,
  sometimes: Sometimes,
): Omit<ChaosRates, "switches" | "outages" | "setBacks" | "placements" | "splits" | "merges"> {
  return {
    chaosEveryUs: pick(20_000, 100_000, 400_000),
    partitions: sometimes(60, 200, 1_000),
    slowLinks: sometimes(25, 300),
    lateEchoes: sometimes(15, 300),
    pauses: sometimes(50, 100, 600),
    kills: sometimes(50, 100, 500),
    wipes: sometimes(30, 500, 2_000),
    wallJumps: sometimes(20, 200),
    transfers: sometimes(40, 200, 1_000),
    memberChanges: sometimes(40, 200, 1_000),
    checkpoints: sometimes(60, 500, 2_000),
    orderlyStops: sometimes(20, 100),
    opportunism: sometimes(50, 100, 1_000),
  };
}
