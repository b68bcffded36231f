/** All nodes are down for less than a minute, and some shards were idle for a while before. */
import { PlacedCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";

test("an idle shard does not take the time at which a busy one stopped for the present", async () => {
  const cluster = new PlacedCluster(3, { shards: 2 });
  await cluster.startAll();
  await cluster.count(1, cluster.keyOf(0));
  await cluster.run(30_000);
  await cluster.count(1, cluster.keyOf(1));
  for (const { number } of cluster.hosts) cluster.crash(number);
  cluster.clock.advance(40_000);
  // No majority confirms the clocks, as when they differ by a few seconds after a boot.
  cluster.holdFrames({ type: "wallTime" });
  await cluster.startAll();
  const behindMs = cluster.hosts.map(
    ({ up }) => cluster.clock.wallMs() - (up.openShards?.find(0)?.machine.presentMs ?? 0),
  );
  expect(Math.max(...behindMs)).toBeLessThan(1_000);
});
