/** A node that loads slowly stays in its cluster. One that has died while loading does not. */
import { DatastoreCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";

/** Returns a cluster whose second node has entered, and does not finish loading. */
async function withLoadingNode() {
  const cluster = new DatastoreCluster(2);
  await cluster.startEach(1);
  cluster.wrap = (service) => {
    const open = service.openLog.bind(service);
    service.openLog = (log) => (log.startsWith("metadata") ? open(log) : new Promise(() => undefined));
    return service;
  };
  void cluster.start(2);
  await cluster.until(() => cluster.registered(1).length === 2);
  await cluster.run(1_000);
  const { topology } = cluster.host(1).up;
  expect(topology?.registry?.nodes[1]?.state).toBe("joining");
  return cluster;
}

test("a loading node that has refuted a suspicion outlasts a long pause", async () => {
  const cluster = await withLoadingNode();
  cluster.host(2).isCut = true;
  await cluster.until(() => cluster.host(1).up.topology?.registry?.nodes[1]?.process?.suspicions === 1);
  await cluster.run(2_000);
  cluster.host(2).isCut = false;
  await cluster.run(3_000);
  cluster.crash(2);
  await cluster.run(15_000);
  expect(cluster.registered(1)).toHaveLength(2);
  await cluster.until(() => cluster.registered(1).length === 1, 10_000);
});

test("a node that dies while it loads is evicted as soon as any other", async () => {
  const cluster = await withLoadingNode();
  cluster.crash(2);
  await cluster.until(() => cluster.registered(1).length === 1, 7_000);
  expect(cluster.registered(1)).toEqual(["n1"]);
});
