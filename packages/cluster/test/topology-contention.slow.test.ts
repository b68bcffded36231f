/** A drain or a removal reads the placements of all shards in one transaction, also while other nodes change them. */
import { emptyConfiguration } from "@quipu/consensus";
import { sleep } from "@quipu/core";
import { ShardMap, shardsMax } from "@quipu/routing";
import { TestCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import { encodeCommand, type MetadataWrites } from "../src/metadata/registers.ts";
import type { TransactionalStore } from "../src/metadata/transaction.ts";
import { Topology } from "../src/topology/topology.ts";
import { registryOf } from "./leader-admin.ts";

/** A sixteenth of what a record may have by default. */
const recordBytesMax = 256 * 1024;
const settings = {
  wal: { segmentBytes: 16 * recordBytesMax, frameBytesMax: 4 * recordBytesMax, groupsMax: 8 },
  raft: { appendBytesMax: recordBytesMax, persistBytesMax: recordBytesMax, core: { messageBytesMax: recordBytesMax } },
};

/** Returns a topology in other registers of the node's metadata, so that the node does not open its shards. */
function topologyOn(cluster: TestCluster, node: number, largeRecords: number[] = []): Topology {
  const metadata = cluster.host(node).up.metadata as TransactionalStore;
  const renamed = <Value>(map: ReadonlyMap<string, Value>) => new Map([...map].map(([key, of]) => [`~${key}`, of]));
  const store = {
    get registers() {
      const { registers } = metadata;
      return { get: (key: string) => registers.get(`~${key}`) };
    },
    get: (key: string) => metadata.get(key),
    commit(writes: MetadataWrites) {
      if (writes.versions.size > shardsMax) largeRecords.push(encodeCommand({ id: 0, ...writes }).length);
      return metadata.commit({ versions: renamed(writes.versions), values: renamed(writes.values) });
    },
  };
  return new Topology(store as unknown as TransactionalStore, () => emptyConfiguration);
}

test.each([
  [90, 200],
  [30, 0],
])("a node is drained and removed from 1,024 shards while %i others move every %i ms", async (count, pauseMs) => {
  const cluster = new TestCluster(3, { settings });
  await cluster.startAll();
  const leader = cluster.hosts.find(({ up }) => up.metadataGroup?.leadership.role === "leader") ?? expect.fail();
  const attempts: number[] = [];
  const topology = topologyOn(cluster, leader.number, attempts);
  await cluster.result(topology.change({ type: "createRegistry", registry: registryOf([1, 2, 3, 4]) }));
  await cluster.result(topology.change({ type: "createMap", map: ShardMap.even(shardsMax) }));
  let isOver = false;
  const moveAgainAndAgain = async (shard: number): Promise<void> => {
    const own = topologyOn(cluster, 1 + (shard % 3));
    await sleep(cluster.clock, Math.floor((shard * pauseMs) / count) + shard);
    for (let turn = 0; !isOver; turn++) {
      await own.change({ type: "moveShard", shard, nodes: [1 + (turn % 3)], reason: "", nowMs: 0 });
      await sleep(cluster.clock, pauseMs);
    }
  };
  const moves = Promise.all(Array.from({ length: count }, (_, at) => moveAgainAndAgain(at + 1)));
  await cluster.run(400);
  for (const type of ["drainNode", "decommissionNode", "cancelDrain"] as const) {
    await cluster.result(topology.change({ type, node: 4 }));
    expect(attempts.splice(0).length, type).toBeLessThanOrEqual(3);
  }
  isOver = true;
  await cluster.result(moves);
});

test("a barrier whose owner has died holds up no change", async () => {
  const cluster = new TestCluster(3);
  await cluster.startAll();
  const { metadata, topology } = cluster.host(1).up;
  await cluster.result(metadata?.compareAndSet("barrier", 0, Uint8Array.of(1)));
  await cluster.result(topology?.change({ type: "createRegistry", registry: registryOf([1, 2, 3]) }));
  expect([topology?.registry?.nodes.length, metadata?.known?.("barrier")?.value[0]]).toEqual([3, 0]);
});
