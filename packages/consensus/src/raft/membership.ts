/**
 * Membership changes (Raft §6, thesis §4): a change goes through a joint configuration, which is in force as soon as it
 * is in the log. Once it is committed, the leader leaves it by itself.
 */
import { enterChange, isJoint, isVoter, leaveJoint } from "../configuration.ts";
import type { RequestId } from "../contract.ts";
import type { Configuration, LogIndex, MemberId } from "../quantities.ts";
import { appendAsLeader, sendToAll, trackMembers } from "./replication.ts";
import type { Leader } from "./role.ts";
import type { RaftState } from "./state.ts";

export function changeMembers(
  state: RaftState,
  leader: Leader,
  request: RequestId,
  voters: readonly MemberId[],
  learners: readonly MemberId[],
): void {
  if (leader.transfer !== undefined) {
    state.outbox.reply(request, "dropped", undefined);
    return;
  }
  const next = mayChange(state, leader) ? enterChange(state.log.configuration, voters, learners) : undefined;
  const caughtUp = next?.voters.every((member) => isCaughtUp(state, leader, member)) ?? false;
  if (next === undefined || !caughtUp) {
    state.refuse(request, "refused");
    return;
  }
  const index = appendConfiguration(state, leader, next);
  state.outbox.push({ type: "proposed", request, term: state.term, first: index, last: index });
}

function mayChange(state: RaftState, leader: Leader): boolean {
  // Without a committed entry in the leader's own term, an unknown change of an earlier leader could still win, and the
  // quorums of the two changes might not overlap (Ongaro, raft-dev 2015).
  const opened = state.log.committed >= leader.openedAt || state.failpoint === "change-before-own-term-commit";
  // After a seal a change would never be committed, but would still be in force. Reading the log to its end could then
  // require a member that can no longer be admitted.
  if (state.log.sealIndex !== undefined) return false;
  // One change at a time, including one that an earlier leader left unfinished (thesis §4.1).
  return opened && state.log.configurationIndex <= state.log.committed;
}

/**
 * A voter that is far behind would delay every commit that needs it, so it joins as a learner first (thesis §4.2.1).
 */
function isCaughtUp(state: RaftState, leader: Leader, member: MemberId): boolean {
  if (member === state.member || isVoter(state.log.configuration, member)) return true;
  const progress = leader.progress.get(member);
  if (progress?.state !== "replicate" || !progress.heardLately) return false;
  return progress.match + state.settings.promotionLagEntriesMax >= state.log.last;
}

function appendConfiguration(state: RaftState, leader: Leader, configuration: Configuration): LogIndex {
  const index = appendAsLeader(state, leader, [{ kind: "configuration", configuration }]);
  trackMembers(state, leader, index);
  sendToAll(state, leader); // New members should not wait for a heartbeat.
  return index;
}

/** Leaves the joint configuration once it is committed. From then on the new majority decides alone. */
export function leaveJointWhenCommitted(state: RaftState, leader: Leader): void {
  const { configuration, configurationIndex, committed } = state.log;
  if (!isJoint(configuration) || configurationIndex > committed || committed < leader.openedAt) return;
  appendConfiguration(state, leader, leaveJoint(configuration));
}

/**
 * True if the change that removed the leader's vote is committed: the leader must step down (Raft §6, thesis §4.2.2).
 */
export function hasLedItsLast(state: RaftState): boolean {
  const { configuration, configurationIndex, committed } = state.log;
  return configurationIndex <= committed && !isVoter(configuration, state.member);
}
