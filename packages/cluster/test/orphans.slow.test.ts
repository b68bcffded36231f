/** In a datastore, a shard that has lost all its nodes gets a new one wherever there is memory for it. */
import { DatastoreCluster } from "@quipu/simulator/testing";
import { assert, expect, test } from "vitest";
import { publishedOf } from "../src/topology/publishing.ts";

/** The shards of a small node may take three eighths of its memory. The process needs the rest. */
const memoryFor = (bytes: number): number => Math.ceil(bytes / (3 / 8));

/** Starts host 1 with a small shard 1 and a large shard 2. Resolves to the sizes of the shards. */
async function filled(cluster: DatastoreCluster): Promise<readonly [number, number, number]> {
  await cluster.startEach(1);
  for (const shard of [1, 2]) {
    await cluster.place(shard, [1]);
    const long = `{${cluster.keyOf(shard)}}${"x".repeat(60_000)}`;
    for (let index = 0; index < 12 * shard; index++) await cluster.count(1, long + index);
    for (let time = 0; time < 12; time++) await cluster.count(1, cluster.keyOf(shard));
  }
  await cluster.run(1_000);
  const { topology } = cluster.host(1).up;
  assert(topology !== undefined);
  const bytesOf = (shard: number): number => publishedOf(topology.state, shard).checkpoints.at(-1)?.memoryBytes ?? 0;
  return [bytesOf(0), bytesOf(1), bytesOf(2)];
}

test("a large orphan is placed before a small one takes its room", async () => {
  const cluster = new DatastoreCluster(3, { shards: 3 });
  const [system, small, large] = await filled(cluster);
  cluster.memoryBytesByHost.set(2, memoryFor(system + large + small / 2)).set(3, memoryFor(system + small + 100));
  await cluster.startEach(2, 3);
  cluster.lose(1);
  await cluster.until(() => cluster.serving(1).join() === "3" && cluster.serving(2).join() === "2");
  expect(await cluster.count(2, cluster.keyOf(2))).toMatch(/\b13$/);
});

test("an orphan takes the room of a second replica", async () => {
  const cluster = new DatastoreCluster(3, { shards: 3 });
  const [system, small, large] = await filled(cluster);
  cluster.memoryBytes = memoryFor(system + large + small / 2);
  await cluster.startEach(2, 3);
  await cluster.place(1, [2, 3]);
  await cluster.untilMoved(1, [2, 3]);
  cluster.lose(1);
  await cluster.until(() => cluster.serving(1).length === 1 && cluster.serving(2).length === 1);
  expect(cluster.serving(1)).not.toEqual(cluster.serving(2));
  for (const shard of [1, 2]) expect(await cluster.count(2, cluster.keyOf(shard))).toMatch(/\b13$/);
});

test("an orphan that waits for memory is placed when a node's limit is raised", async () => {
  const cluster = new DatastoreCluster(2, { shards: 3 });
  const [system, small] = await filled(cluster);
  cluster.memoryBytes = memoryFor(system + small + 100);
  cluster.lose(1);
  await cluster.startEach(2);
  expect(cluster.placement(2, 2).nodes).toEqual([]);
  cluster.memoryBytesByHost.set(2, 2 ** 30);
  await cluster.until(() => cluster.serving(2).join() === "2");
  expect(await cluster.count(2, cluster.keyOf(2))).toMatch(/\b13$/);
});
