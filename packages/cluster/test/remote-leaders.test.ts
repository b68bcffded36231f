/** A node without a replica of a shard learns its leader from the reports of the others. */
import { expect, test } from "vitest";
import type { ClusterNode } from "../src/node/cluster-node.ts";
import type { NodeReport } from "../src/peers/node-report.ts";
import { leadershipOf } from "../src/status/cluster-status.ts";

/** Returns a node that knows this term of a shard on the nodes 1 to 3, and no leader. */
function nodeIn(member: number, term: number): ClusterNode {
  const placement = { phase: "placed", nodes: [1, 2, 3] };
  return { member, leadershipOf: () => ({ term }), placementOf: () => placement } as unknown as ClusterNode;
}

const oldLeader = { member: 1, leaders: [[1, 8, 2]] };

test.each([
  ["the new leader has not reported it yet", [oldLeader, { member: 2, leaders: [[1, 7, 1]] }], 2],
  ["the new leader cannot be reached", [oldLeader], undefined],
  ["the new leader has lost its majority", [oldLeader, { member: 2, lost: [1] }], undefined],
])("after a hand-over, if %s", (_, reports, leader) => {
  expect(leadershipOf(nodeIn(4, 0), 1, reports as unknown as NodeReport[]).leader).toBe(leader);
});

test("a replica that has left the group believes the reports of its last term, and one that is cut off does not", () => {
  const reports = [{ member: 2, leaders: [[1, 7, 2]] }] as unknown as NodeReport[];
  expect([4, 3].map((member) => leadershipOf(nodeIn(member, 7), 1, reports).leader)).toEqual([2, undefined]);
});
