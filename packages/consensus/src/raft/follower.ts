/** The follower's side of replication (Raft §5.3): appends the leader's entries and reports how far the logs match. */
import { invariant } from "@quipu/core";
import type { Entry, LogStart } from "../contract.ts";
import { lower, moved } from "../entries.ts";
import type { LogIndex, MemberId } from "../quantities.ts";
import type { AppendEntries, Heartbeat, SnapshotNeeded } from "./messages.ts";
import type { RaftState } from "./state.ts";

export function onAppendEntries(state: RaftState, from: MemberId, message: AppendEntries): void {
  const { log } = state;
  const { previousIndex, previousTerm } = message;
  if (!isWellFormed(message)) {
    state.drop();
    return;
  }
  if (previousIndex > log.last) {
    reject(state, from, message);
    return;
  }
  const ownTerm = log.termAt(previousIndex);
  if (ownTerm !== undefined && ownTerm !== previousTerm) {
    if (contradictsCommitted(state, previousIndex)) state.drop();
    else reject(state, from, message);
    return;
  }
  const conflict = firstMissing(state, message);
  if (conflict !== undefined && contradictsCommitted(state, conflict)) {
    state.drop();
    return;
  }
  const appends = conflict !== undefined;
  // A member that cannot trim must not keep growing while its leader trims. Treat the message as lost.
  if (appends && log.retainedBytes >= 2 * state.settings.retainedBytesMax) {
    state.drop();
    return;
  }
  if (appends) replaceFrom(state, conflict, message.entries.slice(conflict - previousIndex - 1));
  accept(state, from, message, appends);
}

/** Checks that a remote message is consistent. */
function isWellFormed(message: AppendEntries): boolean {
  let index: number = message.previousIndex;
  let term: number = message.previousTerm;
  for (const entry of message.entries) {
    index += 1;
    if (entry.index !== index || entry.term < term) return false;
    term = entry.term;
  }
  return term <= message.term;
}

/** The first entry of the message that is missing in the log or differs there; undefined if the log has them all. */
function firstMissing(state: RaftState, message: AppendEntries): LogIndex | undefined {
  const { log } = state;
  // Entries below the start are committed, so they match.
  const skip = Math.max(0, log.start.index - message.previousIndex - 1);
  for (let at = skip; at < message.entries.length; at++) {
    const { index, term } = message.entries[at] as Entry;
    if (log.termAt(index) !== term) return index;
  }
  return undefined;
}

/**
 * A leader's log contains everything committed (Raft §5.4.3), so a contradiction is a bug and stops this member. There
 * is one legitimate case: entries from a snapshot may come from a later leader than the one that this member still
 * follows.
 */
function contradictsCommitted(state: RaftState, index: LogIndex): boolean {
  if (index > state.log.committed) return false;
  invariant(
    index <= state.trustedUpTo,
    `R5: entry ${index} contradicts a leader, but ${state.log.committed} is committed`,
  );
  return true;
}

/** Truncates only at a real conflict: a late message must not remove the entries that followed it. */
function replaceFrom(state: RaftState, from: LogIndex, entries: readonly Entry[]): void {
  if (from <= state.log.last) state.truncateFrom(from);
  state.log.append(entries);
  state.outbox.persistAppend(entries);
}

function accept(state: RaftState, from: MemberId, message: AppendEntries, appended: boolean): void {
  const { log } = state;
  // Committed entries are the same in every leader's log.
  const end = moved(message.previousIndex, message.entries.length);
  const match = end > log.committed ? end : log.committed;
  state.commitTo(lower(message.commit, lower(match, log.last)));
  const { term, barrier } = message;
  if (appended) {
    const early = state.failpoint === "acknowledge-before-persist";
    if (early) state.send(from, { type: "appendAccepted", term, match, barrier });
    // The acknowledgement holds once this step's persist is durable; a later persist cannot change that within this
    // term.
    else state.outbox.sendAfter(from, { type: "appendAccepted", term, match, barrier });
    return;
  }
  // There is nothing new. Entries that are still being written have their own answer, which waits for the disk.
  const durable = lower(match, state.durability.persisted);
  state.answer(from, { type: "appendAccepted", term, match: durable, barrier });
}

/** Returns the last entry that could match the leader's log: not after the refused one, and not of a later term. */
function reject(state: RaftState, from: MemberId, message: AppendEntries): void {
  const { log } = state;
  const hint = log.lastOfTermAtMost(lower(message.previousIndex, log.last), message.previousTerm);
  answerEnd(state, from, message.previousIndex, hint ?? log.start.index, message.barrier);
}

function answerEnd(state: RaftState, to: MemberId, rejected: LogIndex, hintIndex: LogIndex, barrier: number): void {
  const hintTerm = state.log.termAt(hintIndex);
  invariant(hintTerm !== undefined, `hint ${hintIndex} is not in the log, ${state.log.start.index}..${state.log.last}`);
  state.answer(to, { type: "appendRejected", term: state.term, rejected, hintIndex, hintTerm, barrier });
}

export function onHeartbeat(state: RaftState, from: MemberId, message: Heartbeat): void {
  if (message.commit > state.log.last) {
    state.drop();
    return;
  }
  state.commitTo(message.commit);
  state.answer(from, { type: "heartbeatReply", term: state.term, barrier: message.barrier });
}

/**
 * Handles the leader's notice that it has trimmed entries that this member needs, so this member must get a state
 * snapshot.
 */
export function onSnapshotNeeded(state: RaftState, from: MemberId, message: SnapshotNeeded): void {
  const { log } = state;
  if (message.commit > log.last) {
    state.drop();
    return;
  }
  state.commitTo(message.commit);
  if (message.atLeast > log.committed) {
    state.outbox.push({ type: "needSnapshot", from, atLeast: message.atLeast });
  }
  answerEnd(state, from, message.atLeast, log.last, message.barrier);
}

/** Continues the log after a snapshot of exactly `start.index` that is durable on this member. */
export function installed(state: RaftState, start: LogStart): void {
  const { log } = state;
  if (start.index > log.committed) {
    state.trustUpTo(start.index);
    if (log.termAt(start.index) === start.term) {
      state.commitTo(start.index); // If this entry matches, all before it do too (Log Matching, §5.3).
    } else {
      // A leader or candidate that lacks a committed entry has been replaced.
      const { term } = state;
      const passed = start.term > term || state.role.role !== "follower";
      if (passed) state.becomeFollower(start.term > term ? start.term : term, undefined);
      state.restart(start);
    }
  }
  const leader = state.role.role === "follower" ? state.role.leader : undefined;
  // Reports the new end of the log without waiting for the leader to ask; it echoes no barrier.
  if (leader !== undefined) answerEnd(state, leader, log.last, log.last, 0);
}
