/**
 * Chooses the near members: those with which a node constantly exchanges node heartbeats, link reports, clocks and
 * hashes. In a small cluster all members are near. In a large one, two nodes are near only if they share a group in
 * which one of them votes. So the traffic of an idle cluster grows with the number of nodes, not of pairs: five nodes
 * vote on the metadata, and each shard has a few replicas.
 */
import { type Configuration, isVoter, type MemberId, membersOf } from "@quipu/consensus";

/** In a cluster of up to this many nodes, all are near each other, and a node can find a relay to any other. */
const closeNodesMax = 9;

/**
 * Returns the members that are near `own`, or undefined if all are. `configurations` are those of the groups with a
 * replica on this node.
 */
export function nearMembers(own: MemberId, configurations: Iterable<Configuration>): ReadonlySet<MemberId> | undefined {
  const all = new Set<MemberId>();
  const near = new Set<MemberId>();
  for (const configuration of configurations) {
    const isVoting = isVoter(configuration, own);
    for (const member of membersOf(configuration)) {
      all.add(member);
      if (isVoting || isVoter(configuration, member)) near.add(member);
    }
  }
  return all.size <= closeNodesMax ? undefined : near;
}
