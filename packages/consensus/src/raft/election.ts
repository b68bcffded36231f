/** Elections (Raft §5.2, §5.4.1) with pre-votes (thesis §9.6) and sticky leaders (thesis §4.2.3). */
import { isVoter } from "../configuration.ts";
import type { MemberId, Term } from "../quantities.ts";
import { voteOutcome } from "../quorum.ts";
import { becomeLeader } from "./leader.ts";
import type { RequestVote, VoteReply } from "./messages.ts";
import type { Candidate, Follower, PreCandidate } from "./role.ts";
import type { RaftState } from "./state.ts";

/** Numbers are exact up to here; a cluster with an election every second would reach it after 285 million years. */
const termMax = Number.MAX_SAFE_INTEGER;

/** One tick for a member that is not the leader. */
export function tickElection(state: RaftState, role: Follower | PreCandidate | Candidate): void {
  role.elapsedTicks += 1;
  if (role.elapsedTicks < role.timeoutTicks) return;
  // Learners, removed members and members without a cluster never campaign; they only forget the leader.
  if (mayCampaign(state)) preCampaign(state);
  else state.becomeFollower(state.term, undefined);
}

/**
 * A member that the newest configuration removes still campaigns until that configuration is committed: it may have the
 * only log that is long enough to win (thesis §4.2.2). Its own vote does not count then.
 */
function mayCampaign(state: RaftState): boolean {
  if (state.term >= termMax) return false;
  return state.log.possibleConfigurations().some((configuration) => isVoter(configuration, state.member));
}

/** Asks whether the others would vote for it: a member that cannot win must not force them into a new term. */
function preCampaign(state: RaftState): void {
  const role: PreCandidate = {
    role: "preCandidate",
    elapsedTicks: 0,
    timeoutTicks: state.drawTimeoutTicks(),
    votes: new Map([[state.member, true]]),
  };
  state.role = role;
  if (voteOutcome(state.log.configuration, role.votes) === "won") {
    campaign(state, false);
    return;
  }
  for (const to of otherVoters(state)) state.send(to, request(state, (state.term + 1) as Term, true, false));
}

function campaign(state: RaftState, transfer: boolean): void {
  state.setHardState((state.term + 1) as Term, state.member);
  state.role = {
    role: "candidate",
    elapsedTicks: 0,
    timeoutTicks: state.drawTimeoutTicks(),
    votes: new Map(),
    ownVoteToken: state.outbox.persist().token,
  };
  // A candidate has voted for itself, and that vote must be durable too.
  for (const to of otherVoters(state)) state.outbox.sendAfter(to, request(state, state.term, false, transfer));
}

/** The candidate's own vote counts only once it is durable, like any other. */
export function countOwnVote(state: RaftState): void {
  const role = state.role;
  if (role.role !== "candidate" || role.votes.has(state.member)) return;
  if (state.durability.completedToken < role.ownVoteToken) return;
  role.votes.set(state.member, true);
  conclude(state, role);
}

function request(state: RaftState, term: Term, preVote: boolean, transfer: boolean): RequestVote {
  const { last, lastTerm } = state.log;
  return { type: "requestVote", term, preVote, lastIndex: last, lastTerm, transfer };
}

function otherVoters(state: RaftState): readonly MemberId[] {
  const { voters, outgoing } = state.log.configuration;
  return [...new Set([...voters, ...outgoing])].filter((member) => member !== state.member);
}

/**
 * True if a leader was heard from within the shortest election timeout: there is no reason for an election (thesis
 * §4.2.3).
 */
export function isContent(state: RaftState): boolean {
  const role = state.role;
  if (role.role === "leader") return true;
  return role.role === "follower" && role.leader !== undefined && role.elapsedTicks < state.settings.electionTicks;
}

/** Answers a pre-vote for a later term, without changing any member's term. */
export function onRequestPreVote(state: RaftState, from: MemberId, message: RequestVote): void {
  const granted = message.term > state.term && !isContent(state) && isUpToDate(state, message);
  const term = granted ? message.term : state.term;
  state.send(from, { type: "voteReply", term, preVote: true, granted });
}

/** Answers a vote request in the request's own term. */
export function onRequestVote(state: RaftState, from: MemberId, message: RequestVote): void {
  const free = state.vote === undefined ? state.leader === undefined : state.failpoint === "two-votes-per-term";
  const granted = state.vote === from || (free && isUpToDate(state, message));
  const reply: VoteReply = { type: "voteReply", term: state.term, preVote: false, granted };
  if (!granted) {
    state.answer(from, reply);
    return;
  }
  if (state.vote !== from) state.setHardState(state.term, from);
  if (state.role.role === "follower") state.role.elapsedTicks = 0;
  // A vote that is lost in a crash could be given again, to another candidate (Raft §5.2).
  state.answer(from, reply);
}

/**
 * True if the candidate's log is at least as up to date: its last term is later, or is equal and the log is not shorter
 * (Raft §5.4.1).
 */
function isUpToDate(state: RaftState, message: RequestVote): boolean {
  if (state.failpoint === "vote-ignores-log") return true;
  const { last, lastTerm } = state.log;
  return message.lastTerm > lastTerm || (message.lastTerm === lastTerm && message.lastIndex >= last);
}

/** Replies are in the member's own term, or, for a granted pre-vote, in the requested term. */
export function onVoteReply(state: RaftState, from: MemberId, message: VoteReply): void {
  const role = state.role;
  const asked = message.preVote ? "preCandidate" : "candidate";
  if (role.role !== asked || (role.role !== "preCandidate" && role.role !== "candidate")) return;
  if (message.preVote && message.granted && message.term !== state.term + 1) return;
  if (!isVoter(state.log.configuration, from) || role.votes.has(from)) return;
  role.votes.set(from, message.granted);
  conclude(state, role);
}

function conclude(state: RaftState, role: PreCandidate | Candidate): void {
  switch (voteOutcome(state.log.configuration, role.votes)) {
    case "won":
      if (role.role === "preCandidate") campaign(state, false);
      else becomeLeader(state);
      return;
    case "lost":
      state.becomeFollower(state.term, undefined);
      return;
    case "pending":
      return;
  }
}

/**
 * The leader transfers its leadership to this member: it skips the pre-vote, and the others answer although they hear
 * from a leader.
 */
export function onTimeoutNow(state: RaftState, from: MemberId): void {
  const role = state.role;
  // A late request is of an old term, or comes from a member that is no longer the leader.
  if (role.role !== "follower" || (role.leader !== undefined && role.leader !== from)) return;
  takeOver(state);
}

/** Campaigns at once, as if the leader had transferred its leadership to this member. */
export function takeOver(state: RaftState): void {
  if (state.role.role === "follower" && mayCampaign(state)) campaign(state, true);
}

/** Acts as if the election timeout had passed. If the others still hear the leader, they refuse the pre-vote. */
export function onLeaderDown(state: RaftState, member: MemberId, campaigns: boolean): void {
  const { role } = state.role;
  if (role === "leader" || role === "candidate" || (state.leader ?? member) !== member) return;
  if (campaigns && mayCampaign(state)) preCampaign(state);
  else if (state.leader === member) state.becomeFollower(state.term, undefined);
}
