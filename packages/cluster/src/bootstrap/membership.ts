/** The facts that a node knows about its cluster before its log is open. */
import type { ClusterBootstrap } from "../backends/node-log.ts";
import type { Proposal } from "../metadata/bootstrap-messages.ts";
import type { ClusterIdentity } from "../metadata/identity.ts";

/** A node's cluster and number, and how it entered the cluster. */
export interface ClusterMembership {
  readonly cluster: number;
  readonly node: number;
  readonly bootstrap: ClusterBootstrap;
  /**
   * The way in which the node entered the cluster at this start. `member` means that its disk already had an identity.
   */
  readonly origin: "member" | "bootstrapped" | "joined";
  /**
   * The names that were listed when the cluster was bootstrapped, or when a single node was opened to others, in the
   * order of their node numbers. Undefined on nodes that joined, and on a single node.
   */
  readonly bootstrappedWith: readonly string[] | undefined;
}

/** Derives a node's membership from its identity and from the bootstrap proposal that it has accepted, if any. */
export function membershipOf(
  { cluster, node, initialMembers }: ClusterIdentity,
  origin: ClusterMembership["origin"],
  accepted: Proposal | undefined,
): ClusterMembership {
  const bootstrap: ClusterBootstrap = initialMembers.length > 0 ? { type: "create", initialMembers } : { type: "join" };
  return {
    cluster,
    node,
    bootstrap,
    origin,
    bootstrappedWith: accepted?.cluster === cluster ? numbered(accepted, initialMembers) : undefined,
  };
}

/** The membership of a node that a running cluster has just admitted. */
export function joinedAs({ cluster, node }: Pick<ClusterMembership, "cluster" | "node">): ClusterMembership {
  return { cluster, node, bootstrap: { type: "join" }, origin: "joined", bootstrappedWith: undefined };
}

/** Returns the names in the order of their node numbers. If one node existed before the others, it comes first. */
function numbered({ names, coordinator }: Proposal, initialMembers: readonly number[]): readonly string[] {
  return initialMembers.length === names.length
    ? names
    : [coordinator, ...names.filter((name) => name !== coordinator)];
}
