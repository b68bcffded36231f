/**
 * Swarm testing (Groce et al., ISSTA 2012): each seed draws its own sizes, rates and faults, some of them off, because a run
 * with every fault on never gets far enough to meet the rare ones.
 */
import type { Random } from "@quipu/core";
import { type CommitProtocol, defaultLimits } from "@quipu/state";
import type { FaultRates } from "../faults.ts";
import type { WorkloadShape } from "../model/workload.ts";
import type { EngineFaultRates } from "./engine-faults.ts";
import type { LinkCut } from "./partitions.ts";

/** Rates of the network's faults; chances are per 10,000 frames. */
export interface NetworkRates {
  /** One way, without the jitter. */
  readonly latencyUs: number;
  readonly jitterUs: number;
  readonly frameLost: number;
  readonly frameRepeated: number;
  /** Frames that overtake others; without this each link keeps their order. */
  readonly frameReordered: number;
  /** Frames that come once more, much later: across terms, restarts and pauses. */
  readonly frameReplayed: number;
  readonly frameDamaged: number;
  /** Frames of which a bit changes in the stream between two nodes, in the header as well. What follows depends on the stream. */
  readonly streamDamaged: number;
  /** Bytes in progress on one link before further frames are dropped. */
  readonly linkBytesMax: number;
}

/** Per 10,000 steps of the chaos, which come every `chaosEveryUs`. */
export interface ChaosRates {
  readonly chaosEveryUs: number;
  readonly partitions: number;
  readonly slowLinks: number;
  /** An isolated leader still receives old messages for a while. */
  readonly lateEchoes: number;
  readonly pauses: number;
  readonly kills: number;
  readonly wipes: number;
  /** A disk is copied, or comes back as it was in an earlier copy. */
  readonly setBacks: number;
  readonly wallJumps: number;
  readonly transfers: number;
  readonly memberChanges: number;
  readonly checkpoints: number;
  readonly orderlyStops: number;
  /** Of the nodes that a shard has its replicas on ({@link drawPlacedSwarm}). */
  readonly placements: number;
  /** Of the slots of a shard, some of which leave for a new one. */
  readonly splits: number;
  /** Of what keeps the log, live, to one of the swarm's engines. */
  readonly switches: number;
  /** The service beside the cluster is away for a while. */
  readonly outages: number;
  /** Per 10,000 moments that are bad ones (an election, a joint configuration, a snapshot in progress). */
  readonly opportunism: number;
}

export interface ClusterSwarm extends FaultRates, WorkloadShape, NetworkRates, ChaosRates, EngineFaultRates {
  /** The workloads that clients mix. None: they count on one shard, and a model of all operations checks each reply. */
  readonly workloads: readonly WorkloadName[];
  /** With the bank: backups are made and restored all the time. */
  readonly backsUp: boolean;
  /** All nodes archive their logs, and in the end the archive must have every record. */
  readonly archives: boolean;
  /** With the bank: a standby cluster follows this one, and takes over, again and again. */
  readonly isFollowed: boolean;
  /** 1: a node that is alone, with a log on its own disk ({@link drawLoneSwarm}). */
  readonly nodes: number;
  /** The others join. */
  readonly initialMembers: number;
  readonly clients: number;
  /** Of the clients, those that only read. */
  readonly readers: number;
  readonly pipelineMax: number;
  readonly thinkUs: number;
  readonly goes: number;
  /** The faulty part ends at the latest then, however few requests got through. */
  readonly chaosMsMax: number;
  /** A client that waits longer takes its connection for lost. */
  readonly timeoutUs: number;
  readonly recordsInFlightMax: number;
  readonly recordBytesTarget: number;
  readonly segmentBytes: number;
  readonly frameBytesMax: number;
  /** Of the write-ahead log, for each group. */
  readonly hardStateBytesMax: number;
  /** Requests that a replica takes before it refuses more. */
  readonly queuedItemsMax: number;
  readonly checkpointIntervalMs: number;
  /** How long a checkpoint may keep the event loop. */
  readonly sliceMs: number;
  /** How long a refusal is remembered under its idempotency key. */
  readonly refusalRetentionMs: number;
  readonly snapshotChunkBytes: number;
  /** How long a node waits for a peer that is to send it a snapshot. */
  readonly peerTimeoutMs: number;
  /** How much log is kept for a member that is behind; beyond it, that member gets a snapshot. */
  readonly followerPinBytes: number;
  readonly rewriteBytesMax: number;
  readonly tickMs: number;
  readonly electionTicks: number;
  readonly heartbeatTicks: number;
  readonly messageBytesMax: number;
  /** Patience of the raft engine with an append, or a tail. */
  readonly appendDeadlineTicks: number;
  readonly forwardWindow: number;
  readonly messagesInFlightMax: number;
  /** Chance per 10,000 frames sent, disk operations aside, that the power goes right there. */
  readonly crashAtSend: number;
  /** Mean events of a host between crashes at any event. 0 = only the others. */
  readonly crashEveryEvents: number;
  readonly crashKeeps: "random" | "all" | "none";
  /** After so many starts a node has no more faults. */
  readonly incarnationsMax: number;
  /** Percent of starts during which faults strike. */
  readonly faultyStartPercent: number;
  /** Percent of restarts before which a bit of the log flips. */
  readonly bitFlipPercent: number;
  /** Per 10,000 writes. */
  readonly misdirectedWrites: number;
  readonly restartUsMax: number;
  /** Clocks run up to this many parts per thousand fast or slow. */
  readonly driftPerThousand: number;
  readonly pauseUsMax: number;
  readonly partitionUsMax: number;
  readonly deliveryDelayUsMax: number;
  /** The planner of the cluster moves shards too. */
  readonly plans: boolean;
  /** Nodes join during the run, and as many leave for good; clients go on until then ({@link Growth}). */
  readonly grows: boolean;
  /** In the healed part a minority stays dead. */
  readonly minorityStaysDead: boolean;
  /** In the healed part two nodes never hear each other, or one never hears another. */
  readonly linkStaysCut: LinkCut;
  /** What keeps the log at first. */
  readonly initialEngine: SwitchEngine;
  /** What it is switched to. */
  readonly engines: readonly SwitchEngine[];
  /** Many requests and answers of the service are lost or late; otherwise only some kinds of faults are on. */
  readonly isServiceHarsh: boolean;
  /** The service loses acknowledged batches in a failover. The run ends when all nodes refuse to go on ({@link ServiceLoss}). */
  readonly losesBatches: boolean;
  /** Into how many shards the keys are divided. More than one needs `workloads`. */
  readonly shards: number;
  /** Of transactions over shards. */
  readonly protocol: CommitProtocol;
  /** Of the bank: few of them, so that transactions meet. */
  readonly accounts: number;
  readonly registers: number;
  /** One hash is far from the other key of its transactions, so that they are nearly always on two shards. */
  readonly separatesHashes: boolean;
}

/**
 * "external": the model of a service that all nodes reach. "local": the disk of a node
 * that has the cluster for itself (only where `initialMembers` is 1, which no seed draws).
 */
export type SwitchEngine = "raft" | "multi-paxos" | "external" | "local";

/** The files of ../workloads. */
export type WorkloadName =
  | "bank"
  | "sale"
  | "registers"
  | "tallies"
  | "locks"
  | "scripts"
  | "hashes"
  | "quotas"
  | "renames"
  | "repeats"
  | "users";

export type Features = Pick<
  ClusterSwarm,
  | "workloads"
  | "placements"
  | "splits"
  | "backsUp"
  | "archives"
  | "isFollowed"
  | "grows"
  | "losesBatches"
  | "changesRules"
  | "usesHashes"
  | "separatesHashes"
>;

/** Clients only count, on one shard. */
export const noFeatures: Features & Pick<ClusterSwarm, "plans"> = {
  workloads: [],
  placements: 0,
  splits: 0,
  backsUp: false,
  archives: false,
  isFollowed: false,
  plans: false,
  grows: false,
  losesBatches: false,
  changesRules: false,
  usesHashes: false,
  separatesHashes: false,
};

/** Sizes and faults. {@link drawSettings} adds the features. */
export function drawClusterSwarm(random: Random): ClusterSwarm {
  const pick = <T>(...values: readonly T[]): T => values[random.below(values.length)] as T;
  /** On in `percent` of the seeds. */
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
    // Drawn last, so that older seeds keep their values.
    setBacks: sometimes(30, 500, 2_000),
    // The same.
    shards: pick(1, 1, 1, 2, 3, 4),
    protocol: pick<CommitProtocol>("two", "two", "three"),
    accounts: pick(3, 6, 20),
    registers: pick(2, 4, 8),
    ...noFeatures,
    ...sameForAllClusters,
  };
}

const sameForAllClusters = {
  hardStateBytesMax: 1_024,
  queuedItemsMax: 1_000_000,
  sliceMs: 0.05,
  refusalRetentionMs: defaultLimits.idempotencyRefusalRetentionMs,
  incarnationsMax: 1_000_000,
  faultyStartPercent: 100,
  // What the network does to appends is enough.
  appendLost: 0,
  appendAnswerLost: 0,
  appendRefused: 0,
  appendLate: 0,
} as const;

/** Drawn late: seeds without switches are what they were before there were any. */
function drawSwitches(pick: Pick1, sometimes: Sometimes) {
  const initialEngine: SwitchEngine = pick("raft", "raft", "multi-paxos");
  const engines = pick<readonly SwitchEngine[]>(
    ["raft"],
    ["multi-paxos"],
    ["raft", "multi-paxos"],
    ["raft", "multi-paxos", "external"],
    ["external", "raft"],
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
): Omit<ChaosRates, "switches" | "outages" | "setBacks" | "placements" | "splits"> {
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
