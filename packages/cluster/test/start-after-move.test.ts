/** A node starts although one of its replicas has moved to other nodes while it was down. */
import { PlacedCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";

test("the start does not wait for a replica that waits for the archiver, which comes after the start", async () => {
  const cluster = new PlacedCluster(4);
  await cluster.startAll();
  const key = cluster.keyOf(1);
  await cluster.count(4, key);
  cluster.crash(4);
  await cluster.run(3_000);
  await cluster.place(1, [1, 2, 3]);
  await cluster.run(15_000);
  expect(cluster.host(1).up.topology?.placementOf(1)).toMatchObject({ phase: "placed", leaving: [], drained: [] });
  let isStarted = false;
  void cluster.start(4, false, { isArchived: () => true }).then(() => (isStarted = true));
  await cluster.until(() => isStarted);
  expect(await cluster.count(4, key)).toBe("1:2");
});
