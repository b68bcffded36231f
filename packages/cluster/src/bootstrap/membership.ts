/** What a node knows of its cluster before its log is open. */
import type { ClusterBootstrap } from "../backends/node-log.ts";
import type { Proposal } from "../metadata/founding-messages.ts";
import type { ClusterIdentity } from "../metadata/identity.ts";

export interface ClusterMembership {
  readonly cluster: number;
  readonly node: number;
  readonly bootstrap: ClusterBootstrap;
  /** `member`: its disk said so. */
  readonly origin: "member" | "founded" | "joined";
  /**
   * All that were listed when the cluster was founded, or opened by the node that was alone in it, in the order of their numbers;
   * undefined on nodes that joined, and on one that is alone.
   */
  readonly foundedWith: readonly string[] | undefined;
}

export function membershipOf(
  { cluster, node, founders }: ClusterIdentity,
  origin: ClusterMembership["origin"],
  accepted: Proposal | undefined,
): ClusterMembership {
  const bootstrap: ClusterBootstrap = founders.length > 0 ? { type: "found", founders } : { type: "join" };
  return {
    cluster,
    node,
    bootstrap,
    origin,
    foundedWith: accepted?.cluster === cluster ? numbered(accepted, founders) : undefined,
  };
}

/** Where one node was there before the others, it has the first number. */
function numbered({ names, coordinator }: Proposal, founders: readonly number[]): readonly string[] {
  return founders.length === names.length ? names : [coordinator, ...names.filter((name) => name !== coordinator)];
}
