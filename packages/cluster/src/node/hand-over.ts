/** Transfers the leaderships of a node that is stopping, so that the others need not find out that it is gone. */
import { type Clock, waitUntil } from "@quipu/core";
import type { ConsensusGroup, PeerHub } from "@quipu/log";
import { bestSuccessor } from "../controllers/leader-spread.ts";

/** An election timeout, after which a leader gives up a transfer anyway. */
const timeoutMs = 500;
const pollMs = 5;

/** Resolves when other nodes lead these groups, or cannot take them. */
export async function handOver(
  groups: readonly ConsensusGroup[],
  hub: Pick<PeerHub, "member" | "peers">,
  clock: Clock,
): Promise<void> {
  const transfers = groups.flatMap((group) => {
    const to = group.leadership.role === "leader" ? bestSuccessor(group.inspect()) : undefined;
    return to === undefined ? [] : [{ group, to }];
  });
  if (transfers.length === 0) return;
  for (const { group, to } of transfers) group.transferLeadership(to);
  await waitUntil(clock, { timeoutMs, pollMs }, () => {
    const peers = hub.peers();
    return transfers.every(
      ({ group, to }) => (group.leadership.leader ?? hub.member) !== hub.member || !peers.includes(to),
    );
  });
}
