/**
 * A joining node waits for the data of every shard. A shard that is placed elsewhere meanwhile must not block it
 * forever.
 */
import { TestCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";

test.each([
  ["the new places have the data already", [1, 2]],
  ["a new place has to copy the data, and cannot yet", [1, 5]],
])("it serves: %s", async (_, nodes) => {
  const settings = { raft: { followerPinBytesMax: 0 }, checkpoints: { intervalMs: 500 } };
  const cluster = new TestCluster(5, { shards: 2, settings }, 3);
  for (const number of [1, 2, 3]) void cluster.start(number);
  await cluster.until(() => [1, 2, 3].every((number) => cluster.host(number).node?.isServing === true));
  const held = [cluster.holdFrames({ from: 4, log: 1 }), cluster.holdFrames({ to: 4, log: 1 })];
  void cluster.start(4, true);
  await cluster.until(() => cluster.host(4).node?.openShards !== undefined);
  void cluster.host(1).up.topology?.change({ type: "moveShard", shard: 1, nodes, reason: "a test", nowMs: 1 });
  await cluster.run(3_000);
  expect(held.flatMap(({ messages }) => messages)).not.toEqual([]);
  for (const frames of held) frames.drop();
  await cluster.until(() => cluster.host(4).node?.isServing === true);
  for (const { fatal } of cluster.hosts) expect(fatal).toEqual([]);
});
