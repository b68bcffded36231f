/** The members of a cluster on which a shard is placed, and who bootstraps the next group that keeps its log. */
import { type Configuration, bootstrapConfiguration, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import { type Placement, replicaNodes } from "../placement/placement.ts";
import type { SegmentMembers } from "./log-view.ts";

/** Those that have a replica, or are to get one. All of the cluster, as they are there, if the shard is not placed. */
export function placedMembers(cluster: Configuration, placement: Placement | undefined): Configuration {
  if (placement === undefined) return cluster;
  const nodes = replicaNodes(placement);
  const members = membersOf(cluster).filter((member) => nodes.includes(nodeOf(member)));
  return members.length === 0 ? cluster : bootstrapConfiguration(members);
}

export interface NextInitialMembers {
  readonly cluster: Configuration;
  readonly placement: Placement;
  /** Who keeps the log now; undefined: a service does, or this node does not know. */
  readonly segmentMembers: Pick<SegmentMembers, "voters" | "members"> | undefined;
  /** Whether the member has the data from before the present segment, and serves. */
  readonly serves: (member: MemberId) => boolean;
  /** The members of the next group can never change. */
  readonly areFixed: boolean;
}

/**
 * The voters of the next group that keeps the log. They are those that keep it now, which have all data; where the members of a
 * group never change, new ones come in with the next group, and leave with the one after that, when the others have the data.
 */
export function nextInitialMembers({
  cluster,
  placement,
  segmentMembers,
  serves,
  areFixed,
}: NextInitialMembers): readonly MemberId[] {
  const placed = membersOf(placedMembers(cluster, placement));
  // A member that only follows could not follow the next group.
  const keeping = areFixed ? segmentMembers?.members : segmentMembers?.voters;
  // A node without a replica knows neither the keepers nor who serves. Those that are drained may forget the log at any moment.
  const staying = placed.filter((member) => !placement.drained.includes(nodeOf(member)));
  // One that was let go, and could not be replaced in the present group yet, may forget the log at any moment, too.
  const present = keeping?.filter((member) => placed.includes(member)) ?? staying.filter(serves);
  if (!areFixed) return present.length > 0 ? present : staying.length > 0 ? staying : placed;
  const wanted = placed.filter((member) => placement.nodes.includes(nodeOf(member)));
  const mayGo = (member: MemberId): boolean => {
    const node = nodeOf(member);
    return !placement.nodes.includes(node) && !placement.leaving.includes(node);
  };
  const kept = present.filter((member) => !mayGo(member) || !wanted.every(serves));
  return ascending([...new Set([...kept, ...wanted])]);
}

function ascending(members: readonly MemberId[]): readonly MemberId[] {
  return members.toSorted((left, right) => left - right);
}
