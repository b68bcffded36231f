/** Traffic on a shard that has been moved does not write to the metadata, which would wake every node. */
import { PlacedCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";

test.each(["raft", "multi-paxos"])("a trim of a log on %s leaves its placement as it is", async (initialEngine) => {
  const cluster = new PlacedCluster(4, { shards: 2, initialEngine });
  await cluster.startAll();
  await cluster.place(1, [1, 2, 3]);
  await cluster.untilMoved(1, [1, 2, 3]);
  const { settled } = cluster.placement(1);
  const key = cluster.keyOf(1);

  for (let additions = 0; additions < 3; additions++) await cluster.count(1, key);
  await cluster.result(Promise.all([1, 2, 3].map((number) => cluster.host(number).up.checkpoint())));
  await cluster.run(2_000);

  for (const number of [1, 2, 3])
    expect(cluster.host(number).up.logOf(1).group?.inspect().start.index).toBeGreaterThan(settled.index);
  expect(cluster.placement(1).settled).toEqual(settled);
});
