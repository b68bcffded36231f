/**
 * Linearizable reads (Raft §8, thesis §6.4): the leader proves that it was still the leader after the request arrived.
 */
import type { RequestId } from "../contract.ts";
import { quorumIndex } from "../quorum.ts";
import { broadcastBarrier } from "./replication.ts";
import type { Leader } from "./role.ts";
import type { RaftState } from "./state.ts";

export function readBarrier(state: RaftState, leader: Leader, request: RequestId): void {
  if (leader.reads.waiting >= state.settings.barriersWaitingMax) {
    state.refuse(request, "overloaded");
    return;
  }
  if (state.failpoint === "read-without-quorum") {
    state.outbox.push({ type: "barrierReady", request, index: state.log.committed });
    return;
  }
  leader.reads.add(request);
  if (!leader.reads.asks) askBarrier(state, leader);
}

/**
 * Sends one barrier for all gathered requests, if an entry of the leader's own term is committed: before that, the
 * leader may not know what is committed (thesis §6.4, step 1).
 */
export function askBarrier(state: RaftState, leader: Leader): void {
  if (!leader.reads.gathers || state.log.committed < leader.openedAt) return;
  leader.reads.ask(state.log.committed);
  // A single voter is its own quorum: no other member could have been elected.
  confirmBarriers(state, leader);
  if (leader.reads.asks) broadcastBarrier(state, leader);
}

/** Answers the requests whose barrier a quorum has echoed; then the next batch may start. */
export function confirmBarriers(state: RaftState, leader: Leader): void {
  if (!leader.reads.asks) return;
  const number = quorumIndex(state.log.configuration, (member) =>
    member === state.member ? leader.reads.number : (leader.progress.get(member)?.barrier ?? 0),
  );
  if (leader.reads.confirm(number, state.outbox)) askBarrier(state, leader);
}
