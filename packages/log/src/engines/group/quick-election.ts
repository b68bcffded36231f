/**
 * Starts an election without waiting for a timeout, when the leader's process has ended (docs/design/consensus.md#failover).
 * The other voters take turns, so that they do not split the vote.
 */
import type { MemberId } from "@quipu/consensus";
import type { Clock } from "@quipu/core";
import type { GroupHost } from "./group-host.ts";

/** The time for the others to notice too. Until then, they would refuse their votes. */
const firstTurnMs = 3;
/** Enough for a pre-vote within a region. */
const turnMs = 25;
/** A voter may fail in its first turn, because another one has not noticed yet. After these, the timeouts take over. */
const turnsOfEach = 3;

/** Does nothing unless `down` leads the group. */
export function replaceLeader(host: GroupHost, clock: Pick<Clock, "setTimer">, down: MemberId): void {
  const { term, leader } = host.leadership;
  if (leader !== down) return;
  const voters = host.configuration.voters.filter((voter) => voter !== down).sort((left, right) => left - right);
  const step = (campaigns: boolean): void => host.run(() => host.step({ type: "leaderDown", member: down, campaigns }));
  const take = (turn: number): void => {
    if (host.leadership.term !== term || turn >= turnsOfEach * voters.length) return;
    // Groups begin with different voters, so that no node gets all leaderships.
    step(voters[(offsetOf(host.group) + turn) % voters.length] === host.member);
    clock.setTimer(turnMs, () => take(turn + 1));
  };
  step(false);
  clock.setTimer(firstTurnMs, () => take(0));
}

/** Returns a number that differs between groups, although their numbers are often multiples of a power of two. */
function offsetOf(group: number): number {
  return group % 251;
}
