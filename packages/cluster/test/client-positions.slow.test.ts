/** The positions that a client has seen reveal a rewind, and nothing else looks like one. */
import { ControllerMonitor } from "@quipu/shard";
import { DatastoreCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import { ClientPositions } from "../src/mod.ts";

function positionsOn(cluster: DatastoreCluster, host: number, monitor?: ControllerMonitor, isBlind = false) {
  const { datastore } = cluster.control(host).startMode.datastore?.member ?? expect.fail("the node has not entered");
  return new ClientPositions({ datastore, monitor, node: () => (isBlind ? undefined : cluster.host(host).up) });
}

test("a client that has seen lost records gets the evidence, and the node warns but goes on", async () => {
  const cluster = new DatastoreCluster(2);
  await cluster.startEach(1);
  const snapshot = cluster.datastore.copy();
  for (let count = 0; count < 9; count++) await cluster.count(1, "k");
  const { seen } = positionsOn(cluster, 1);
  cluster.lose(1);
  cluster.datastore = snapshot;
  await cluster.startEach(2);
  const monitor = new ControllerMonitor(cluster.clock, () => undefined);
  const positions = positionsOn(cluster, 2, monitor);
  expect(await cluster.result(positions.check(seen, "the shop"))).toMatch(/^position \d+ of shard 0, but its log ends/);
  expect(await cluster.result(positions.check(new Map([[7, 1]]), "the shop"))).toContain("shard 7");
  await cluster.run(60_000);
  expect(monitor.status).toMatchObject([{ needsAttention: true, lastError: expect.stringContaining("the shop") }]);
  expect(await cluster.count(2, "k")).toBe("1:1");
  cluster.allFine();
});

test("no position that a node has told is evidence at another, during a split and a merge", async () => {
  const cluster = new DatastoreCluster(2, { shards: 2 });
  await cluster.startEach(1, 2);
  const [teller, checker] = [positionsOn(cluster, 1), positionsOn(cluster, 2, undefined, true)];
  const highest = new Map<number, number>();
  const requests = [
    { type: "splitShard", shard: 1, slots: null },
    { type: "mergeShards", shard: 2, into: 1 },
  ] as const;
  for (const request of requests) {
    const answer = cluster.request(1, request);
    for (let step = 0; step < 150; step++) {
      await (step % 10 === 0 ? cluster.count(1, `k${step}`) : cluster.run(step < 100 ? 2 : 50));
      for (const [shard, position] of teller.seen) highest.set(shard, Math.max(position, highest.get(shard) ?? 0));
      expect(await cluster.result(checker.check(highest, "a client"))).toBeUndefined();
    }
    await cluster.result(answer);
  }
  expect([[...highest.keys()], [...teller.seen.keys()]]).toEqual([
    [0, 1, 2],
    [0, 1],
  ]);
});
