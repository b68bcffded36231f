/**
 * Linearizable reads: the leader proves that, after the request arrived, a quorum had still promised no higher ballot.
 * Every phase-1 quorum overlaps this one, so no other leader can have chosen anything by then.
 */
import type { RequestId } from "../contract.ts";
import { reachedBy } from "../quorum.ts";
import { broadcastBarrier } from "./replication.ts";
import type { Leader } from "./role.ts";
import type { PaxosState } from "./state.ts";

export function readBarrier(state: PaxosState, leader: Leader, request: RequestId): void {
  if (leader.reads.waiting >= state.settings.barriersWaitingMax) {
    state.refuse(request, "overloaded");
    return;
  }
  leader.reads.add(request);
  if (!leader.reads.asks) askBarrier(state, leader);
}

/**
 * Sends one barrier for all gathered requests, once everything recovered in phase 1 is chosen: some of it may have been
 * chosen long ago.
 */
export function askBarrier(state: PaxosState, leader: Leader): void {
  const { log } = state;
  const isRecovered = log.committed >= leader.recoveredUpTo || log.sealedAt !== undefined;
  if (!leader.reads.gathers || !isRecovered) return;
  leader.reads.ask(log.committed);
  // A single voter is its own quorum: no other member could lead.
  confirmBarriers(state, leader);
  if (leader.reads.asks) broadcastBarrier(state, leader);
}

/** Answers the requests whose barrier a quorum has echoed; then the next batch may start. */
export function confirmBarriers(state: PaxosState, leader: Leader): void {
  if (!leader.reads.asks) return;
  const number = reachedBy(state.voters, state.quorums.phase2, (member) =>
    member === state.member ? leader.reads.number : (leader.progress.get(member)?.barrier ?? 0),
  );
  if (leader.reads.confirm(number, state.outbox)) askBarrier(state, leader);
}
