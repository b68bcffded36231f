/** A leader whose process ends is replaced at once. All times are those of a manual clock. */
import { TestCluster } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";

describe.each(["raft", "multi-paxos"] as const)("%s", (initialEngine) => {
  async function start(nodes: number): Promise<{ cluster: TestCluster; leader: number; others: readonly number[] }> {
    const cluster = new TestCluster(nodes, { initialEngine });
    await cluster.startAll();
    await cluster.run(1_000);
    await cluster.add(1, "a");
    const { leader } = cluster;
    return { cluster, leader, others: cluster.hosts.map(({ number }) => number).filter((number) => number !== leader) };
  }

  async function expectQuickAdd(cluster: TestCluster, node: number | undefined, value: number): Promise<void> {
    const startMs = cluster.clock.monotonicMs();
    expect(await cluster.add(node ?? 0, "a")).toBe(`1:${value}`);
    expect(cluster.clock.monotonicMs() - startMs).toBeLessThanOrEqual(150);
  }

  test.each([
    [3, 0],
    [5, 0],
    [3, 8_000],
  ])("a killed leader of %i nodes, after %i ms without a request", async (nodes, idleMs) => {
    const { cluster, leader, others } = await start(nodes);
    await cluster.run(idleMs);
    cluster.crash(leader);
    cluster.reportDown(leader, others);
    await expectQuickAdd(cluster, others[0], 2);
  });

  test.each([0, 1])("a killed leader whose follower %i lacks the last entry", async (behind) => {
    const { cluster, leader, others } = await start(3);
    cluster.passes = (from, to) => from !== leader || to !== others[behind];
    await cluster.add(leader, "a");
    cluster.crash(leader);
    cluster.reportDown(leader, others);
    await expectQuickAdd(cluster, others[behind], 3);
  });

  test("a leader that stops has a successor before it is gone", async () => {
    const { cluster, leader, others } = await start(3);
    await cluster.stop(leader);
    await expectQuickAdd(cluster, others[0], 2);
  });

  test.each([0, 1])("a leader that stops has a successor although its follower %i is silent", async (silent) => {
    const { cluster, leader, others } = await start(3);
    await cluster.run(100);
    cluster.passes = (from, to) => from !== others[silent] && to !== others[silent];
    await cluster.stop(leader);
    expect(cluster.host(others[1 - silent] ?? 0).up.logGroup?.leadership.role).toBe("leader");
    cluster.passes = () => true;
    await expectQuickAdd(cluster, others[1 - silent], 2);
  });

  test("a false report loses nothing, and with Raft the leader stays", async () => {
    const { cluster, leader, others } = await start(3);
    cluster.reportDown(leader, others.slice(1));
    await cluster.run(500);
    await expectQuickAdd(cluster, others[1], 2);
    expect(cluster.leader).toBe(initialEngine === "raft" ? leader : others[1]);
  });
});
