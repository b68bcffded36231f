/** Draws the settings for a cluster whose shards move between nodes: several nodes, with replicas on some of them. */
import type { Random } from "@quipu/core";
import type { ClusterSwarm } from "./swarm.ts";

export function drawPlacedSwarm(random: Random): Partial<ClusterSwarm> {
  const pick = <T>(...values: readonly T[]): T => values[random.below(values.length)] as T;
  // With an even number of nodes the last one is a learner, and with seven, two may be. Only Raft groups have learners.
  const isOnlyRaft = random.chance(1, 3);
  const nodes = isOnlyRaft ? pick(4, 5, 6, 7) : 5;
  return {
    ...(isOnlyRaft ? { initialEngine: "raft" } : {}),
    nodes,
    initialMembers: nodes,
    shards: pick(2, 3, 4),
    chaosEveryUs: pick(50_000, 200_000),
    goes: pick(60, 150, 250),
    thinkUs: pick(5_000, 50_000),
    // Members change through placements, not by hand.
    memberChanges: 0,
    minorityStaysDead: false,
    engines: isOnlyRaft ? ["raft"] : pick(["raft"], ["raft", "multi-paxos"], ["multi-paxos"], ["raft"]),
    // A move needs each node that takes part in it to run at some time.
    pauseUsMax: pick(2_000, 200_000, 3_000_000),
    plans: random.chance(1, 2),
  };
}

/** Draws the settings for a cluster that grows from three nodes to seven while its shards move, and shrinks again. */
export function drawGrowingSwarm(random: Random): Partial<ClusterSwarm> {
  const pick = <T>(...values: readonly T[]): T => values[random.below(values.length)] as T;
  return {
    nodes: 7,
    initialMembers: 3,
    shards: pick(2, 3),
    // Clients go on until the cluster has shrunk.
    goes: Number.MAX_SAFE_INTEGER,
    thinkUs: pick(20_000, 100_000),
    chaosMsMax: 7_000,
    tickMs: 50,
  };
}
