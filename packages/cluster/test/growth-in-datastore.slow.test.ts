/** What new nodes load when a cluster in a datastore grows (docs/design/sharding.md#growth). */
import { SeededRandom } from "@quipu/core";
import { RecordingCaller, text } from "@quipu/shard/testing";
import { DatastoreCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import { ClusterHandler, defaultPlannerSettings } from "../src/mod.ts";

const keys = Array.from({ length: 50 }, (_, number) => text(`counter ${number}`));

/** Starts two nodes, and returns a function that adds to each key twice a second through the first. */
async function twoNodes(shards: number, splitCommandsMin: number, mergeCalmMs = defaultPlannerSettings.mergeCalmMs) {
  const cluster = new DatastoreCluster(6, { shards });
  cluster.plans = true;
  cluster.plannerSettings = { ...defaultPlannerSettings, splitCommandsMin, mergeCalmMs };
  await cluster.startEach(1, 2);
  let { handler } = new ClusterHandler({
    node: cluster.host(1).up,
    clock: cluster.clock,
    random: new SeededRandom(1),
    protocol: "two",
    onHandler: (next) => void (handler = next),
  });
  const caller = new RecordingCaller();
  let sent = 0;
  const load = async (ms: number, afterStep = () => {}) => {
    for (let passedMs = 0; passedMs < ms; passedMs += 50) {
      for (const bytes of passedMs % 500 === 0 ? keys : [])
        handler.submit(caller, sent++, { type: "add", database: 0, bytes, start: 0, end: bytes.length, delta: 1 });
      await cluster.run(50);
      afterStep();
    }
    await cluster.until(() => caller.replies.length === sent);
    cluster.allFine();
  };
  const shardsWithKeys = () => {
    const { map } = cluster.host(1).up.shards;
    return map.shards.filter((shard) => map.rangesOf(shard).length > 0);
  };
  await load(20_000);
  return { cluster, load, shardsWithKeys };
}

test.each([1, 6])("when two busy nodes with %i shards become six, no key is on more than three", async (shards) => {
  const { cluster, load, shardsWithKeys } = await twoNodes(shards, 5);
  for (const number of [3, 4, 5, 6]) void cluster.start(number);
  let replicasMax = 0;
  await load(30_000, () => {
    replicasMax = Math.max(replicasMax, ...shardsWithKeys().map((shard) => cluster.serving(shard).length));
  });
  expect(replicasMax).toBe(3);
  expect(new Set(shardsWithKeys().flatMap((shard) => cluster.serving(shard))).size).toBe(6);
});

test("two busy nodes can become one, and a new second node gets every shard", async () => {
  const { cluster, load, shardsWithKeys } = await twoNodes(1, 5);
  cluster.lose(2);
  await load(10_000);
  expect(cluster.registered(1)).toHaveLength(1);
  await cluster.startEach(3);
  await load(5_000);
  expect(shardsWithKeys().map((shard) => [shard, cluster.serving(shard)])).toEqual([[1, [1, 3]]]);
});

test("two nodes under a light load keep their one shard", async () => {
  const { shardsWithKeys } = await twoNodes(1, 2_000);
  expect(shardsWithKeys()).toEqual([0]);
});

test("two nodes that have prepared for more do not merge and split by turns, whether busy or idle", async () => {
  const { cluster, load, shardsWithKeys } = await twoNodes(1, 5, 5_000);
  await load(20_000);
  expect(shardsWithKeys()).toEqual([1]);
  await cluster.run(30_000);
  expect(shardsWithKeys()).toEqual([1]);
});
