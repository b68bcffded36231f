/** The archive has every record, even if a shard moves to a node that starts from a snapshot. */
import { QuipuError } from "@quipu/core";
import { PlacedCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import { MemoryLocation, sourceOf } from "./memory-backup.ts";

async function archivedCluster(initialEngine: string): Promise<[PlacedCluster, MemoryLocation]> {
  const cluster = new PlacedCluster(3, { shards: 2, initialEngine, isArchived: () => true });
  await cluster.startAll();
  const location = new MemoryLocation();
  for (const { number, up } of cluster.hosts)
    sourceOf(cluster, number, (shard) => up.leads(shard)).archive(location.of(number));
  await cluster.place(1, [1]);
  await cluster.untilMoved(1, [1]);
  return [cluster, location];
}

function expectWhole(cluster: PlacedCluster, location: MemoryLocation, node: number): void {
  const end = cluster.host(node).up.openShards?.of(1).machine.appliedLsn;
  expect(location.rangesOf(1)).toEqual([{ after: 0, end }]);
  expect(location.gaps).toBe(0);
  expect(location.failures.filter((error) => !(error instanceof QuipuError))).toEqual([]);
}

test.each(["raft", "multi-paxos"])("a shard on %s moves to a node that had no replica, twice", async (engine) => {
  const [cluster, location] = await archivedCluster(engine);
  for (const node of [2, 3]) {
    await cluster.count(1, cluster.keyOf(1));
    await cluster.place(1, [node]);
    await cluster.untilMoved(1, [node]);
    await cluster.count(1, cluster.keyOf(1));
  }
  await cluster.run(11_000);
  expectWhole(cluster, location, 3);
});

test("the old replica stays while the location is away", async () => {
  const [cluster, location] = await archivedCluster("raft");
  location.isAway = true;
  await cluster.count(1, cluster.keyOf(1));
  await cluster.place(1, [2]);
  await cluster.run(10_000);
  expect(cluster.remains(1)).toEqual([1, 2]);
  location.isAway = false;
  await cluster.untilMoved(1, [2]);
  await cluster.run(6_000);
  expectWhole(cluster, location, 2);
});

test("a move ends in spite of a location that stays away, and the gap is reported when it is back", async () => {
  const cluster = new PlacedCluster(2, { shards: 2, isArchived: () => true });
  await cluster.startAll();
  const location = new MemoryLocation();
  const times = { intervalMs: 500, gapMs: 2_000, handOverMs: 2_000 };
  for (const { number, up } of cluster.hosts) {
    sourceOf(cluster, number, (shard) => up.leads(shard)).archive({ ...location.of(number), times });
  }
  await cluster.place(1, [1]);
  await cluster.untilMoved(1, [1]);
  location.isAway = true;
  await cluster.count(1, cluster.keyOf(1));
  await cluster.place(1, [2]);
  await cluster.untilMoved(1, [2]);
  location.isAway = false;
  await cluster.until(() => location.gaps === 1);
  await cluster.run(5_000);
  expect(location.gaps).toBe(1);
});
