/** Transfers the leaderships of a node that is stopping, so that the others need not find out that it is gone. */
import type { MemberId } from "@quipu/consensus";
import { type Clock, waitUntil } from "@quipu/core";
import type { ConsensusGroup, PeerHub } from "@quipu/log";
import { bestSuccessor } from "../controllers/leader-spread.ts";

/** The time for each successor: an election timeout, after which a leader gives up a transfer anyway. */
const timeoutMs = 500;
const pollMs = 5;

/** Resolves when other nodes lead these groups, or cannot take them. */
export async function handOver(
  groups: readonly ConsensusGroup[],
  hub: Pick<PeerHub, "member" | "peers">,
  clock: Clock,
): Promise<void> {
  const transfer = async (group: ConsensusGroup): Promise<void> => {
    const tried: MemberId[] = [];
    while (group.leadership.role === "leader") {
      const to = bestSuccessor(group.inspect(), tried);
      if (to === undefined) return;
      tried.push(to);
      group.transferLeadership(to);
      const isOver = (): boolean => (group.leadership.leader ?? hub.member) !== hub.member || !hub.peers().includes(to);
      await waitUntil(clock, { timeoutMs, pollMs }, isOver);
    }
  };
  await Promise.all(groups.map(transfer));
}
