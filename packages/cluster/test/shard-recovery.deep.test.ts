/**
 * Two nodes are lost at a random moment of a move, split or merge, while clients write. The simulator's checks assume one
 * history for each shard, so this test has its own: no number is given out twice, and all work ends.
 */
import { SeededRandom } from "@quipu/core";
import { effort, testSeed } from "@quipu/processes/testing";
import { submit } from "@quipu/shard";
import type { OperatedCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import type { ClusterRequest } from "../src/admin/execute.ts";
import { ClusterHandler } from "../src/mod.ts";
import { bytesOf } from "./counting.ts";
import { askToRecover, fiveNodes, write } from "./lost-shards.ts";

const works: readonly ClusterRequest[] = [
  { type: "splitShard", shard: 1, slots: null },
  { type: "splitShard", shard: 1, slots: null },
  { type: "mergeShards", shard: 1, into: 2 },
  { type: "mergeShards", shard: 2, into: 1 },
  { type: "moveShard", shard: 1, to: ["n5", "n4", "n2"] },
];

/** Draws invoice numbers and makes transfers through one node, until it is stopped. */
class Clients {
  readonly numbers = new Map<string, number[]>();
  readonly #running: Promise<void>[];
  #isStopped = false;

  constructor(cluster: OperatedCluster, random: SeededRandom, keys: readonly string[]) {
    const { clock } = cluster;
    const { handler } = new ClusterHandler({
      node: cluster.host(1).up,
      clock,
      random,
      protocol: random.chance(1, 2) ? "two" : "three",
    });
    const add = (key: string) => ({ type: "add", database: 0, key: bytesOf(key), delta: 1 }) as const;
    const run = async (key: string): Promise<void> => {
      const numbers: number[] = [];
      this.numbers.set(key, numbers);
      while (!this.#isStopped) {
        const operations = [add(`account ${key}`), add(`account ${random.below(8)}`)];
        const transfer = { type: "transaction", watches: [], conditions: [], atomicity: "all", operations } as const;
        const isTransfer = random.chance(1, 4);
        const answer = await submit(handler, isTransfer ? transfer : add(key)).catch(() => undefined);
        if (answer?.outcome.type === "integer") numbers.push(Number(answer.outcome.value));
        await new Promise<void>((resolve) => clock.setTimer(20 + random.below(200), resolve));
      }
    };
    this.#running = keys.map(run);
  }

  stop(): Promise<unknown> {
    this.#isStopped = true;
    return Promise.all(this.#running);
  }
}

/** Recovers every shard that has no leader. Resolves to false if one has no usable copy. */
async function recoverAll(cluster: OperatedCluster, random: SeededRandom): Promise<boolean> {
  const { topology } = cluster.host(1).up;
  for (const shard of topology?.map?.shards.slice(1) ?? []) {
    const text = (await askToRecover(cluster, shard, true)) ?? "";
    if (text.includes("restore a backup")) return false;
    expect(text).toMatch(/was recovered|needs no recovery|has no shard/);
    if (!random.chance(1, 3)) continue;
    cluster.crash(3);
    await cluster.result(cluster.start(3));
    await cluster.run(2_000);
  }
  return true;
}

test.each(Array.from({ length: effort(20) }, (_, run) => testSeed("shard recovery") + run))("seed %i", async (seed) => {
  const random = new SeededRandom(seed);
  const cluster = await fiveNodes({ shards: 3, initialEngine: random.chance(1, 3) ? "multi-paxos" : "raft" });
  await cluster.place(2, [1, 2, 3]);
  await cluster.untilMoved(2, [1, 2, 3]);
  const keys = [..."abcdef"].map((name, at) => cluster.keyOf(at === 0 ? 2 : 1, `invoice ${name}`));
  const list = { version: 1, rules: [{ database: 0, prefix: bytesOf("invoice"), onlyUp: true }] };
  for (const shard of [0, 1, 2]) await write(cluster, 1, shard, { type: "adoptRules", database: null, list });
  // A server completes the change by itself. Until then, no shard freezes for a merge.
  for (const shard of [0, 1, 2]) await write(cluster, 1, shard, { type: "settleWindows", database: null, version: 1 });
  for (const key of keys) await cluster.count(1, key);
  const clients = new Clients(cluster, random, keys);
  await cluster.run(200);
  void cluster.request(1, works[random.below(works.length)] as ClusterRequest);
  await cluster.run(random.below(1_200));
  const lagging = cluster.holdFrames({ log: [1, 3], to: 3, from: [4, 5] });
  await cluster.run(random.chance(1, 2) ? random.below(300) : 0);
  for (const node of [4, 5]) cluster.crash(node);
  lagging.drop();
  await cluster.run(4_000);

  const isRecovered = await recoverAll(cluster, random);
  // A server's coordinator ends the transactions of its replicas, for which a merge waits. Node 3 has the recovered one.
  const onThree = new ClusterHandler({ node: cluster.host(3).up, clock: cluster.clock, random, protocol: "two" });
  await cluster.result(Promise.all([4, 5].map((node) => cluster.start(node))));
  const counts = new Map([...clients.numbers].map(([key, { length }]) => [key, length]));
  await cluster.until(() => [...clients.numbers].every(([key, { length }]) => length > (counts.get(key) ?? 0) + 1));
  await cluster.result(clients.stop());
  for (const numbers of clients.numbers.values()) expect(numbers).toEqual([...new Set(numbers)].sort((a, b) => a - b));
  const { up } = cluster.host(1);
  await cluster.until(() => up.topology?.map?.merges.length === 0 && up.topology.map.splits.length === 0);
  onThree.close();
  const shards = isRecovered ? (up.topology?.map?.shards.slice(1) ?? []) : [];
  for (const shard of shards) {
    await cluster.place(shard, [1, 4, 5]);
    await cluster.untilMoved(shard, [1, 4, 5]);
  }
  // Only node 1 has a coordinator, which completes the transactions of its own replicas.
  for (const shard of shards) {
    const machines = [1, 4, 5].map((node) => cluster.host(node).up.openShards?.of(shard).machine);
    await cluster.until(() => [...(machines[0]?.transactions ?? [])].length === 0);
    await cluster.until(() => new Set(machines.map((machine) => machine?.stateHash())).size === 1);
  }
});
