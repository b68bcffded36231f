/** The leader's handling of ticks, answers and the requests of its own node. */
import { isVoter } from "../configuration.ts";
import { heard, refuseAppend, tickHeartbeat, tickTransfer } from "../leadership.ts";
import { isQuorum } from "../quorum.ts";
import type { RequestId } from "../contract.ts";
import { entryOverheadBytes, moved } from "../entries.ts";
import type { MemberId } from "../quantities.ts";
import { ReadQueue } from "../read-queue.ts";
import { hasLedItsLast, leaveJointWhenCommitted } from "./membership.ts";
import type { AppendAccepted, AppendRejected, HeartbeatReply } from "./messages.ts";
import type { Progress } from "./progress.ts";
import { askBarrier, confirmBarriers } from "./reads.ts";
import {
  announceCommit,
  appendAsLeader,
  appendRecords,
  broadcastHeartbeat,
  countCommitted,
  sendEmptyAppend,
  sendEntries,
  sendSnapshotNeeded,
  trackMembers,
} from "./replication.ts";
import type { Leader } from "./role.ts";
import type { RaftState } from "./state.ts";
import { continueTransfer, handOver } from "./transfer.ts";

export function becomeLeader(state: RaftState): void {
  const leader: Leader = {
    role: "leader",
    progress: new Map(),
    reads: new ReadQueue(),
    openedAt: moved(state.log.last, 1),
    heartbeatElapsedTicks: 0,
    quorumCheckElapsedTicks: 0,
    transfer: undefined,
  };
  state.role = leader;
  trackMembers(state, leader, leader.openedAt);
  // The no-op lets entries of earlier terms commit without waiting for a client (Raft §8).
  appendAsLeader(state, leader, [{ kind: "noop" }]);
}

export function tickLeader(state: RaftState, leader: Leader): void {
  if (leader.transfer !== undefined && !isVoter(state.log.configuration, leader.transfer.to))
    leader.transfer = undefined;
  tickTransfer(leader, state.settings);
  leader.quorumCheckElapsedTicks += 1;
  if (leader.quorumCheckElapsedTicks >= state.settings.electionTicks) {
    leader.quorumCheckElapsedTicks = 0;
    // CheckQuorum (thesis §6.2): a leader that cannot reach a quorum must not keep the others from electing one that
    // can.
    if (
      !isQuorum(
        state.log.configuration,
        (member) => member === state.member || leader.progress.get(member)?.active === true,
      )
    ) {
      state.becomeFollower(state.term, undefined);
      return;
    }
    for (const progress of leader.progress.values()) {
      progress.wasActive = progress.active;
      progress.active = false;
    }
  }
  if (tickHeartbeat(leader, state.settings)) broadcastHeartbeat(state, leader, "idle");
}

/** Checks whether a quorum has new entries, after the leader's own disk or another member has answered. */
export function afterMatchMoved(state: RaftState, leader: Leader): void {
  if (!countCommitted(state, leader)) return;
  leaveJointWhenCommitted(state, leader);
  announceCommit(state, leader);
  if (hasLedItsLast(state)) {
    handOver(state, leader);
    state.becomeFollower(state.term, undefined);
    return;
  }
  // If members were removed, the remaining ones may have echoed already, or there may be no others to ask.
  if (leader.reads.asks) confirmBarriers(state, leader);
  else askBarrier(state, leader);
}

export function onAppendAccepted(state: RaftState, leader: Leader, from: MemberId, message: AppendAccepted): void {
  const progress = heard(leader, from, message.barrier);
  if (progress === undefined) return;
  if (message.match > state.log.last) {
    state.drop();
    return;
  }
  const moves = message.match > progress.match;
  // An outdated answer is no reason to send entries again, but an answer to a probe is, and so is one from a member
  // that has fetched a snapshot.
  const settles = progress.state === "probe" && message.match >= progress.next - 1;
  if (moves || settles) progress.accepted(message.match);
  if (progress.state === "replicate") {
    sendEntries(state, leader, from, progress);
    if (progress.commitSent < state.log.committed) sendEmptyAppend(state, leader, from, progress);
  }
  confirmBarriers(state, leader);
  if (moves) afterMatchMoved(state, leader);
  continueTransferIfLeading(state, leader, from);
}

export function onAppendRejected(state: RaftState, leader: Leader, from: MemberId, message: AppendRejected): void {
  const progress = heard(leader, from, message.barrier);
  if (progress === undefined) return;
  if (progress.concerns(message.rejected)) goBack(state, leader, from, progress, message);
  confirmBarriers(state, leader);
}

/** Continues from where the logs may match, or with a snapshot if that part is trimmed. */
function goBack(state: RaftState, leader: Leader, to: MemberId, progress: Progress, message: AppendRejected): void {
  const { hintIndex, hintTerm } = message;
  const hint = hintIndex < state.log.last ? hintIndex : state.log.last;
  // This needs one round trip per term, not per entry (Raft §5.3): above this index the leader's entries have a later
  // term than the member's.
  const agreed = state.log.lastOfTermAtMost(hint, hintTerm);
  if (progress.state === "snapshot") {
    // The member's log may end after the leader's start with entries that differ, so the attempt sends no entries.
    if (agreed === undefined || !progress.triesFrom(hintIndex, hintTerm)) return;
    progress.probeFrom(moved(agreed, 1));
    sendEmptyAppend(state, leader, to, progress);
    return;
  }
  if (agreed === undefined) {
    progress.needsSnapshot();
    sendSnapshotNeeded(state, leader, to, progress);
    return;
  }
  progress.probeFrom(moved(agreed, 1));
  sendOne(state, leader, to, progress);
}

export function onHeartbeatReply(state: RaftState, leader: Leader, from: MemberId, message: HeartbeatReply): void {
  const progress = heard(leader, from, message.barrier);
  if (progress === undefined) return;
  // From a member that needs a snapshot this only echoes a barrier. It reports its entries with a refusal, which
  // triggers the next attempt.
  if (progress.probesForLoss && progress.state !== "snapshot") {
    progress.probesForLoss = false;
    progress.probing = false;
    if (progress.state === "probe" || progress.match < state.log.last) sendOne(state, leader, from, progress);
  }
  confirmBarriers(state, leader);
  continueTransferIfLeading(state, leader, from);
}

export function propose(state: RaftState, leader: Leader, request: RequestId, records: readonly Uint8Array[]): void {
  const { log, settings } = state;
  if (refuseAppend(state, leader, request)) return;
  let bytes = 0;
  for (const data of records) bytes += data.length + entryOverheadBytes;
  const uncommitted = log.uncommittedBytes;
  if (
    (uncommitted > 0 && uncommitted + bytes > settings.uncommittedBytesMax) ||
    (log.retainedBytes > 0 && log.retainedBytes + bytes > settings.retainedBytesMax)
  ) {
    state.refuse(request, "overloaded");
    return;
  }
  const first = appendRecords(state, leader, records);
  state.outbox.push({ type: "proposed", request, term: state.term, first, last: state.log.last });
}

/** Ignores all limits, because a full log must still be able to end. */
export function seal(state: RaftState, leader: Leader, request: RequestId): void {
  const { sealIndex } = state.log;
  if (state.log.sealedAt !== undefined) {
    state.refuse(request, "sealed");
  } else if (sealIndex !== undefined) {
    const term = state.log.termAt(sealIndex) ?? state.term;
    state.outbox.push({ type: "proposed", request, term, first: sealIndex, last: sealIndex });
  } else if (!refuseAppend(state, leader, request)) {
    const index = appendAsLeader(state, leader, [{ kind: "seal" }]);
    state.outbox.push({ type: "proposed", request, term: state.term, first: index, last: index });
  }
}

/** Sends pending entries, or otherwise one empty message that detects losses. */
function sendOne(state: RaftState, leader: Leader, to: MemberId, progress: Progress): void {
  const before = progress.next;
  const mayProbe = progress.state === "probe" && !progress.probing;
  sendEntries(state, leader, to, progress);
  if (progress.state === "snapshot" || progress.next !== before || (mayProbe && progress.probing)) return;
  sendEmptyAppend(state, leader, to, progress);
}

/** The leader may have stepped down in the same step. */
function continueTransferIfLeading(state: RaftState, leader: Leader, from: MemberId): void {
  if (state.role === leader) continueTransfer(state, leader, from);
}
