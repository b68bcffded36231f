/** A shard is moved while something else is half done, in an order that the test forces. */
import { RecordingCaller } from "@quipu/shard/testing";
import { PlacedCluster } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";
import { isMoving } from "../src/topology/placement.ts";
import { bytesOf } from "./counting.ts";
import { type HeldStore, holdWrites } from "./held-store.ts";

/** Starts three nodes. On Multi-Paxos, each change of a shard's replicas needs a new group, with fixed members. */
async function started(initialEngine: string): Promise<PlacedCluster> {
  const cluster = new PlacedCluster(3, { shards: 2, initialEngine });
  await cluster.startAll();
  expect(await cluster.count(1, cluster.keyOf(1))).toBe("1:1");
  return cluster;
}

describe("a node that is slow to close its replica of a shard that has moved away", () => {
  /** Moves shard 1 to node 1. Resolves when node 2 has begun to close its replica. */
  async function movedAway(engine: string): Promise<{ cluster: PlacedCluster; closing: HeldStore }> {
    const cluster = await started(engine);
    const host = cluster.host(2);
    // A replica closes only after its checkpoint in progress. The node must not hear of the move's end before that begins.
    await cluster.place(1, [1]);
    await cluster.until(() => cluster.placement(1).drained.includes(2));
    const news = [{ to: 2 }, { from: 2 }].map((link) => cluster.holdFrames({ ...link, log: "metadata" }));
    await cluster.until(() => !isMoving(cluster.placement(1)));
    const closing = holdWrites(host, 1);
    host.up.checkpoint().catch(() => undefined);
    await cluster.until(closing.isReached);
    for (const frames of news) frames.release();
    await cluster.until(() => host.up.openShards?.find(1) === undefined);
    return { cluster, closing };
  }

  test("keeps its vote in a new group if the shard returns meanwhile", async () => {
    const { cluster, closing } = await movedAway("multi-paxos");
    await cluster.place(1, [1, 2]);
    await cluster.until(() => [1, 2].every((number) => cluster.host(number).up.logOf(1).members?.length === 2));
    closing.release();
    await cluster.untilMoved(1, [1, 2]);
    expect(await cluster.count(2, cluster.keyOf(1))).toBe("1:2");
  });

  test("also deletes a group to which the log switches meanwhile", async () => {
    const { cluster, closing } = await movedAway("raft");
    const { up } = cluster.host(2);
    const before = up.groupsMade;
    await cluster.result(cluster.host(1).up.logOf(1).log.reconfigure("raft"));
    await cluster.until(() => up.groupsMade.some((group) => !before.includes(group)));
    await cluster.run(100);
    closing.release();
    await cluster.untilMoved(1, [1]);
    expect(await cluster.count(2, cluster.keyOf(1))).toBe("1:2");
  });
});

test("a segment that the only replica no longer needs is kept if the shard gets more replicas first", async () => {
  const cluster = await started("multi-paxos");
  await cluster.run(2_000);
  const leader = cluster.hosts.find(({ up }) => up.metadataGroup?.leadership.role === "leader")?.number ?? 0;
  const only = leader === 1 ? 2 : 1;
  const segmentsAt = (number: number) => cluster.host(number).up.logOf(1).log.chain().segments;
  const [first] = segmentsAt(leader);
  const checkpoints = cluster.hosts.map((host) => holdWrites(host, 1));
  await cluster.place(1, [only]);
  await cluster.until(() => segmentsAt(only).length === 2);
  await cluster.run(200);
  // The replica stores its state, and asks the cluster to drop the segment. The new placement overtakes that.
  const drop = cluster.holdFrames({ from: only, log: "metadata", type: "forward" });
  checkpoints[only - 1]?.release();
  await cluster.until(() => drop.messages.length > 0);
  await cluster.place(1, [1, 2, 3], leader);
  drop.release();
  await cluster.run(500);
  expect(segmentsAt(leader)[0]?.parameters).toEqual(first?.parameters);
  for (const held of checkpoints) held.release();
  await cluster.untilMoved(1, [1, 2, 3]);
  await cluster.until(() => cluster.placement(1, 3).phase === "placed" && segmentsAt(leader).length === 1);
  expect(await cluster.count(3, cluster.keyOf(1))).toBe("1:2");
});

test("the only replica moves to a node that still waits for the reply to a forwarded command", async () => {
  const cluster = await started("raft");
  const key = cluster.keyOf(1);
  await cluster.place(1, [1]);
  await cluster.untilMoved(1, [1]);
  expect(await cluster.count(2, key)).toBe("1:2");
  const replies = cluster.holdFrames({ to: 2, type: "shardReply" });
  const [caller, bytes] = [new RecordingCaller(), bytesOf(key)];
  const add = { type: "add", database: 0, bytes, start: 0, end: bytes.length, delta: 1 } as const;
  cluster.host(2).up.shards.handler(1).submit(caller, 1, add);
  await cluster.until(() => replies.messages.length > 0);
  await cluster.place(1, [2]);
  await cluster.untilMoved(1, [2]);
  expect(caller.replies).toHaveLength(1);
  expect(["1:3", "1:!INDOUBT/unknown"]).toContain(caller.replies[0]);
  expect(await cluster.count(2, key)).toBe("1:4");
});
