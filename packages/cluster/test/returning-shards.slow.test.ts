/** A shard is placed again on a node that once had a place in its log. */
import type { OperatedCluster } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";
import { holdWrites } from "./held-store.ts";
import { count, move, started } from "./operators.ts";

test("a node that is deleting its replica does not return to the group whose votes it is about to forget", async () => {
  const cluster = await started({ nodes: 3 });
  await move(cluster, [1, 3]);
  await cluster.untilMoved(1, [1, 3]);
  await cluster.elect("metadata", 1);
  await count(cluster, 1);
  // A replica closes only after its checkpoint in progress, and the others go by its last report: that it serves.
  const checkpoint = holdWrites(cluster.host(3), 1);
  let wasDrained = false;
  const isDrained = (): boolean => (wasDrained ||= cluster.placement(1).drained.includes(3));
  const news = cluster.holdFrames({ to: 3, log: "metadata", where: isDrained });
  await move(cluster, [1]);
  cluster
    .host(3)
    .up.checkpoint()
    .catch(() => undefined);
  await cluster.until(checkpoint.isReached);
  const reports = cluster.holdFrames({ from: 3, type: "stored" });
  news.release();
  await cluster.until(() => cluster.host(3).up.openShards?.find(1) === undefined);

  await cluster.place(1, [1, 3]);
  await cluster.run(2_500);
  checkpoint.release();
  reports.drop();
  await cluster.run(1_000);
  expect(await count(cluster, 1)).toBe("1:3");
  await cluster.untilMoved(1, [1, 3]);
});

describe("a node joins a move as quickly as a new one", () => {
  /** Enough for the writes that create a group, or for one repeated request, but not for an election timeout. */
  const joinMsMax = 300;
  /** Enough for a snapshot and the leader's next check too, but not for a wait for a checkpoint. */
  const copyMsMax = 600;

  /** Moves a shard from nodes 1 and 2 to these and `node`. It must join in time, and have the shard's data. */
  async function expectQuickJoin(cluster: OperatedCluster, shard: number, node: number): Promise<void> {
    const key = cluster.keyOf(shard, "moved");
    expect(await cluster.count(1, key)).toBe("1:1");
    const startMs = cluster.clock.monotonicMs();
    await cluster.place(shard, [1, 2, node]);
    await cluster.until(() => cluster.members(shard).all.includes(node));
    expect(cluster.clock.monotonicMs() - startMs).toBeLessThan(joinMsMax);
    await cluster.until(() => cluster.placement(shard).phase !== "copying");
    expect(cluster.clock.monotonicMs() - startMs).toBeLessThan(copyMsMax);
    await cluster.untilMoved(shard, [1, 2, node]);
    expect(await cluster.count(node, key)).toBe("1:2");
  }

  test("if it is new", async () => {
    const cluster = await started({ nodes: 3 });
    await move(cluster, [1, 2]);
    await cluster.untilMoved(1, [1, 2]);
    await cluster.result(cluster.start(4));
    await expectQuickJoin(cluster, 1, 4);
  });

  test.each([
    { role: "learner", node: 4, joined: 1 },
    { role: "voter", node: 3, joined: 0 },
  ])("if it was an initial $role of the group, and was removed before it opened it", async ({ node, joined }) => {
    const cluster = await started({ nodes: 3, joined });
    cluster.crash(node);
    await cluster.run(2_000);
    expect(await cluster.operate(1, { type: "splitShard", shard: 1, slots: null })).toContain("shard 2 was created");
    expect(cluster.members(2).all).toContain(node);
    await cluster.place(2, [1, 2]);
    await cluster.until(() => cluster.placement(2).phase === "placed");
    await cluster.result(cluster.start(node));
    await expectQuickJoin(cluster, 2, node);
  });

  // The pauses meet the leader's periodic checks at different moments.
  test.each([0, 130, 260, 390])("if it renounced the group %i ms ago, and it joins a new group", async (pauseMs) => {
    const cluster = await started({ nodes: 3 });
    await move(cluster, [1, 2]);
    await cluster.untilMoved(1, [1, 2]);
    await cluster.run(pauseMs);
    const groupOn = (node: number) => cluster.host(node).up.logOf(1).group?.group;
    const renounced = groupOn(1) ?? expect.fail();
    await expectQuickJoin(cluster, 1, 3);
    expect(groupOn(3)).toBeGreaterThan(renounced);
    expect(cluster.host(3).up.groupsMade).not.toContain(renounced);
  });
});
