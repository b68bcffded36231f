/** What a node knows of its cluster before its log is open. */
import type { ClusterBootstrap } from "../backends/node-log.ts";
import type { Proposal } from "../metadata/bootstrap-messages.ts";
import type { ClusterIdentity } from "../metadata/identity.ts";

export interface ClusterMembership {
  readonly cluster: number;
  readonly node: number;
  readonly bootstrap: ClusterBootstrap;
  /** `member`: its disk said so. */
  readonly origin: "member" | "bootstrapped" | "joined";
  /**
   * All that were listed when the cluster was bootstrapped, or opened by the node that was alone in it, in the order of their numbers;
   * undefined on nodes that joined, and on one that is alone.
   */
  readonly bootstrappedWith: readonly string[] | undefined;
}

export function membershipOf(
  { cluster, node, initialMembers }: ClusterIdentity,
  origin: ClusterMembership["origin"],
  accepted: Proposal | undefined,
): ClusterMembership {
  const bootstrap: ClusterBootstrap = initialMembers.length > 0 ? { type: "found", initialMembers } : { type: "join" };
  return {
    cluster,
    node,
    bootstrap,
    origin,
    bootstrappedWith: accepted?.cluster === cluster ? numbered(accepted, initialMembers) : undefined,
  };
}

/** Where one node was there before the others, it has the first number. */
function numbered({ names, coordinator }: Proposal, initialMembers: readonly number[]): readonly string[] {
  return initialMembers.length === names.length
    ? names
    : [coordinator, ...names.filter((name) => name !== coordinator)];
}
