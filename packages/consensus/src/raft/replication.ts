/**
 * The leader's side of log replication (Raft §5.3): appends to its own log, sends entries within each member's window,
 * and counts what a quorum has.
 */
import { invariant } from "@quipu/core";
import type { Entry, EntryContent } from "../contract.ts";
import { membersOf } from "../configuration.ts";
import { lower, moved } from "../entries.ts";
import type { LogIndex, MemberId } from "../quantities.ts";
import { quorumIndex } from "../quorum.ts";
import { Progress } from "./progress.ts";
import type { Leader } from "./role.ts";
import type { RaftState } from "./state.ts";

/** Appends to the leader's log. The leader writes to its own disk while it sends the entries (thesis §10.2.1). */
export function appendAsLeader(state: RaftState, leader: Leader, contents: readonly EntryContent[]): LogIndex {
  const first = moved(state.log.last, 1);
  const term = state.term;
  const entries: Entry[] = contents.map((content, at) => ({ index: moved(first, at), term, ...content }));
  appendEntries(state, leader, entries);
  return first;
}

/** Like {@link appendAsLeader}, specialized for records on the hot path. */
export function appendRecords(state: RaftState, leader: Leader, records: readonly Uint8Array[]): LogIndex {
  const first = moved(state.log.last, 1);
  const term = state.term;
  const entries: Entry[] = [];
  for (const data of records) entries.push(state.entryOf(moved(first, entries.length), term, data));
  appendEntries(state, leader, entries);
  return first;
}

function appendEntries(state: RaftState, leader: Leader, entries: readonly Entry[]): void {
  state.log.append(entries);
  state.outbox.persistAppend(entries);
  sendToAll(state, leader);
}

export function sendToAll(state: RaftState, leader: Leader): void {
  for (const [member, progress] of leader.progress) sendEntries(state, leader, member, progress);
}

/** Keeps one progress for every other member of the configuration in force; new members get entries from `next` on. */
export function trackMembers(state: RaftState, leader: Leader, next: LogIndex): void {
  const members = membersOf(state.log.configuration).filter((member) => member !== state.member);
  for (const known of [...leader.progress.keys()]) if (!members.includes(known)) leader.progress.delete(known);
  for (const member of members) {
    // A new member counts as active until the next check, because it has had no time to answer.
    if (!leader.progress.has(member)) leader.progress.set(member, new Progress(next, true));
  }
}

/** Sends unsent entries, as far as the window allows. */
export function sendEntries(state: RaftState, leader: Leader, to: MemberId, progress: Progress): void {
  const { inflightMessagesMax, inflightBytesMax } = state.settings;
  while (progress.next <= state.log.last && progress.mayAppend(inflightMessagesMax, inflightBytesMax)) {
    sendAppend(state, leader, to, progress, state.settings.messageEntriesMax);
  }
}

/** Sends one message without entries: it checks whether the logs match there, and carries the commit position. */
export function sendEmptyAppend(state: RaftState, leader: Leader, to: MemberId, progress: Progress): void {
  sendAppend(state, leader, to, progress, 0);
}

function sendAppend(state: RaftState, leader: Leader, to: MemberId, progress: Progress, entriesMax: number): void {
  const previousIndex = moved(progress.next, -1);
  const previousTerm = state.log.termAt(previousIndex);
  if (previousTerm === undefined) {
    invariant(previousIndex < state.log.start.index, `next ${progress.next} of ${to} is beyond ${state.log.last}`);
    progress.needsSnapshot();
    sendSnapshotNeeded(state, leader, to, progress);
    return;
  }
  const { entries, bytes } = state.log.slice(progress.next, entriesMax, state.settings.messageBytesMax);
  const commit = state.log.committed;
  state.send(to, {
    type: "appendEntries",
    term: state.term,
    previousIndex,
    previousTerm,
    entries,
    commit,
    barrier: leader.reads.number,
  });
  progress.sent(entries.length, bytes);
  progress.commitSent = commit;
}

/**
 * Sent periodically. Also tells members that they need a snapshot, and detects lost messages. A member is "idle" unless
 * it has acknowledged entries since the last heartbeat.
 */
export function broadcastHeartbeat(state: RaftState, leader: Leader, to: "all" | "idle"): void {
  for (const [member, progress] of leader.progress) {
    if (!progress.needsHeartbeat() && to === "idle") continue;
    progress.probesForLoss = true;
    if (progress.state === "snapshot") sendSnapshotNeeded(state, leader, member, progress);
    else sendHeartbeat(state, leader, member, progress);
  }
}

/** Sent for reads: only asks which members still follow this leader. */
export function broadcastBarrier(state: RaftState, leader: Leader): void {
  for (const [member, progress] of leader.progress) sendHeartbeat(state, leader, member, progress);
}

function sendHeartbeat(state: RaftState, leader: Leader, to: MemberId, progress: Progress): void {
  // Not above the member's match: its entries there may come from another leader (§5.3).
  const commit = lower(state.log.committed, progress.match);
  state.send(to, { type: "heartbeat", term: state.term, commit, barrier: leader.reads.number });
}

export function sendSnapshotNeeded(state: RaftState, leader: Leader, to: MemberId, progress: Progress): void {
  state.send(to, {
    type: "snapshotNeeded",
    term: state.term,
    atLeast: state.log.start.index,
    commit: lower(state.log.committed, progress.match),
    barrier: leader.reads.number,
  });
}

/**
 * Sends the new commit position at once to every member whose log may reach it, so that a member that waits for its own
 * record need not wait for the next heartbeat.
 */
export function announceCommit(state: RaftState, leader: Leader): void {
  for (const [member, progress] of leader.progress) {
    if (progress.state !== "replicate") continue;
    sendEntries(state, leader, member, progress);
    if (progress.commitSent < state.log.committed) sendEmptyAppend(state, leader, member, progress);
  }
}

/** Commits what a quorum has durably; returns true if the position advanced. */
export function countCommitted(state: RaftState, leader: Leader): boolean {
  const early = state.failpoint === "leader-counts-itself-early";
  const own = early ? state.log.last : state.durability.persisted;
  const index = quorumIndex(state.log.configuration, (member) =>
    member === state.member ? own : (leader.progress.get(member)?.match ?? 0),
  ) as LogIndex;
  if (index <= state.log.committed) return false;
  // Only entries of the leader's own term are committed by counting (Raft §5.4.2, figure 8); this commits all entries
  // before them.
  const countsAny = state.failpoint === "commit-old-term-by-counting";
  if (state.log.termAt(index) !== state.term && !countsAny) return false;
  state.commitTo(index);
  return true;
}
