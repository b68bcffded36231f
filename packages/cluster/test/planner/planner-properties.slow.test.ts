/** Properties of the planner on any cluster: it terminates, balances the load, and needs few moves. */
import { SeededRandom } from "@quipu/core";
import { effort } from "@quipu/processes/testing";
import { slotCount } from "@quipu/routing";
import { describe, expect, test } from "vitest";
import { replicaWork } from "../../src/planner/draft.ts";
import { fillAtRandom, ToyCluster } from "./toy-cluster.ts";

/** Returns the load of each eligible node, relative to its size, as a share of the average. */
function burdens(cluster: ToyCluster): readonly number[] {
  const work = cluster.nodes.map(({ node }) =>
    cluster.picture.shards.reduce((sum, shard) => {
      return sum + (shard.replicas.some((replica) => replica.node === node) ? replicaWork(shard) : 0);
    }, 0),
  );
  const average = work.reduce((sum, each) => sum + each, 0) / work.length;
  return work.map((each) => each / average);
}

function randomCluster(seed: number): ToyCluster {
  const random = new SeededRandom(seed);
  const cluster = new ToyCluster(1 + random.below(12), 1 + random.below(24));
  cluster.replicas = [1, 3, 3, 3, 5, 7][random.below(6)] as number;
  fillAtRandom(cluster, random);
  const zones = random.below(5);
  for (const node of cluster.nodes) {
    if (zones > 0) node.labels["zone"] = `z${random.below(zones)}`;
    if (random.chance(1, 20)) delete node.labels["zone"];
    if (random.chance(1, 8)) node.labels["size"] = String(1 + random.below(4));
  }
  for (let joining = random.below(4); joining > 0; joining--) cluster.join({ zone: "z0" });
  return cluster;
}

describe("any cluster", () => {
  test("settles in a bounded number of steps, and is then left as it is", () => {
    for (let seed = 0; seed < effort(60); seed++) {
      const cluster = randomCluster(seed);
      const replicas = cluster.nodes.length * 24;
      cluster.settle(400);
      expect(cluster.stepsTaken, `seed ${seed}`).toBeLessThan(10 * cluster.shards.length + replicas);
    }
  });

  test("settles again after nodes were lost, emptied, or joined, and has its replicas where they are to be", () => {
    for (let seed = 0; seed < effort(60); seed++) {
      const cluster = randomCluster(seed);
      const random = new SeededRandom(seed + 1_000_000);
      cluster.settle(400);
      for (let changes = 1 + random.below(4); changes > 0; changes--) {
        const { node } = cluster.nodes[random.below(cluster.nodes.length)] as { readonly node: number };
        if (random.chance(1, 3)) cluster.join({ zone: `z${random.below(4)}` });
        else if (random.chance(1, 2)) cluster.node(node).isDraining = true;
        else if (cluster.replicas > 1 && cluster.nodes.length > 4 && cluster.nodes.every(({ isAlive }) => isAlive))
          cluster.lose(node, 1e9);
        cluster.settle(400);
      }
      const staying = cluster.nodes.filter(({ isAlive, isDraining }) => isAlive && !isDraining).map(({ node }) => node);
      if (staying.length < cluster.replicas || cluster.nodes.length <= cluster.replicas) continue;
      for (const { shard, replicas } of cluster.shards.slice(1)) {
        const where = [...replicas.keys()];
        expect(where.every((node) => staying.includes(node)) && where.length, `seed ${seed}, shard ${shard}`).toBe(
          cluster.replicas,
        );
      }
    }
  });
});

test("nodes are even within 20 % after growth, whatever the load and size, if no single slot is too much", () => {
  for (let seed = 0; seed < effort(25); seed++) {
    const random = new SeededRandom(seed);
    const cluster = new ToyCluster(1 + random.below(3), 1 + random.below(3));
    cluster.fill(random.below(8_000) * 1024 ** 2, 10_000 + random.below(400_000));
    for (let slot = 0; slot < slotCount; slot += 64) cluster.commands[slot] = random.below(200);
    for (let joining = 2 + random.below(8); joining > 0; joining--) {
      cluster.join();
      cluster.settle(400);
      const all = burdens(cluster);
      expect(Math.max(...all), `seed ${seed}, ${cluster.nodes.length} nodes`).toBeLessThan(1.2);
      expect(Math.min(...all), `seed ${seed}, ${cluster.nodes.length} nodes`).toBeGreaterThan(0.8);
    }
  }
});

test.each([3, 4, 7])("a node that joins %i others has its part within a minute", (nodes) => {
  const cluster = new ToyCluster(nodes, 4 * nodes);
  cluster.fill(2_000 * 1024 ** 2, 100_000);
  cluster.settle(400);
  cluster.join();
  // Copying a shard takes two seconds.
  for (let seconds = 0; seconds < 60; seconds += 2) cluster.advance(2_000);
  const all = burdens(cluster);
  expect(Math.min(...all)).toBeGreaterThan(0.8);
  expect(Math.max(...all)).toBeLessThan(1.2);
});

describe("little is moved", () => {
  const settled = (nodes: number, shards: number): ToyCluster => {
    const cluster = new ToyCluster(nodes, shards);
    cluster.fill(2_000 * 1024 ** 2, 100_000);
    cluster.settle(400);
    cluster.copied = 0;
    return cluster;
  };

  test.each([4, 6, 9, 20])("when a node joins %i others: no more than its own part", (nodes) => {
    const cluster = settled(nodes, 6 * nodes);
    const replicas = 3 * (cluster.shards.length - 1);
    cluster.join();
    cluster.settle(400);
    expect(cluster.copied).toBeGreaterThan(0);
    expect(cluster.copied).toBeLessThanOrEqual(Math.ceil(replicas / (nodes + 1)));
  });

  test.each([5, 8, 20])("when one of %i nodes is lost: what it had, and hardly more", (nodes) => {
    const cluster = settled(nodes, 6 * nodes);
    const had = cluster.shards.slice(1).filter(({ replicas }) => replicas.has(2)).length;
    cluster.lose(2, 1e9);
    cluster.settle(400);
    expect(cluster.copied).toBeGreaterThanOrEqual(had);
    expect(cluster.copied).toBeLessThanOrEqual(had + 2);
  });
});

test("over a day, with loads that rise, fall and are never the same, a settled cluster hardly moves", () => {
  const random = new SeededRandom(7);
  const cluster = new ToyCluster(6, 24);
  cluster.fill(2_000 * 1024 ** 2, 50_000);
  cluster.settle(400);
  cluster.copied = 0;
  cluster.stepsTaken = 0;
  const popularity = cluster.shards.map(() => 0.5 + random.below(1000) / 1000);
  const minutes = 24 * 60;
  for (let minute = 0; minute < minutes; minute++) {
    const daytime = 1.1 - Math.cos((2 * Math.PI * minute) / minutes);
    for (const [index, { slots }] of cluster.shards.entries()) {
      const noise = 0.85 + random.below(300) / 1000;
      const perSlot = (3 * daytime * noise * (popularity[index] as number)) as number;
      for (const { first, last } of slots) cluster.commands.fill(perSlot, first, last + 1);
    }
    cluster.advance(60_000);
  }
  expect(cluster.copied).toBeLessThan(12);
  expect(cluster.stepsTaken).toBeLessThan(60);
});

describe("few shards", () => {
  /** Returns the largest share of all commands that one node leads, where 1 is the average. */
  const mostLed = ({ nodes, picture: { shards } }: ToyCluster): number => {
    const ledBy = (node?: number): number =>
      shards.reduce((sum, each) => sum + (each.leader === (node ?? each.leader) ? each.commandsPerSecond : 0), 0);
    return (nodes.length * Math.max(...nodes.map(({ node }) => ledBy(node)))) / ledBy();
  };

  test.each([4, 6, 9, 20])(
    "%i nodes under an even load lead one shard each, and nothing is copied for that",
    (nodes) => {
      const cluster = new ToyCluster(nodes, 1);
      cluster.fill(10 * 1024 ** 2, 200_000);
      cluster.settle(400);
      expect(cluster.shards).toHaveLength(1 + nodes);
      expect(mostLed(cluster)).toBeLessThan(1.05);
      expect(cluster.copied).toBe(0);
    },
  );

  test("a cluster that grows and shrinks node by node never has many more shards than nodes, and ends with one", () => {
    const cluster = new ToyCluster(3, 1);
    cluster.fill(500 * 1024 ** 2, 200_000);
    for (let step = 0; step < 18; step++) {
      if (step < 9) cluster.join();
      else cluster.shrink();
      cluster.settle(400);
      const { length } = cluster.nodes;
      expect(cluster.shards.length).toBeLessThanOrEqual(length === 3 ? 1 : 2 + 1.5 * length);
      if (length > 3) expect(mostLed(cluster), `${length} nodes`).toBeLessThanOrEqual(1.5);
    }
  });

  test("days and nights, with noise, neither split nor merge the planner's shards", () => {
    const random = new SeededRandom(3);
    const cluster = new ToyCluster(9, 1);
    cluster.fill(10 * 1024 ** 2, 200_000);
    cluster.settle(400);
    while (cluster.nodes.length > 5) cluster.shrink();
    cluster.settle(400);
    for (let hour = 0; hour < 72; hour++) {
      for (const { slots } of cluster.shards) {
        const perSlot = hour % 24 < 8 ? random.below(3) / 1000 : 12 * (0.9 + random.below(200) / 1000);
        for (const { first, last } of slots) cluster.commands.fill(perSlot, first, last + 1);
      }
      expect(cluster.advance(3_600_000).steps.filter(({ type }) => type === "split" || type === "merge")).toEqual([]);
    }
  });

  test("the shards with which an operator has begun stay", () => {
    const cluster = new ToyCluster(3, 8);
    cluster.settle(400);
    expect(cluster.shards).toHaveLength(8);
  });
});
