/** Texts for the server's log, and for the status of a node that is waiting. */
import type { ClusterNode } from "@quipu/cluster";
import { membersOf } from "@quipu/consensus";
import type { DivergenceReport } from "@quipu/shard";
import type { NodeReport } from "../api/node-report.ts";

/** The maximum number of slot ranges that one message lists. */
const slotRangesNamedMax = 8;

/** Describes the wait for a leader. If only some shards lack one, it lists their hash slots. */
export function leaderlessText(node: ClusterNode): string {
  const { map } = node.shards;
  const isHere = (shard: number): boolean => node.openShards?.hasReplica(shard) === true;
  const leaderless = map.shards.filter((shard) => isHere(shard) && node.leadershipOf(shard).leader === undefined);
  if (leaderless.length === map.shards.length) return "a leader: no majority can be reached";
  const slots = leaderless.flatMap((shard) => map.rangesOf(shard).map(({ first, last }) => `${first}-${last}`));
  const named = slots.length > slotRangesNamedMax ? [...slots.slice(0, slotRangesNamedMax), "..."] : slots;
  return `a leader of ${leaderless.length} of ${map.shards.length} shards; out of reach are hash slots ${named.join(", ")}`;
}

/**
 * Explains why a node that does not serve is no longer a member of the cluster. Returns undefined if it still is one,
 * as far as it knows. `reports` are those of the other nodes.
 */
export function removalText(
  name: string,
  node: ClusterNode | undefined,
  reports: readonly NodeReport[],
): string | undefined {
  const view = node?.view;
  if (view === undefined) return undefined;
  if (!membersOf(view.configuration).includes(view.member)) {
    const isOut = node?.isServing === true && node.logProblem === undefined;
    return isOut ? `${name} was taken out of the cluster` : undefined;
  }
  const others = reports.filter(({ leader, members }) => leader !== null && members.length > 0);
  const isKnown = others.length === 0 || others.some(({ members }) => members.includes(view.member));
  return isKnown ? undefined : `${name} was replaced or removed since`;
}

/** Describes which side has the wrong state when replicas have diverged. */
export const divergenceText: Readonly<Record<DivergenceReport["whose"], string>> = {
  ours: "a majority has another one than this node, which fetches theirs",
  "another's": "a majority has that of this node",
  undecided: "no majority has reported its hash yet",
};
