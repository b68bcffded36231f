/**
 * Majorities (Raft §5.2, §5.3), also of joint configurations (§6): a decision then needs a majority of `voters` and,
 * separately, a majority of `outgoing`. Learners never count. A configuration without voters never has a quorum, so a
 * member that has not joined a cluster decides nothing.
 */
import type { Configuration, MemberId } from "./quantities.ts";

/** Sort in a reusable buffer for the usual sizes: the commit index is computed for each acknowledgement. */
const usualVotersMax = 7;
const usualSpace = new Float64Array(usualVotersMax);

/** True if the members for which `has` returns true form a quorum. */
export function isQuorum(configuration: Configuration, has: (member: MemberId) => boolean): boolean {
  return (
    isMajority(configuration.voters, has) &&
    (configuration.outgoing.length === 0 || isMajority(configuration.outgoing, has))
  );
}

/** The highest index that a quorum has reached, if each member has everything up to `indexOf(member)`. */
export function quorumIndex(configuration: Configuration, indexOf: (member: MemberId) => number): number {
  const index = majorityIndex(configuration.voters, indexOf);
  // The lower one: both majorities must have reached the index.
  return configuration.outgoing.length === 0 ? index : Math.min(index, majorityIndex(configuration.outgoing, indexOf));
}

/** The vote is lost as soon as the members that have not refused no longer form a quorum. */
export function voteOutcome(
  configuration: Configuration,
  votes: ReadonlyMap<MemberId, boolean>,
): "won" | "lost" | "pending" {
  if (isQuorum(configuration, (member) => votes.get(member) === true)) {
    return "won";
  }
  return isQuorum(configuration, (member) => votes.get(member) !== false) ? "pending" : "lost";
}

function isMajority(members: readonly MemberId[], has: (member: MemberId) => boolean): boolean {
  let count = 0;
  for (const member of members) {
    count += has(member) ? 1 : 0;
  }
  return count > members.length / 2;
}

function majorityIndex(members: readonly MemberId[], indexOf: (member: MemberId) => number): number {
  return members.length === 0 ? 0 : reachedBy(members, Math.floor(members.length / 2) + 1, indexOf);
}

/** The highest number that at least `count` of the members have reached; `count` is 1 .. their number. */
export function reachedBy(members: readonly MemberId[], count: number, numberOf: (member: MemberId) => number): number {
  const size = members.length;
  const ascending = size <= usualVotersMax ? usualSpace : new Float64Array(size);
  for (let filled = 0; filled < size; filled++) {
    const number = numberOf(members[filled] as MemberId);
    let index = filled;
    while (index > 0 && (ascending[index - 1] as number) > number) {
      ascending[index] = ascending[index - 1] as number;
      index--;
    }
    ascending[index] = number;
  }
  // In ascending order, `count` members are at or above this position: for a majority of 5 it is the third, of 4 the
  // second.
  return ascending[size - count] as number;
}
