/** Splits and repairs fit into the memory of full nodes, and a full cluster that gets more nodes takes more keys. */
import { WriteGate } from "@quipu/shard";
import { DatastoreCluster, OperatedCluster, TestCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import { enlargeKeys } from "./large-keys.ts";

const mebibyte = 1024 ** 2;
/** Shard 0 leaves full nodes in some dozen pieces, and each needs a group in the log. */
const settings = { wal: { segmentBytes: 512 * 1024, frameBytesMax: 64 * 1024, groupsMax: 58 } };

test.each([
  ["an own log", 0],
  ["a datastore", 0],
  ["an own log", 1],
  ["a datastore", 1],
])("three full nodes with %s, of which %i dropped out, become six, and take more keys", async (kind, out) => {
  // A node has 1,024 MiB.
  enlargeKeys(4);
  const cluster = kind === "a datastore" ? new DatastoreCluster(6) : new OperatedCluster(6, { shards: 1, settings }, 3);
  let [percentMax, keys] = [0, 0];
  const useOf = (host: number): { readonly memory: number } => {
    const machines =
      cluster
        .host(host)
        .node?.openShards?.all()
        .map(({ machine }) => machine) ?? [];
    const bytes = machines.reduce((sum, each) => sum + each.memoryBytes + each.copyBytes + each.unfreedBytes, 0);
    const memory = (100 * (230 * mebibyte + bytes)) / 2 ** 30;
    percentMax = Math.max(percentMax, memory);
    // With so little memory left, a node does not return.
    return { memory: out === 1 && host === 3 && keys > 20 ? 99 : memory };
  };
  Object.assign(cluster, { hasGates: true, plans: true, useOf });
  if (cluster instanceof DatastoreCluster) await cluster.startEach(1, 2, 3);
  else await cluster.startAll();
  /** Creates keys until one has been refused for `patienceMs`, or until there are `enough`. */
  const fill = async (patienceMs: number, enough: number): Promise<void> => {
    for (let refusedMs = 0; refusedMs < patienceMs && keys < enough;) {
      const isTaken = /^1:\d+$/.test(await cluster.count(1 + ((refusedMs / 1_000) % (3 - out)), `key ${keys}`));
      [keys, refusedMs] = isTaken ? [keys + 1, 0] : [keys, refusedMs + 1_000];
      await cluster.run(isTaken ? 150 : 1_000);
    }
  };
  await fill(6_000, 1_000);
  const ofThree = keys;
  expect(ofThree).toBeGreaterThan(150);
  for (const host of [4, 5, 6]) void cluster.start(host);
  const enough = (1.7 - 0.3 * out) * ofThree;
  await fill(60_000, enough);
  expect(keys).toBeGreaterThanOrEqual(enough);
  expect(cluster.host(3).up.isFull).toBe(out === 1);
  expect(percentMax).toBeLessThan(95);
  cluster.allFine();
});

test.each([
  [0, 0],
  [mebibyte, 1],
])(
  "with %i bytes of room, a replica that installs a snapshot has %i old keys beside it",
  async (copyBytesMax, kept) => {
    const gate = new WriteGate();
    gate.resources.report({ memory: { shardBytesMax: mebibyte, copyBytesMax, unfreedBytes: 0 } });
    const cluster = new TestCluster(3, {
      gate,
      settings: { raft: { followerPinBytesMax: 0 }, checkpoints: { intervalMs: 500 } },
    });
    await cluster.startAll();
    await cluster.add(3, "a");
    await cluster.run(2_000);
    const { machine } = cluster.host(3).up;
    cluster.host(3).isCut = true;
    await cluster.run(5_000);
    await cluster.add(1, "b");
    await cluster.run(5_000);
    cluster.host(3).isCut = false;
    await cluster.until(() => cluster.host(3).up.machine !== machine && cluster.host(3).up.isServing);
    expect(machine.databases[0]?.keys ?? 0).toBe(kept);
    expect(new Set(await cluster.hashes()).size).toBe(1);
  },
);
