/** Leadership transfer: the leader accepts no new proposals, the target catches up, and is then asked to take over. */
import type { MemberId } from "../quantities.ts";
import { sendAccepts } from "./replication.ts";
import type { Leader } from "./role.ts";
import type { PaxosState } from "./state.ts";

export function startTransfer(state: PaxosState, leader: Leader, to: MemberId): void {
  if (to === state.member || !state.voters.includes(to) || leader.transfer?.to === to) return;
  leader.transfer = { to, elapsedTicks: 0 };
  continueTransfer(state, leader, to);
}

/** A message from `member` arrived: if it is the target and has all entries, it is asked to take over. */
export function continueTransfer(state: PaxosState, leader: Leader, member: MemberId): void {
  const progress = leader.progress.get(member);
  if (leader.transfer?.to !== member || progress === undefined) return;
  if (progress.match === state.log.last) state.send(member, { type: "takeOver", ballot: state.promised });
  else sendAccepts(state, leader, member, progress);
}
