/** A graceful stop ends within seconds, whatever the other nodes do, also if no node answers. */
import { RecordingCaller } from "@quipu/shard/testing";
import { TestCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";

/** Requests in progress have 5 s; the rest is for this node's own disk. */
const stopMsMax = 7_000;

const settings = {
  wal: { segmentBytes: 512 * 1024, frameBytesMax: 64 * 1024, groupsMax: 24 },
  checkpoints: { intervalMs: 300 },
  raft: { followerPinBytesMax: 0 },
};

async function stopMs(cluster: TestCluster, number: number): Promise<number> {
  const startMs = cluster.clock.monotonicMs();
  await cluster.stop(number);
  return cluster.clock.monotonicMs() - startMs;
}

function write(cluster: TestCluster, number: number, shard: number): void {
  const bytes = new TextEncoder().encode("a");
  cluster
    .host(number)
    .up.shards.handler(shard)
    .submit(new RecordingCaller(), 1, { type: "add", database: 0, bytes, start: 0, end: bytes.length, delta: 1 });
}

for (const initialEngine of ["raft", "multi-paxos"]) {
  for (const aloneMs of [0, 300, 2_000, 12_000]) {
    test(`${initialEngine}: alone for ${aloneMs} ms, with changes in progress`, async () => {
      const cluster = new TestCluster(3, { shards: 2, settings, initialEngine });
      await cluster.startAll();
      for (const shard of [0, 1]) write(cluster, 1, shard);
      await cluster.run(500);
      cluster.passes = (from, to) => from !== 1 && to !== 1;
      for (const shard of [0, 1]) write(cluster, 1, shard);
      await cluster.run(aloneMs);
      for (const shard of [0, 1]) write(cluster, 1, shard);
      expect(await stopMs(cluster, 1)).toBeLessThan(stopMsMax);
    });
  }
}

test("alone during an engine switch", async () => {
  const cluster = new TestCluster(3, { settings });
  await cluster.startAll();
  for (const afterMs of [0, 2, 5, 10, 20, 40]) {
    const { log } = cluster.host(1).up;
    cluster.passes = () => true;
    await cluster.run(1_000);
    log.reconfigure("multi-paxos").catch(() => undefined);
    await cluster.run(afterMs);
    cluster.passes = (from, to) => from !== 1 && to !== 1;
    await cluster.run(1_000);
    expect(await stopMs(cluster, 1), `cut off after ${afterMs} ms`).toBeLessThan(stopMsMax);
    cluster.passes = () => true;
    void cluster.start(1);
    await cluster.until(() => cluster.host(1).node?.isServing === true);
  }
});

test("during its start, before it has reached another node; and while the node from which it fetches its state stops answering", async () => {
  const cluster = new TestCluster(3, { shards: 2, settings });
  await cluster.startAll();
  cluster.crash(1);
  cluster.passes = (from, to) => from !== 1 && to !== 1;
  for (let i = 0; i < 30; i++) {
    write(cluster, 2, i % 2);
    await cluster.run(100);
  }
  void cluster.start(1);
  await cluster.run(3_000);
  expect(cluster.host(1).up.isServing).toBe(false);
  expect(await stopMs(cluster, 1)).toBeLessThan(stopMsMax);
  let chunks = 0;
  cluster.passes = (from, to, frame) => {
    if (from !== 1 && to !== 1) return true;
    if (frame[26] === 39) chunks++;
    return chunks === 0;
  };
  void cluster.start(1);
  await cluster.until(() => chunks > 0);
  await cluster.run(2_000);
  expect(await stopMs(cluster, 1)).toBeLessThan(stopMsMax);
});
