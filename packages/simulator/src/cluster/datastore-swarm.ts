/** Decides whether the cluster of a run is in a datastore, and draws the settings that follow from that. */
import type { Random } from "@quipu/core";
import type { ClusterSwarm } from "./swarm.ts";

/** Such a cluster has no write-ahead log, no consensus groups and ignores the choice of engines. */
const withoutOwnLog: Partial<ClusterSwarm> = {
  ...{ isInDatastore: true, initialEngine: "raft", engines: ["raft"], recovers: false, adminRequests: 0 },
  ...{ memberChanges: 0, transfers: 0, lateEchoes: 0, misdirectedWrites: 0, setBacks: 0 },
};

/** Chooses a datastore in one run of five, unless `given` has a setting of an own log. Otherwise returns no settings. */
export function drawDatastore(random: Random, given: Partial<ClusterSwarm>): Partial<ClusterSwarm> {
  const isOpen = ![...Object.keys(withoutOwnLog), "nodes", "initialMembers"].some((name) => name in given);
  if (!(given.isInDatastore ?? (isOpen && random.chance(1, 5)))) return {};
  return { ...withoutOwnLog, losesBatches: given.losesBatches ?? random.chance(1, 4) };
}

/** Draws the sizes and faults in which a run in a datastore differs from `drawn`. */
export function drawDatastoreSwarm(random: Random, drawn: ClusterSwarm): Partial<ClusterSwarm> {
  const pick = <T>(...values: readonly T[]): T => values[random.below(values.length)] as T;
  const { grows, losesBatches, badBlocks, switches } = drawn;
  const usualNodes = grows ? 5 : drawn.placements > 0 ? pick(3, 4, 4) : pick(2, 3, 3);
  // A crowded node is full only while it has every shard. With more nodes than replicas, shards would move forever.
  const nodes = drawn.isCrowded && !grows ? 2 : usualNodes;
  const swarm = {
    nodes,
    initialMembers: grows ? 2 : nodes,
    namesNodes: random.chance(1, 4),
    membershipPercent: pick(10, 10, 25, 100),
    serviceFaultPercent: pick(0, 5, 5, 20, 50),
    outages: pick(0, 100, 300),
    // A new segment of a log, as after a rollover.
    switches: Math.min(switches, 500),
    // Any disk may fail at any time. At the rates of an own log, which loses one at a time, no node would ever serve.
    badBlocks: Math.min(badBlocks, 200),
    wipes: losesBatches ? 0 : pick(0, 50, 200),
    losesAllNodes: !losesBatches && random.chance(4, 5),
    minorityStaysDead: drawn.minorityStaysDead && !grows,
    restartUsMax: pick(50_000, 500_000, 2_000_000),
    isOverLimit: random.chance(1, 4),
  };
  // With both at their worst, hardly any node would finish its start.
  return { ...swarm, isServiceHarsh: drawn.isServiceHarsh && swarm.serviceFaultPercent <= 5 };
}
