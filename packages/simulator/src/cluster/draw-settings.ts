/** Draws all settings of a run from its seed: first the features, then the sizes and faults that suit them. */
import { type Random, SeededRandom } from "@quipu/core";
import { defaultLimits } from "@quipu/state";
import { drawDatastore, drawDatastoreSwarm } from "./datastore-swarm.ts";
import { drawFeatures } from "./features.ts";
import { drawLoneSwarm } from "./lone-swarm.ts";
import { drawGrowingSwarm, drawPlacedSwarm } from "./placed-swarm.ts";
import { losingSwarm } from "./service-loss.ts";
import { drawSickness } from "./sicknesses.ts";
import { type ClusterSwarm, drawClusterSwarm, type Features } from "./swarm.ts";

/** Arbitrary constants that derive separate random streams from a run's seed. */
const featureSeed = 0xfea7;
const laterSeed = 0xa2c1;
const badBlockSeed = 0xbadb;
const standbyLoadSeed = 0x5b001;
const refusalSeed = 0xc105ed;
const mergeSeed = 0x3e26e;
const budgetSeed = 0xb0d6e7;
const bookSeed = 0xb00c5;
const passSeed = 0x9a55;
const leaseSeed = 0x1ea5e;
const setSeed = 0x5e75;
const channelSeed = 0xc4a9;
const scanSeed = 0x5ca9;
const pipelineSeed = 0x919e;
const plannerSeed = 0x91a2;
const crowdingSeed = 0xc70d;
const resolutionSeed = 0x2e501;
const sicknessSeed = 0x51c4;
const upgradeSeed = 0x1e7e1;
const datastoreSeed = 0xe871;

/** A transaction over shards may have several copies of a set in one record. */
const roomForSets = { frameBytesMax: 1024 * 1024, segmentBytes: 3 * 1024 * 1024, linkBytesMax: 1024 * 1024 };

/**
 * Draws the settings of a run. `given` overrides what is drawn. `split` returns a new source of randomness. The number
 * of calls to it depends only on the resulting settings, so a seed whose settings are all fixed gives the same run
 * whatever would have been drawn.
 */
export function drawSettings(seed: number, split: () => Random, given: Partial<ClusterSwarm>): ClusterSwarm {
  const ofDatastore = new SeededRandom((seed ^ datastoreSeed) >>> 0);
  const fixed = { ...drawDatastore(ofDatastore, given), ...given };
  const random = new SeededRandom((seed ^ featureSeed) >>> 0);
  const others = drawFeatures(random, fixed);
  // If a service loses batches, the run ends early, and the archive may have records that the log no longer has.
  const mayArchive = others.workloads.length > 0 && !others.losesBatches;
  // These features draw from a separate source, so that the stored seeds of failpoints keep their runs.
  const later = new SeededRandom((seed ^ laterSeed) >>> 0);
  const archives = later.chance(2, 5) && mayArchive;
  const hasUsers = later.chance(45, 100) && others.workloads.length > 0;
  const hasPipelines = new SeededRandom((seed ^ pipelineSeed) >>> 0).chance(1, 2) && others.workloads.length > 0;
  const hasBadBlocks = new SeededRandom((seed ^ badBlockSeed) >>> 0).chance(1, 2) && others.workloads.length > 0;
  const hasMerges = new SeededRandom((seed ^ mergeSeed) >>> 0).chance(fixed.isInDatastore === true ? 3 : 2, 5);
  const features: Features = {
    ...others,
    archives,
    badBlocks: hasBadBlocks && fixed.nodes !== 1 ? 5_000 : 0,
    standbyLoadMs: new SeededRandom((seed ^ standbyLoadSeed) >>> 0).chance(1, 2) ? 1_100 : 0,
    portsRefuse: new SeededRandom((seed ^ refusalSeed) >>> 0).chance(1, 2),
    merges: hasMerges && mayArchive ? 5_000 : 0,
    resolvesTransactions: new SeededRandom((seed ^ resolutionSeed) >>> 0).chance(1, 4) && others.workloads.length > 0,
    sickness:
      mayArchive && fixed.nodes !== 1
        ? drawSickness(new SeededRandom((seed ^ sicknessSeed) >>> 0), fixed.isInDatastore === true)
        : "none",
    separatesHashes: later.chance(9, 10),
    disturbsBootstrap: later.chance(1, 4),
    adminRequests: later.chance(1, 3) ? 2_000 : 0,
    recovers: later.chance(1, 3) && fixed.nodes !== 1,
    workloads: others.workloads.concat(
      hasUsers ? ["users"] : [],
      later.chance(45, 100) && others.workloads.length > 0 ? ["sdk"] : [],
      hasPipelines ? ["pipelines"] : [],
      new SeededRandom((seed ^ scanSeed) >>> 0).chance(1, 3) && others.workloads.length > 0 ? ["scans"] : [],
      new SeededRandom((seed ^ channelSeed) >>> 0).chance(1, 3) && others.workloads.length > 0 ? ["channels"] : [],
      new SeededRandom((seed ^ budgetSeed) >>> 0).chance(3, 4) && others.workloads.includes("quotas")
        ? ["budgets"]
        : [],
      new SeededRandom((seed ^ bookSeed) >>> 0).chance(3, 4) && others.workloads.includes("quotas") ? ["books"] : [],
      new SeededRandom((seed ^ passSeed) >>> 0).chance(1, 2) && others.workloads.length > 0 ? ["passes"] : [],
      new SeededRandom((seed ^ leaseSeed) >>> 0).chance(1, 3) && others.workloads.length > 0 ? ["leases"] : [],
      new SeededRandom((seed ^ setSeed) >>> 0).chance(1, 3) && others.workloads.length > 0 ? ["sets"] : [],
    ),
    tidyMs: later.chance(1, 2) && others.backsUp ? 1 : 250,
    keysPerTurn: later.chance(1, 4) ? 2 : 2_048,
    forwardingLimits: [{ rememberedMax: 0 }, { appendingBytesMax: 60 }][later.below(6)] ?? {},
    shortages: later.chance(1, 3) && others.workloads.length > 0 ? 1 + later.below(2) : 0,
    minorityStaysFull: later.chance(1, 2),
    ...drawUpgrade(new SeededRandom((seed ^ upgradeSeed) >>> 0)),
  };
  const plansShards = fixed.plansShards ?? (drawsPlanner(seed, features) && fixed.plans !== false);
  const isCrowded = fixed.isCrowded ?? (plansShards && fixed.nodes === undefined && drawsCrowding(seed, features));
  const isAlone = fixed.nodes === 1;
  const drawn = { ...drawClusterSwarm(split()), ...(isAlone ? drawLoneSwarm(split()) : {}) };
  const usual = {
    ...drawn,
    ...(features.workloads.length > 0 ? drawMixed(random, drawn, features) : { shards: 1 }),
    ...(features.placements > 0 ? drawPlacedSwarm(split()) : {}),
    ...(features.grows ? drawGrowingSwarm(split()) : {}),
    ...(plansShards ? { plans: true, plansShards } : {}),
    ...(isCrowded ? { isCrowded, ...(!features.grows && { nodes: 3, initialMembers: 3 }) } : {}),
    ...(features.losesBatches ? losingSwarm : {}),
    ...(isReplayed({ ...features, ...fixed })
      ? { refusalRetentionMs: defaultLimits.idempotencyRefusalRetentionMs }
      : {}),
    ...((fixed.workloads ?? features.workloads).includes("sets") ? roomForSets : {}),
    ...features,
    ...fixed,
  };
  const swarm = usual.isInDatastore ? { ...usual, ...drawDatastoreSwarm(ofDatastore, usual), ...fixed } : usual;
  return consistent(swarm);
}

function drawUpgrade(random: Random): Pick<Features, "upgrades" | "rollbacks"> {
  return { upgrades: random.chance(1, 4), rollbacks: random.below(3) };
}

/** Only a cluster that shrinks makes the planner merge, so most of those have it. */
function drawsPlanner(seed: number, { grows, placements }: Features): boolean {
  return new SeededRandom((seed ^ plannerSeed) >>> 0).chance(grows ? 3 : 1, 4) && placements > 0;
}

/** In a run with shortages, the real watch reports the room of the nodes. */
function drawsCrowding(seed: number, { shortages }: Features): boolean {
  return new SeededRandom((seed ^ crowdingSeed) >>> 0).chance(1, 2) && shortages === 0;
}

function consistent(swarm: ClusterSwarm): ClusterSwarm {
  // If only the number of nodes is fixed, more initial members than nodes may have been drawn.
  const initialMembers = Math.min(swarm.initialMembers, swarm.nodes);
  const minorityStaysFull = swarm.minorityStaysFull && swarm.shortages > 0 && swarm.nodes >= 3;
  return { ...swarm, initialMembers, minorityStaysFull };
}

/** Restores and standbys replay the log with the limits of a real server, so the node must have had the same. */
function isReplayed({ archives, backsUp, isFollowed }: Features): boolean {
  return archives || backsUp || isFollowed;
}

/** Returns the settings of the run with this seed, without running it. */
export function settingsOfSeed(seed: number, fixed: Partial<ClusterSwarm> = {}): ClusterSwarm {
  const random = new SeededRandom(seed);
  return drawSettings(seed, () => new SeededRandom(random.uint32()), fixed);
}

/** Faults that keep a cluster from serving. Each shard has a log of its own, so they strike more often with several. */
const stoppingFaults = [
  "frameLost",
  "streamDamaged",
  "crashAtEffect",
  "crashAtSend",
  "crashEveryEvents",
  "writeErrors",
  "syncErrors",
  "storeErrors",
  "diskFull",
  "slowIo",
  "partitions",
  "slowLinks",
  "lateEchoes",
  "pauses",
  "kills",
  "memberChanges",
  "switches",
  "opportunism",
] as const;

/**
 * Draws the sizes for mixed workloads. Features interact only while the cluster serves, so most runs keep only some of
 * their faults.
 */
function drawMixed(random: Random, drawn: ClusterSwarm, { splits }: Features): Partial<ClusterSwarm> {
  const pick = (...values: readonly number[]): number => values[random.below(values.length)] as number;
  const keptPercent = pick(25, 50, 50, 100);
  const dropped = stoppingFaults.filter(() => !random.chance(keptPercent, 100));
  const isAlone = drawn.nodes === 1;
  return {
    ...Object.fromEntries(dropped.map((fault) => [fault, 0])),
    shards: splits > 0 ? pick(1, 1, 2, 3) : pick(1, 2, 2, 3, 4),
    clients: pick(3, 5, 8),
    goes: pick(100, 200, 300),
    thinkUs: pick(5_000, 20_000, 60_000),
    chaosEveryUs: pick(20_000, 100_000),
    // Every log of every node ticks, so many nodes and short ticks use up a run's events.
    ...(isAlone ? { timeoutUs: 5_000_000 } : { nodes: pick(3, 3, 3, drawn.nodes), tickMs: 50 }),
  };
}
