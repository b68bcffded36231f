/**
 * Some nodes cannot reach each other, but others reach both: every node must continue to serve as if the network were
 * intact.
 */
import { TestCluster } from "@quipu/simulator/testing";
import { afterEach, expect, test } from "vitest";

/** Time for an election, and for repeating lost messages. */
const serviceMsMax = 2_000;

let clusters: TestCluster[] = [];

afterEach(() => {
  for (const { hosts } of clusters) for (const { fatal } of hosts) expect(fatal).toEqual([]);
  clusters = [];
});

async function clusterOf(
  nodes: number,
  options: ConstructorParameters<typeof TestCluster>[1] = {},
): Promise<TestCluster> {
  const cluster = new TestCluster(nodes, options);
  clusters.push(cluster);
  await cluster.startAll();
  return cluster;
}

/** Adds and reads through a node, within the time limit. */
async function serves(cluster: TestCluster, number: number, key: string, before: number): Promise<void> {
  const startMs = cluster.clock.monotonicMs();
  expect(await cluster.add(number, key)).toContain(String(before + 1));
  expect(await cluster.read(number, key)).toContain(String(before + 1));
  const tookMs = cluster.clock.monotonicMs() - startMs;
  expect(tookMs, `node ${number} took ${tookMs} ms`).toBeLessThan(serviceMsMax);
}

for (const initialEngine of ["raft", "multi-paxos"]) {
  for (const ways of ["both ways", "to the leader", "from the leader"]) {
    test(`${initialEngine}: the link between the leader and another node is cut, ${ways}`, async () => {
      const cluster = await clusterOf(3, { initialEngine });
      let value = 0;
      for (const { number } of cluster.hosts) await serves(cluster, number, "a", value++);
      const { leader } = cluster;
      const other = (leader % 3) + 1;
      cluster.passes = (from, to) => {
        const isTo = from === other && to === leader && ways !== "from the leader";
        const isFrom = from === leader && to === other && ways !== "to the leader";
        return !isTo && !isFrom;
      };
      for (let round = 0; round < 4; round++) {
        for (const number of [other, leader, 6 - other - leader]) await serves(cluster, number, "a", value++);
        await cluster.run(1_000);
      }
      expect(new Set(await cluster.hashes()).size).toBe(1);
    });
  }
}

test("a node that cannot reach the leader at its start becomes ready", async () => {
  const cluster = await clusterOf(3);
  const { leader } = cluster;
  const other = (leader % 3) + 1;
  cluster.crash(other);
  await serves(cluster, leader, "a", 0);
  cluster.passes = (from, to) => from + to !== leader + other;
  void cluster.start(other);
  await cluster.until(() => cluster.host(other).node?.isServing === true, 10_000);
  await serves(cluster, other, "a", 1);
});

test("if four of five nodes reach only the fifth, every node serves, whichever leads", async () => {
  const cluster = await clusterOf(5);
  await serves(cluster, 1, "a", 0);
  const middle = (cluster.leader % 5) + 1;
  cluster.passes = (from, to) => from === middle || to === middle;
  for (const number of [1, 2, 3, 4, 5]) await serves(cluster, number, "a", number);
});
