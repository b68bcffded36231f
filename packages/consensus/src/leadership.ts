/** What a leader does alike in both cores: its timers, the requests that it refuses, and the echoes of its barriers. */
import type { RequestId } from "./contract.ts";
import type { CoreState } from "./core-state.ts";
import type { MemberId } from "./quantities.ts";
import type { ReadQueue } from "./read-queue.ts";
import type { CoreSettings } from "./settings.ts";

export interface Leadership<Progress = unknown> {
  readonly role: "leader";
  /** One entry for every other member of the configuration in force. */
  readonly progress: Map<MemberId, Progress>;
  readonly reads: ReadQueue;
  heartbeatElapsedTicks: number;
  /** A leadership transfer in progress (Raft thesis §3.10). */
  transfer: { readonly to: MemberId; elapsedTicks: number } | undefined;
}

/** Counts a tick. Returns true if a heartbeat is due. */
export function tickHeartbeat(leader: Leadership, { heartbeatTicks }: CoreSettings): boolean {
  leader.heartbeatElapsedTicks = (leader.heartbeatElapsedTicks + 1) % heartbeatTicks;
  return leader.heartbeatElapsedTicks === 0;
}

/** If the target has not taken over within an election timeout, the leader continues to lead. */
export function tickTransfer(leader: Leadership, { electionTicks }: CoreSettings): void {
  if (leader.transfer !== undefined && ++leader.transfer.elapsedTicks >= electionTicks) leader.transfer = undefined;
}

/** A message in the leader's own term shows that its sender is alive, and which barrier it echoes. */
export function heard<Progress extends { active: boolean; barrier: number }>(
  leader: Leadership<Progress>,
  from: MemberId,
  barrier: number,
): Progress | undefined {
  const progress = leader.progress.get(from);
  if (progress === undefined) return undefined;
  progress.active = true;
  // Ignore barriers that were not requested yet: such an echo could confirm a future request.
  if (barrier > progress.barrier && barrier <= leader.reads.number) progress.barrier = barrier;
  return progress;
}

/**
 * Nothing is appended during a transfer, or after a seal. Returns true if it has refused the request for that. While
 * the seal is not committed the answer is `dropped`: another leader may remove it, so "sealed" would send the caller to
 * a successor that may never exist. It is certain that nothing was appended.
 */
export function refuseAppend({ log, outbox }: CoreState<unknown>, leader: Leadership, request: RequestId): boolean {
  if (log.sealIndex === undefined && leader.transfer === undefined) return false;
  outbox.reply(request, log.sealedAt === undefined ? "dropped" : "sealed", undefined);
  return true;
}
