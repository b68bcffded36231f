/**
 * Draws the settings for a single node. Its runs are short, so that there can be many: requests and faults follow each
 * other within microseconds, segments and pages are tiny, and the power can fail at any point.
 */
import type { Random } from "@quipu/core";
import type { ClusterSwarm } from "./swarm.ts";

export function drawLoneSwarm(random: Random): Partial<ClusterSwarm> {
  const pick = <T>(...values: readonly T[]): T => values[random.below(values.length)] as T;
  /** Picks one of `values` in `percent` of the seeds, otherwise 0 (off). */
  const sometimes = (percent: number, ...values: readonly number[]): number =>
    random.chance(percent, 100) ? pick(...values) : 0;
  const thinkUs = pick(50, 300, 2_000, 50_000);
  return {
    ...drawSizes(pick),
    ...onlyOthersHave,
    thinkUs,
    chaosEveryUs: thinkUs,
    flushes: random.chance(10, 100),
    // A single node switches to a new log on the same disk.
    switches: sometimes(30, 100, 500),
    checkpoints: pick(0, 300, 2_000),
    orderlyStops: sometimes(40, 20, 100),
    wallJumps: sometimes(30, 50, 300),
    ioLatencyUsMax: pick(5, 100, 2_000),
    shortWrites: sometimes(30, 100, 1_000),
    writeErrors: sometimes(15, 10, 50),
    diskFull: sometimes(20, 1_000, 5_000),
    syncErrors: sometimes(20, 20, 100),
    slowIo: sometimes(20, 50, 300),
    storeErrors: sometimes(15, 500, 3_000),
    crashAtEffect: sometimes(60, 20, 100, 400),
    crashEveryEvents: sometimes(70, 200, 800, 3_000),
    bitFlipPercent: sometimes(15, 50),
    ...drawEngine(random, sometimes),
  };
}

type Pick1 = <T>(...values: readonly T[]) => T;
type Sometimes = (percent: number, ...values: readonly number[]) => number;

function drawSizes(pick: Pick1) {
  return {
    clients: pick(1, 2, 3, 5),
    pipelineMax: pick(1, 3, 8, 20),
    goes: pick(40, 120, 250),
    incarnationsMax: pick(2, 4, 8),
    coldKeys: pick(3, 12, 150),
    recordsInFlightMax: pick(1, 2, 3, 4),
    queuedItemsMax: pick(12, 1_000_000, 1_000_000),
    segmentBytes: pick(32, 32, 48, 96) * 1024,
    frameBytesMax: 8 * 1024,
    messageBytesMax: 2 * 1024,
    // Small, so that a segment's header leaves room for records in segments of a few sectors.
    hardStateBytesMax: 128,
    checkpointIntervalMs: pick(5, 50, 400, 5_000),
    sliceMs: pick(0.001, 0.005, 2),
  } as const;
}

function drawEngine(random: Random, sometimes: Sometimes) {
  const isFaulty = random.chance(50, 100);
  const rate = (percent: number): number => (isFaulty ? sometimes(percent, 100, 600) : 0);
  return {
    appendLost: rate(60),
    appendAnswerLost: rate(60),
    appendRefused: rate(40),
    appendLate: rate(50),
    deliveryDelayUsMax: isFaulty ? sometimes(50, 200, 5_000) : 0,
  };
}

const onlyOthersHave = {
  nodes: 1,
  initialMembers: 1,
  shards: 1,
  initialEngine: "local",
  engines: ["local"],
  minorityStaysDead: false,
  linkStaysCut: "none",
  readers: 0,
  tickMs: 50,
  electionTicks: 5,
  heartbeatTicks: 4,
  // A client has no other node to go to.
  timeoutUs: Number.MAX_SAFE_INTEGER,
  restartUsMax: 50_000,
  // A start has many effects. If every start had faults, nearly all would fail, and no client would ever be served.
  faultyStartPercent: 25,
  // Short enough to expire within a run.
  refusalRetentionMs: 40,
  driftPerThousand: 0,
  partitions: 0,
  slowLinks: 0,
  lateEchoes: 0,
  pauses: 0,
  kills: 0,
  wipes: 0,
  setBacks: 0,
  transfers: 0,
  memberChanges: 0,
  outages: 0,
  opportunism: 0,
  crashAtSend: 0,
  misdirectedWrites: 0,
} as const;
