/** The archive has every record, even if a shard moves to a node that starts from a snapshot. */
import { QuipuError } from "@quipu/core";
import { PlacedCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import { MemoryPlace, sourceOf } from "./memory-backup.ts";

async function archivedCluster(initialEngine: string): Promise<[PlacedCluster, MemoryPlace]> {
  const cluster = new PlacedCluster(3, { shards: 2, initialEngine, isArchived: () => true });
  await cluster.startAll();
  const place = new MemoryPlace();
  for (const { number, up } of cluster.hosts)
    sourceOf(cluster, number, (shard) => up.leads(shard)).archive(place.of(number));
  await cluster.place(1, [1]);
  await cluster.untilMoved(1, [1]);
  return [cluster, place];
}

function expectWhole(cluster: PlacedCluster, place: MemoryPlace, node: number): void {
  const end = cluster.host(node).up.openShards?.of(1).machine.appliedLsn;
  expect(place.rangesOf(1)).toEqual([{ after: 0, end }]);
  expect(place.gaps).toBe(0);
  expect(place.failures.filter((error) => !(error instanceof QuipuError))).toEqual([]);
}

test.each(["raft", "multi-paxos"])("a shard on %s moves to a node that had no replica, twice", async (engine) => {
  const [cluster, place] = await archivedCluster(engine);
  for (const node of [2, 3]) {
    await cluster.count(1, cluster.keyOf(1));
    await cluster.place(1, [node]);
    await cluster.untilMoved(1, [node]);
    await cluster.count(1, cluster.keyOf(1));
  }
  await cluster.run(11_000);
  expectWhole(cluster, place, 3);
});

test("the old replica stays while the place is away", async () => {
  const [cluster, place] = await archivedCluster("raft");
  place.isAway = true;
  await cluster.count(1, cluster.keyOf(1));
  await cluster.place(1, [2]);
  await cluster.run(10_000);
  expect(cluster.remains(1)).toEqual([1, 2]);
  place.isAway = false;
  await cluster.untilMoved(1, [2]);
  await cluster.run(6_000);
  expectWhole(cluster, place, 2);
});

test("a move ends in spite of a place that stays away, and the gap is reported when it is back", async () => {
  const cluster = new PlacedCluster(2, { shards: 2, isArchived: () => true });
  await cluster.startAll();
  const place = new MemoryPlace();
  const times = { intervalMs: 500, gapMs: 2_000, handOverMs: 2_000 };
  for (const { number, up } of cluster.hosts) {
    sourceOf(cluster, number, (shard) => up.leads(shard)).archive({ ...place.of(number), times });
  }
  await cluster.place(1, [1]);
  await cluster.untilMoved(1, [1]);
  place.isAway = true;
  await cluster.count(1, cluster.keyOf(1));
  await cluster.place(1, [2]);
  await cluster.untilMoved(1, [2]);
  place.isAway = false;
  await cluster.until(() => place.gaps === 1);
  await cluster.run(5_000);
  expect(place.gaps).toBe(1);
});
