/** Handles the end of an election round. */
import { campaign, isStuck } from "./proposer.ts";
import type { PaxosState } from "./state.ts";

/** The number of rounds without a quorum after which a proposer steps down. A single round may be an accident. */
const lonelyRoundsMax = 2;

export function tickElection(state: PaxosState): void {
  const { election, role } = state;
  if (role.role === "follower" && role.leader !== undefined) {
    role.silentTicks += 1;
    if (role.silentTicks >= state.settings.electionTicks) state.becomeFollower(undefined);
  }
  if (!state.isVoter) return;
  // The only voter has no one to ask.
  if (state.voters.length === 1 && role.role === "follower") {
    campaign(state);
    return;
  }
  if (election.tick()) endRound(state);
}

function endRound(state: PaxosState): void {
  const { election, quorums } = state;
  if (state.role.role === "candidate" && isStuck(state.role)) {
    // While this member is happy, no other member takes over.
    election.rest();
    state.becomeFollower(undefined);
  }
  const { role } = state;
  const isProposing = role.role !== "follower";
  const needed = role.role === "leader" ? quorums.phase2 : quorums.phase1;
  const { takesOver, lonelyRounds } = election.endRound(isProposing, needed, quorums.phase1);
  if (role.role === "leader") {
    for (const progress of role.progress.values()) progress.active = false;
  }
  if (takesOver) {
    campaign(state);
  } else if (isProposing && lonelyRounds >= lonelyRoundsMax) {
    // A leader without a quorum must not accept proposals that cannot be chosen.
    state.becomeFollower(undefined);
  }
  for (const to of state.voters) {
    if (to !== state.member) state.send(to, { type: "electionRequest", round: election.round });
  }
}
