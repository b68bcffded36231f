/** A nearly full datastore keeps its logs for an archiver that is slow, but not for one that gets nowhere. */
import { QuipuError, sleep } from "@quipu/core";
import { DatastoreCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import { MemoryLocation, sourceOf } from "./memory-backup.ts";

test.each([
  { name: "a round that stores a piece every 25 s leaves no gap", isFailing: false },
  { name: "pieces of rounds that fail don't keep the log", isFailing: true },
])("$name", async ({ isFailing }) => {
  const cluster = new DatastoreCluster(1, { shards: 4, isArchived: () => true });
  cluster.wrap = (service) => Object.defineProperty(service, "room", { value: { usedBytes: 90, bytesMax: 100 } });
  await cluster.startEach(1);
  const location = new MemoryLocation();
  const { sink, ...callbacks } = location.of(1);
  let isSlow = true;
  const write = async (...piece) => {
    if (isSlow && !isFailing) await sleep(cluster.clock, 25_000);
    await sink.write(...piece);
  };
  const reaches = (all) =>
    isSlow && isFailing ? Promise.reject(new QuipuError("CONNECTION_LOST", "no report is stored")) : sink.reaches(all);
  const count = async () => {
    for (const shard of [0, 1, 2, 3]) await cluster.count(1, cluster.keyOf(shard));
  };
  await count();
  sourceOf(cluster, 1).archive({ ...callbacks, sink: { ...sink, write, reaches } });
  for (let seconds = 0; seconds < 80; seconds += 2) {
    await count();
    await cluster.run(2_000);
  }
  const first = await cluster.result(
    new Promise((resolve) =>
      cluster
        .host(1)
        .up.logOf(0)
        .log.read(1, ({ type }) => resolve(type)),
    ),
  );
  expect(first).toBe(isFailing ? "gap" : "records");
  if (isFailing) return;
  isSlow = false;
  await cluster.run(32_000);
  for (const shard of [0, 1, 2, 3]) expect(location.rangesOf(shard)).toMatchObject([{ after: 0 }]);
  expect(location.gaps).toBe(0);
});
