/**
 * A single server grows into a cluster. Nothing may be lost or counted twice if the power of the first node fails at
 * any moment.
 */
import { TestCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";

const isServing = (cluster: TestCluster, number: number): boolean => cluster.host(number).node?.isServing === true;
const allServe = (cluster: TestCluster): boolean => cluster.hosts.every(({ number }) => isServing(cluster, number));

/** Node 1 was alone and has counted to 3. Now it serves again, and two empty nodes are joining its cluster. */
async function growing(): Promise<TestCluster> {
  const cluster = new TestCluster(3, {}, 1);
  cluster.isAlone = true;
  void cluster.start(1, false, { initialEngine: "local" });
  await cluster.until(() => isServing(cluster, 1));
  for (let value = 1; value <= 3; value++) expect(await cluster.add(1, "stock")).toBe(`1:${value}`);
  cluster.crash(1);
  cluster.isAlone = false;
  void cluster.start(1);
  void cluster.start(2, true);
  void cluster.start(3, true);
  await cluster.until(() => isServing(cluster, 1));
  return cluster;
}

// After about 2 s the others vote; after 3.8 s the log moves to them; after 3.9 s the first of them has copied the
// state.
test.each([1_900, 3_780, 3_830, 3_900])("the power fails %i ms after the other nodes start", async (atMs) => {
  const cluster = await growing();
  let value = 3;
  for (const endMs = cluster.clock.monotonicMs() + atMs; cluster.clock.monotonicMs() < endMs; await cluster.run(20)) {
    value += 1;
    expect(await cluster.add(1, "stock")).toBe(`1:${value}`);
  }
  cluster.crash(1);
  await cluster.run(300);
  void cluster.start(1);
  await cluster.until(() => allServe(cluster));
  for (const { number } of cluster.hosts) expect(await cluster.read(number, "stock")).toBe(`1:${value}`);
  expect(cluster.host(1).up.log.chain().segments.at(-1)?.engine).toBe("raft");
});

test("when all nodes serve, the first disk may be lost and the power of the others may fail", async () => {
  const cluster = await growing();
  await cluster.until(() => allServe(cluster));
  expect(await cluster.add(1, "stock")).toBe("1:4");
  cluster.crash(1);
  cluster.host(1).wipe();
  for (const number of [2, 3]) cluster.crash(number);
  for (const number of [2, 3]) void cluster.start(number, true);
  await cluster.until(() => isServing(cluster, 2) && isServing(cluster, 3));
  expect(await cluster.add(2, "stock")).toBe("1:5");
  void cluster.start(1, true);
  await cluster.until(() => allServe(cluster));
  expect(await cluster.read(1, "stock")).toBe("1:5");
});

test("other nodes join a server that has been running alone, and it serves all the time", async () => {
  const cluster = new TestCluster(3, {}, 1);
  void cluster.start(1, false, { initialEngine: "local" });
  await cluster.until(() => isServing(cluster, 1));
  expect(await cluster.add(1, "stock")).toBe("1:1");
  await cluster.run(20_000);
  void cluster.start(2, true);
  void cluster.start(3, true);
  await cluster.until(() => isServing(cluster, 2) || isServing(cluster, 3));
  // The log was idle, but time has passed.
  expect(Math.abs(cluster.host(1).up.handler.stampNowMs() - cluster.clock.wallMs())).toBeLessThan(100);
  let value = 1;
  while (!allServe(cluster)) {
    value += 1;
    expect(await cluster.add(1, "stock")).toBe(`1:${value}`);
  }
  expect(cluster.host(1).up.log.chain().segments.at(-1)?.engine).toBe("raft");
  // From now on the first node may be behind: it must not answer from its own state.
  cluster.host(1).isCut = true;
  value += 1;
  expect(await cluster.add(2, "stock")).toBe(`1:${value}`);
  const reading = cluster.readInOrder(1, "stock");
  cluster.host(1).isCut = false;
  expect(await reading).toBe(`1:${value}`);
  const [one, ...others] = await cluster.hashes();
  expect(others).toEqual([one, one]);
});

test("with Multi-Paxos, a node that does not vote has all data too, and serves", async () => {
  const cluster = new TestCluster(5, { initialEngine: "multi-paxos" }, 1);
  void cluster.start(1);
  await cluster.until(() => isServing(cluster, 1));
  void cluster.start(2, true);
  await cluster.until(() => isServing(cluster, 2));
  expect(await cluster.add(2, "stock")).toBe("1:1");
  const voters = (): number | undefined => cluster.host(1).up.logGroup?.configuration.voters.length;
  expect(voters()).toBe(1);
  for (const number of [3, 4]) void cluster.start(number, true);
  await cluster.until(() => [3, 4].every((number) => isServing(cluster, number)) && voters() === 3);
  expect(await cluster.add(4, "stock")).toBe("1:2");
  expect(await cluster.read(2, "stock")).toBe("1:2");
  // The learner is not needed, and catches up.
  const { learners } = cluster.host(1).up.logGroup?.configuration ?? { learners: [] };
  const follower = cluster.hosts.find(({ member }) => (learners as readonly number[]).includes(member))?.number ?? 0;
  cluster.crash(follower);
  for (let value = 3; value <= 20; value++) expect(await cluster.add(1, "stock")).toBe(`1:${value}`);
  void cluster.start(follower, true);
  await cluster.until(() => isServing(cluster, follower));
  expect(await cluster.read(follower, "stock")).toBe("1:20");
});
