/** Swarm settings that many failpoints share: the conditions under which their bugs show (failpoints.ts). */
import type { CheckName } from "../failure.ts";
import { type ClusterSwarm, noFeatures } from "./swarm.ts";

/** The swarm settings that a bug needs in order to show, so that no seed is wasted on others. */
export type Favours = Partial<ClusterSwarm>;

/** The check that must catch a failpoint, and the settings that favour it. */
export type Trap = readonly [check: CheckName, favours: Favours];

export const kills: Favours = { kills: 600, chaosEveryUs: 100_000, restartUsMax: 300_000 };
export const powerCuts: Favours = {
  ...kills,
  crashEveryEvents: 1_000,
  crashAtEffect: 40,
  crashAtSend: 20,
  crashKeeps: "random",
};
export const elections: Favours = {
  ...kills,
  partitions: 1_000,
  partitionUsMax: 3_000_000,
  transfers: 1_000,
  opportunism: 1_000,
  thinkUs: 20_000,
  goes: 300,
};
export const changes: Favours = { ...elections, memberChanges: 2_000, nodes: 5, initialMembers: 5 };
export const disorder: Favours = {
  ...elections,
  frameLost: 300,
  frameReordered: 5_000,
  frameRepeated: 1_000,
  frameReplayed: 200,
  linkBytesMax: 1_048_576,
};
const trims: Favours = {
  ...kills,
  checkpoints: 5_000,
  checkpointIntervalMs: 300,
  followerPinBytes: 0,
  goes: 300,
  minorityStaysDead: false,
};
/** Shards move all the time, between nodes that are killed now and then. */
export const moves: Favours = {
  ...trims,
  kills: 200,
  nodes: 5,
  initialMembers: 5,
  workloads: ["tallies"],
  shards: 2,
  placements: 3_000,
  chaosEveryUs: 100_000,
  latencyUs: 50,
  jitterUs: 500,
  initialEngine: "raft",
  engines: ["raft"],
};
/** Shards are split while clients make transactions over them, and processes are killed now and then. */
export const splits: Favours = {
  kills: 150,
  nodes: 3,
  initialMembers: 3,
  workloads: ["bank", "sale", "registers"],
  shards: 1,
  splits: 3_000,
  chaosEveryUs: 100_000,
  latencyUs: 50,
  jitterUs: 500,
  thinkUs: 500,
  clients: 5,
  goes: 400,
  initialEngine: "raft",
  engines: ["raft"],
  ...{ wallJumps: 0, partitions: 0, switches: 0, memberChanges: 0, wipes: 0, setBacks: 0 },
};
/** Three nodes on a fast network and fast disks. */
export const noOtherFaults: Favours = {
  nodes: 3,
  initialMembers: 3,
  minorityStaysDead: false,
  tickMs: 10,
  electionTicks: 5,
  heartbeatTicks: 1,
  appendDeadlineTicks: 200,
  latencyUs: 50,
  jitterUs: 10,
  frameLost: 0,
  linkBytesMax: 1_048_576,
  ioLatencyUsMax: 50,
  slowIo: 0,
  syncErrors: 0,
  writeErrors: 0,
  bitFlipPercent: 0,
  misdirectedWrites: 0,
  crashEveryEvents: 0,
  crashAtEffect: 0,
  driftPerThousand: 0,
  pauses: 0,
  slowLinks: 0,
  wipes: 0,
  transfers: 0,
  memberChanges: 0,
  opportunism: 0,
};
/** No fault at all, so that a run spends its time on those that a failpoint adds. */
export const calm: Favours = {
  ...noOtherFaults,
  ...{ kills: 0, crashAtSend: 0, orderlyStops: 0, setBacks: 0, storeErrors: 0, wallJumps: 0, outages: 0 },
  ...{ partitions: 0, lateEchoes: 0, streamDamaged: 0, frameDamaged: 0, linkStaysCut: "none", tickMs: 50 },
};
/** The base of all cases: a failpoint names the features, switches and shards that it needs. */
export const plain: Favours = { ...noFeatures, switches: 0, initialEngine: "raft", engines: ["raft"], shards: 1 };
export const readers: Favours = {
  ...elections,
  tickMs: 10,
  electionTicks: 5,
  heartbeatTicks: 1,
  clients: 5,
  readers: 2,
  pipelineMax: 1,
  thinkUs: 5_000,
  goes: 2_000,
  pauses: 600,
  pauseUsMax: 3_000_000,
};

/** Frequent engine switches, with few faults that could prevent them. */
export const switching: Favours = {
  nodes: 3,
  initialMembers: 3,
  tickMs: 10,
  electionTicks: 5,
  heartbeatTicks: 1,
  latencyUs: 500,
  jitterUs: 500,
  thinkUs: 2_000,
  goes: 600,
  clients: 5,
  chaosEveryUs: 50_000,
  kills: 100,
  restartUsMax: 100_000,
  switches: 3_000,
  initialEngine: "raft",
  engines: ["raft", "multi-paxos"],
  minorityStaysDead: false,
};
export const quietSwitching: Favours = { ...noOtherFaults, ...switching, kills: 0, latencyUs: 50, jitterUs: 10 };

/** Shards merge while clients are busy. */
export const merges: Favours = { ...splits, kills: 0, shards: 3, splits: 0, merges: 10_000, thinkUs: 40_000 };
