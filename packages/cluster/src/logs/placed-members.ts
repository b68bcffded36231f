/** Computes the members on which a shard is placed, and the initial members of the next group of its log. */
import { type Configuration, emptyConfiguration, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import type { ShardLink } from "@quipu/shard";
import { ascending, hasReplicaOn, type Placement, replicaNodes } from "../topology/placement.ts";
import type { Topology } from "../topology/topology.ts";
import type { SegmentMembers } from "./log-view.ts";

/** Returns the members that have a replica of the shard or are about to get one. */
export function placedMembers(cluster: Configuration, placement: Placement): Configuration {
  if (placement.phase === "everywhere") return cluster;
  const nodes = replicaNodes(placement);
  const members = membersOf(cluster).filter((member) => nodes.includes(nodeOf(member)));
  return members.length === 0 ? cluster : { ...emptyConfiguration, voters: members };
}

/** Restricts a shard's link to the nodes that have a replica of it. */
export function replicasLink(link: ShardLink, topology: Topology, shard: number): ShardLink {
  const peers = (): readonly MemberId[] =>
    link.peers().filter((member) => hasReplicaOn(topology.placementOf(shard), nodeOf(member)));
  // A shard that is not on every node has few replicas, so all of them count as near.
  const near = (): readonly MemberId[] => (topology.placementOf(shard).phase === "everywhere" ? link.near() : peers());
  return { ...link, peers, near };
}

export interface NextInitialMembers {
  readonly cluster: Configuration;
  readonly placement: Placement;
  /** The members that store the current segment. Undefined in a datastore, or if this node does not know them. */
  readonly segmentMembers: Pick<SegmentMembers, "voters" | "members"> | undefined;
  /** True if the member is serving and has the data from before the current segment. */
  readonly serves: (member: MemberId) => boolean;
  /** True if the members of the next group can never change. */
  readonly areFixed: boolean;
}

/** Returns the members of the log's next group. A log on all nodes has the cluster's own voters and learners. */
export function nextInitialMembers(options: NextInitialMembers): Pick<Configuration, "voters" | "learners"> {
  const { cluster, placement } = options;
  if (placement.phase !== "everywhere") return { voters: nextVoters(options), learners: [] };
  return { voters: cluster.voters, learners: cluster.learners };
}

/**
 * Returns the voters of the log's next group. These are the current voters, which have all data. If groups have fixed
 * members, new members enter with the next group, and old ones leave with the group after that, once the others have
 * the data.
 */
function nextVoters({ cluster, placement, segmentMembers, serves, areFixed }: NextInitialMembers): readonly MemberId[] {
  const placed = membersOf(placedMembers(cluster, placement));
  // With fixed members, learners are kept too: they could not follow the next group otherwise.
  const current = areFixed ? segmentMembers?.members : segmentMembers?.voters;
  // The fallback for a node without a replica, which knows neither the segment's members nor which replicas serve.
  // Drained replicas are left out, because they may delete the log at any moment.
  const staying = placed.filter((member) => !placement.drained.includes(nodeOf(member)));
  // Also leave out a member that the placement has dropped but that is still in the current group. It too may delete
  // the log at any moment.
  const present = current?.filter((member) => placed.includes(member)) ?? staying.filter(serves);
  if (!areFixed) return present.length > 0 ? present : staying.length > 0 ? staying : placed;
  const wanted = placed.filter((member) => placement.nodes.includes(nodeOf(member)));
  const mayGo = (member: MemberId): boolean => {
    const node = nodeOf(member);
    return !placement.nodes.includes(node) && !placement.leaving.includes(node);
  };
  const kept = present.filter((member) => !mayGo(member) || !wanted.every(serves));
  return ascending([...new Set([...kept, ...wanted])]);
}
