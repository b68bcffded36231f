/**
 * With which other members a node exchanges something all the time: node heartbeats, links, clocks, hashes. In a small cluster with all of them. In a large
 * one, only with those that it shares a group with in which one of the two votes. So the traffic of an idle cluster grows with its nodes, and
 * not with the pairs of them: five nodes vote on the metadata, and each shard has a few replicas.
 */
import { type Configuration, isVoter, type MemberId, membersOf } from "@quipu/consensus";

/** Up to this size, every node exchanges everything with every other one, and finds a relay to any of them. */
const closeNodesMax = 9;

/** `configurations`: of the groups with a replica on this node. Undefined: all members. */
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
