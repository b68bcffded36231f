/**
 * Phase 1: a candidate asks the voters for all slots after its chosen prefix at once, and becomes the leader when a
 * quorum has answered completely.
 */
import { invariant } from "@quipu/core";
import { higher, moved } from "../entries.ts";
import type { LogIndex, MemberId, Term } from "../quantities.ts";
import { becomeLeader } from "./leader.ts";
import type { Promised, Rejected, TakeOver } from "./messages.ts";
import { recover } from "./recovery.ts";
import type { Answer, Candidate } from "./role.ts";
import type { PaxosState } from "./state.ts";

/** Unanswered requests are repeated after this many heartbeat intervals, because chunks are large. */
const askAgainHeartbeats = 2;

/** The first round may have ended just after the candidate sent its requests. */
const idleRoundsMax = 2;

/** Chooses a ballot higher than all it knows, promises it to itself, and asks all other voters to promise it. */
export function campaign(state: PaxosState): void {
  const ordinal = state.failpoint === "ballot-without-node" ? 0 : state.voters.indexOf(state.member);
  if (ordinal < 0) invariant(false, `A1: ${state.member} campaigns, but has no vote`);
  const ballot = state.election.takeOver(state.promised, ordinal);
  if (state.role.role !== "follower") state.becomeFollower(undefined);
  state.promise(ballot);
  const role: Candidate = {
    role: "candidate",
    answers: new Map(),
    ownPromiseToken: state.outbox.persist().token,
    askedElapsedTicks: 0,
    idleRounds: 0,
  };
  state.role = role;
  ask(state, role);
}

/** Asks every voter for the part of its answer that is missing. */
function ask(state: PaxosState, role: Candidate): void {
  role.askedElapsedTicks = 0;
  for (const to of state.voters) {
    if (to === state.member || role.answers.get(to)?.isComplete === true) continue;
    askFor(state, to, role.answers.get(to));
  }
}

function askFor(state: PaxosState, to: MemberId, answer: Answer | undefined): void {
  const from = moved(higher(answer?.covered ?? (0 as LogIndex), state.log.committed), 1);
  const message = { type: "prepare", ballot: state.promised, from } as const;
  // Its own promise must be durable first: after a crash it must not use this ballot again.
  state.answer(to, message);
}

export function tickCandidate(state: PaxosState, role: Candidate): void {
  role.askedElapsedTicks += 1;
  if (role.askedElapsedTicks >= askAgainHeartbeats * state.settings.heartbeatTicks) ask(state, role);
}

export function onPromised(state: PaxosState, role: Candidate, from: MemberId, message: Promised): void {
  if (!state.voters.includes(from) || !isWellFormed(state, message)) {
    state.drop();
    return;
  }
  const answer = role.answers.get(from) ?? newAnswer();
  role.answers.set(from, answer);
  if (message.start >= message.from) {
    onTrimmed(state, answer, from, message);
    return;
  }
  const known = higher(answer.covered, state.log.committed);
  // An old chunk, or one that follows a missing chunk.
  if (answer.isComplete || message.from > known + 1) return;
  for (const entry of message.entries) if (entry.index > answer.covered) answer.entries.push(entry);
  role.idleRounds = 0;
  answer.isTrimmed = false;
  answer.covered = higher(answer.covered, message.through);
  answer.chosen = higher(answer.chosen, message.chosen);
  answer.accepted = message.accepted;
  if (answer.covered < message.last) {
    askFor(state, from, answer);
    return;
  }
  answer.isComplete = true;
  concludePhase1(state, role);
}

function newAnswer(): Answer {
  return {
    covered: 0 as LogIndex,
    isComplete: false,
    entries: [],
    chosen: 0 as LogIndex,
    accepted: { ballot: 0 as Term, freeFrom: 0 as LogIndex },
    isTrimmed: false,
    wasOffered: false,
  };
}

/**
 * The acceptor has trimmed slots that the candidate lacks. A slot is free only if acceptors report it as empty, so this
 * answer does not count. A member with a state snapshot is the better leader, if it reaches a quorum.
 */
function onTrimmed(state: PaxosState, answer: Answer, from: MemberId, message: Promised): void {
  if (message.start <= state.log.committed) {
    askFor(state, from, answer); // A snapshot has been installed in the meantime.
    return;
  }
  answer.isTrimmed = true;
  state.outbox.push({ type: "needSnapshot", from, atLeast: message.start });
  if (answer.wasOffered) return;
  answer.wasOffered = true;
  state.send(from, { type: "takeOver", ballot: message.ballot });
}

function isWellFormed(state: PaxosState, message: Promised): boolean {
  if (message.from < 1 || message.through < message.from - 1 || message.chosen > message.last) return false;
  const { accepted } = message;
  if (accepted.ballot >= message.ballot && state.failpoint !== "ballot-without-node") return false;
  let before = message.from - 1;
  for (const { index, term, kind } of message.entries) {
    if (index <= before || index > message.through || kind === "configuration") return false;
    if (term < 1 || (term >= message.ballot && state.failpoint !== "ballot-without-node")) return false;
    before = index;
  }
  return true;
}

/** The candidate's own promise counts only once it is durable, like any other. */
export function concludePhase1(state: PaxosState, role: Candidate): void {
  if (state.log.completedToken < role.ownPromiseToken) return;
  let count = 1;
  for (const { isComplete } of role.answers.values()) count += isComplete ? 1 : 0;
  if (count < state.quorums.phase1) return;
  becomeLeader(state, role.answers, recover(state, role));
}

/**
 * Called at the end of an election round: returns whether phase 1 makes no progress because other members have trimmed
 * what the candidate lacks. The candidate then offers them the leadership again, because the first offer may have been
 * lost, or they could not follow it yet.
 */
export function isStuck(role: Candidate): boolean {
  role.idleRounds += 1;
  let isTrimmed = false;
  for (const answer of role.answers.values()) {
    answer.wasOffered = false;
    isTrimmed ||= answer.isTrimmed;
  }
  return isTrimmed && role.idleRounds >= idleRoundsMax;
}

/** Continues phase 1 above a snapshot that was just installed. */
export function onInstalled(state: PaxosState): void {
  const { role } = state;
  state.election.endRest();
  if (role.role !== "candidate") return;
  ask(state, role);
}

/**
 * Another member refused our ballot: it has promised a higher one. That candidate should lead, or a later ballot must
 * exceed it.
 */
export function onRejected(state: PaxosState, message: Rejected): void {
  if (message.promised <= message.ballot) {
    state.drop();
    return;
  }
  state.election.yieldsTo(message.promised);
  state.becomeFollower(undefined);
}

/** Handles a leader's or candidate's request to take over, without waiting for the end of the round. */
export function onTakeOver(state: PaxosState, from: MemberId, message: TakeOver): void {
  const isAsked = message.ballot === state.promised && state.owns(from, message.ballot);
  if (isAsked) takeOver(state);
}

/** Campaigns at once, as if the leader had asked this member to take over. */
export function takeOver(state: PaxosState): void {
  if (state.role.role !== "follower" || !state.isVoter) return;
  // Without a quorum it would only disrupt the current leader.
  if (state.election.connected >= state.quorums.phase1) campaign(state);
}
