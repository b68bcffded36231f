/** In a datastore, a shard that has lost all its nodes gets a new one wherever there is memory for it. */
import { SlotSet } from "@quipu/routing";
import { DatastoreCluster } from "@quipu/simulator/testing";
import { assert, expect, test } from "vitest";
import { type TopologyChange, writesOf } from "../src/topology/change.ts";
import { memberOfNode } from "../src/topology/datastore-nodes.ts";
import { publishedOf } from "../src/topology/publishing.ts";
import { withWrites } from "../src/topology/state.ts";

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

/** Puts the small shard on hosts 2 and 3, which have no room for the large one beside it. */
async function crowded(): Promise<{ readonly cluster: DatastoreCluster; readonly small: number }> {
  const cluster = new DatastoreCluster(3, { shards: 3 });
  const [system, small, large] = await filled(cluster);
  cluster.memoryBytes = memoryFor(system + large + small / 2);
  await cluster.startEach(2, 3);
  await cluster.place(1, [2, 3]);
  await cluster.untilMoved(1, [2, 3]);
  return { cluster, small };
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
  const { cluster } = await crowded();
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

test("the planner counts an orphan in full while it loads, and so does not give its room away", async () => {
  const cluster = new DatastoreCluster(2, { shards: 3 });
  const [, , large] = await filled(cluster);
  cluster.wrap = (service) => {
    const get = service.blobs.get.bind(service.blobs);
    service.blobs.get = (name) => (name.startsWith("shard/2/") ? new Promise(() => undefined) : get(name));
    return service;
  };
  await cluster.startEach(2);
  cluster.lose(1);
  await cluster.until(() => cluster.serving(1).join() === "2");
  await cluster.run(2_000);
  expect(cluster.control(2).peers?.planning?.draft()?.shards[2]).toMatchObject({ nodes: [2], bytes: large });
});

test("a new shard keeps its parent's nodes until the split is over, even if an orphan needs the room", async () => {
  const { cluster, small } = await crowded();
  let state = (cluster.host(2).up.topology ?? expect.unreachable()).state;
  const apply = (change: TopologyChange): void => void (state = withWrites(state, writesOf(state, change)));
  const { first } = state.map?.rangesOf(1)[0] ?? expect.unreachable();
  apply({ type: "requestSplit", shard: 1, leaving: SlotSet.of([[first, first + 5]]), isPlanned: true });
  apply({ type: "announceSplit", shard: 1 });
  for (const [shard, memoryBytes] of [
    [3, small],
    [1, 10],
  ] as const) {
    const upload = { shard, node: 2, upload: publishedOf(state, shard).lastUpload + 1 };
    apply({ type: "beginUpload", ...upload });
    apply({ type: "publishCheckpoint", ...upload, position: 1e6, epoch: 2, featureLevel: 2, bytes: 1, memoryBytes });
  }
  apply({ type: "evictNode", member: memberOfNode(state.registry?.nodes[0] ?? expect.unreachable()) });
  expect([2, 3].map((shard) => state.placementOf(shard).nodes)).toEqual([[], [2, 3]]);
});
