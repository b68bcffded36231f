/** What the planner learns from the reports of the nodes. */
import { expect, test } from "vitest";
import type { NodeReport } from "../../src/peers/node-report.ts";
import { type ClusterObservation, ClusterWatch } from "../../src/planning/cluster-watch.ts";

/** Three nodes, of which the last one has not begun to serve. */
function withStartingNode(report: Partial<NodeReport> = {}): ClusterObservation {
  const names = ["n1", "n2", "n3"];
  const reportOf = (at: number) => ({ member: at + 1, ...(at < 2 ? { ready: true, work: { led: [] } } : report) });
  return {
    nodeRegistry: names.map((name, at) => ({ name, node: at + 1 })) as unknown as ClusterObservation["nodeRegistry"],
    reports: new Map(names.map((name, at) => [name, reportOf(at) as NodeReport])),
    ...{ draining: [], shards: [0], epochOf: () => 0, isSwitching: () => false },
  };
}

test("the planner waits a minute for a node that starts, and then plans as if it were down", () => {
  const [watch, observation] = [new ClusterWatch(), withStartingNode()];
  watch.sample(0, observation);
  expect(watch.observe(59_000, observation)).toBeUndefined();
  expect(watch.observe(60_000, observation)?.nodes[2]).toMatchObject({
    isAlive: false,
    isReachable: true,
    sinceMs: 60_000,
  });
});

test("it does not wait for a node whose disk hangs at the start", () => {
  const [watch, observation] = [new ClusterWatch(), withStartingNode({ sickness: { part: "disk", text: "hangs" } })];
  watch.sample(0, observation);
  expect(watch.observe(0, observation)?.nodes.map(({ isAlive }) => isAlive)).toEqual([true, true, false]);
});
