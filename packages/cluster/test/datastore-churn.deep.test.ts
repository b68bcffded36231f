/** An autoscaler replaces the nodes of a cluster in a datastore 2,000 times. Nothing is lost, and nothing piles up. */
import { nodeNumberMax } from "@quipu/core";
import { DatastoreCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";

const nodes = 2_000;
/** The others get a signal. The successor of a node that is killed lives long enough to evict it, and to compact the state. */
const killedEvery = 50;
const logRecordsMin = 100;

/** Returns the sizes of everything that could grow with each node. */
function sizesOf(cluster: DatastoreCluster, host: number) {
  const { datastore } = cluster;
  const node = cluster.host(host).up;
  const sum = (values: Iterable<{ readonly length: number }>): number =>
    [...values].reduce((bytes, { length }) => bytes + length, 0);
  const entered = cluster.control(host).startMode.datastore ?? expect.unreachable();
  const { registers } = entered.member.datastore.metadata;
  return {
    writers: node.machine.statistics.writers,
    registers: registers.size,
    metadataBytes: sum([...registers.values()].map(({ value }) => value)),
    logs: datastore.logs.size,
    logBytes: datastore.usedBytes,
    blobs: datastore.blobs.size,
    blobBytes: sum(datastore.blobs.values()),
  };
}

test("counts stay exact, node numbers wrap around, and the datastore levels off", async () => {
  const cluster = new DatastoreCluster(2, { settings: { publisher: { logRecordsMin, checkIntervalMs: 20 } } });
  await cluster.startEach(2);
  const numbers = new Set<number>();
  const samples: ReturnType<typeof sizesOf>[] = [];
  for (let count = 1; count <= nodes; count++) {
    const [next, old] = count % 2 === 1 ? [1, 2] : [2, 1];
    const isKilled = count % killedEvery === 0;
    await cluster.startEach(next);
    numbers.add(cluster.nodeOn(next));
    if (!isKilled) await cluster.stop(old);
    cluster.lose(old);
    await cluster.until(() => cluster.registered(next).length === 1);
    expect(await cluster.count(next, "k")).toMatch(new RegExp(`\\b${count}$`));
    if (!isKilled) continue;
    for (let record = 0; record < logRecordsMin; record++) await cluster.count(next, "other");
    await cluster.run(1_000);
    if (count > nodeNumberMax) samples.push(sizesOf(cluster, next));
  }
  cluster.allFine();
  expect(numbers.size).toBe(nodeNumberMax);
  for (const sizes of samples) {
    expect(sizes).toMatchObject({ writers: nodeNumberMax, registers: samples[0]?.registers, logs: 2, blobs: 5 });
    expect(sizes.metadataBytes).toBeLessThan(1_000);
    // The records of all nodes have 4 MB.
    expect(sizes.logBytes).toBeLessThan(300_000);
    // Two checkpoints of the writers have 35 KB. Changes add up to a third before they are compacted.
    expect(sizes.blobBytes).toBeLessThan(55_000);
  }
});
