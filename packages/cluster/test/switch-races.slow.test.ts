/** A slow engine switch has chosen the members of the log's next group, and meanwhile one of them leaves. */
import { nodeOf } from "@quipu/consensus";
import type { ConsensusGroup } from "@quipu/log";
import type { OperatedCluster } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";
import { count, move, remove, started } from "./operators.ts";

/**
 * Begins a switch of shard 1 on node `from`, and pauses it when the new group is ready: before it reads the chain again
 * (`barrier`), or before its write of the chain arrives (`forward`). Returns the function that lets it run to its end.
 */
async function pausedSwitch(
  cluster: OperatedCluster,
  type: "barrier" | "forward",
  from = 2,
): Promise<() => Promise<unknown>> {
  const announcements = cluster.holdFrames({ from, type: "groupMade" });
  // A Raft group might drop the leaving member by itself before it is used.
  const switched = cluster.host(from).up.logOf(1).log.reconfigure("multi-paxos");
  await cluster.until(() => announcements.messages.length > 0);
  const held = cluster.holdFrames({ from, log: "metadata", type });
  announcements.release();
  await cluster.until(() => held.messages.length > 0);
  return () => {
    held.release();
    return cluster.result(switched);
  };
}

test("a switch does not make the log wait for a node that was removed meanwhile", async () => {
  const cluster = await started({ nodes: 4 });
  // A node cannot reach the metadata during its switch, so it must not be the one that leads the log.
  await cluster.elect(1, 2);
  const resume = await pausedSwitch(cluster, "barrier", 3);
  // Three nodes remain, so one of them may fail.
  await cluster.result(remove(cluster, 4, [2]));
  await resume();
  expect(await count(cluster, 1)).toBe("1:2");
});

test("a node that steps aside also hands over a group that its chain does not name yet", async () => {
  const groups = new Map<ConsensusGroup, number>();
  const cluster = await started({ nodes: 3, observeGroup: (number, group) => void groups.set(group, number) });
  const known = new Set(groups.values());
  const resume = await pausedSwitch(cluster, "forward");
  const leading = () => [...groups].find(([group, at]) => !known.has(at) && group.leadership.role === "leader")?.[0];
  await cluster.until(() => leading() !== undefined);
  await cluster.run(200);
  const group = leading() as ConsensusGroup;
  await cluster.result(cluster.host(nodeOf(group.inspect().member)).up.handOver());
  expect(group.leadership.role).not.toBe("leader");
  await resume();
  expect(await count(cluster, 1)).toBe("1:2");
});

describe("a switch names both replicas of a shard, and one of them is dropped", () => {
  async function onTwoNodes(): Promise<OperatedCluster> {
    const cluster = await started({ nodes: 3 });
    await move(cluster, [1, 3]);
    await cluster.untilMoved(1, [1, 3]);
    return cluster;
  }

  test.each([
    ["has yet to check its members", "barrier"],
    ["has checked its members, and its write is under way", "forward"],
  ] as const)("the log does not continue in the deleted group if the switch %s", async (_, type) => {
    const cluster = await onTwoNodes();
    const resume = await pausedSwitch(cluster, type);
    await move(cluster, [1]);
    await cluster.untilMoved(1, [1]);
    await resume();
    await cluster.run(2_000);
    expect(await count(cluster, 1)).toBe("1:2");
  });

  test("the old node keeps its replica if the switch is announced just before the move would end", async () => {
    const cluster = await onTwoNodes();
    const resume = await pausedSwitch(cluster, "forward");
    const ofOldNode = cluster.holdFrames({ from: 3, log: "metadata" });
    await cluster.place(1, [1]);
    await cluster.until(() => cluster.placement(1).phase === "releasing");
    await resume();
    ofOldNode.release();
    await cluster.run(2_000);
    expect(await count(cluster, 1)).toBe("1:2");
    await cluster.untilMoved(1, [1]);
  });
});
