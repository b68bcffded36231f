/** Decides whether a run has external-log nodes, and draws the settings that follow from that. */
import type { Random } from "@quipu/core";
import type { ClusterSwarm } from "./swarm.ts";

/** External-log nodes have one shard, and neither a write-ahead log nor links, members or a leader. */
export const externalLogSwarm: Partial<ClusterSwarm> = {
  ...{ isExternalLog: true, initialEngine: "external", engines: ["external"], nodes: 3, initialMembers: 3 },
  ...{ shards: 1, splits: 0, placements: 0, grows: false, recovers: false, adminRequests: 0, memberChanges: 0 },
  ...{ bitFlipPercent: 0, misdirectedWrites: 0, setBacks: 0, partitions: 0, slowLinks: 0, linkStaysCut: "none" },
  // They cannot be told that a standby has taken over.
  isFollowed: false,
  // The faults begin while the nodes take their numbers and create the log.
  disturbsBootstrap: true,
};

/** Returns settings for external-log nodes in one run of ten, unless `fixed` has any of them. Otherwise returns none. */
export function drawExternalLogSwarm(random: Random, fixed: Partial<ClusterSwarm>): Partial<ClusterSwarm> {
  const isDrawn = random.chance(1, 10) && !Object.keys(externalLogSwarm).some((name) => name in fixed);
  if (!(fixed.isExternalLog ?? isDrawn)) return {};
  const losesBatches = fixed.losesBatches ?? random.chance(1, 6);
  // Any disk may be lost at any time. At the rates of a cluster, which loses one at a time, no node would ever serve.
  return { ...externalLogSwarm, losesBatches, wipes: losesBatches ? 0 : 200 };
}
