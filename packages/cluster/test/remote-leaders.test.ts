/** A node without a replica of a shard learns its leader from the reports of the others. */
import { expect, test } from "vitest";
import type { ClusterNode } from "../src/node/cluster-node.ts";
import type { NodeReport } from "../src/peers/node-report.ts";
import { leadershipOf } from "../src/status/cluster-status.ts";

const node = { leadershipOf: () => ({ term: 0 }), placementOf: () => ({ phase: "placed" }) } as unknown as ClusterNode;
const oldLeader = { member: 1, leaders: [[1, 8, 2]] };

test.each([
  ["the new leader has not reported it yet", [oldLeader, { member: 2, leaders: [[1, 7, 1]] }], 2],
  ["the new leader cannot be reached", [oldLeader], undefined],
  ["the new leader has lost its majority", [oldLeader, { member: 2, lost: [1] }], undefined],
])("after a hand-over, if %s", (_, reports, leader) => {
  expect(leadershipOf(node, 1, reports as unknown as NodeReport[]).leader).toBe(leader);
});
