/** An idle cluster does almost nothing, and reacts as fast as a busy one. All times are those of a manual clock. */
import { OperatedCluster } from "@quipu/simulator/testing";
import { expect, test, vi } from "vitest";

const nodes = [1, 2, 3];

async function resting(hosts = 3): Promise<OperatedCluster> {
  const cluster = new OperatedCluster(hosts);
  await cluster.startAll();
  await cluster.count(1, cluster.keyOf(1));
  await cluster.run(30_000);
  expect(areResting(cluster)).toEqual([true, true, true]);
  return cluster;
}

function areResting(cluster: OperatedCluster): readonly (boolean | undefined)[] {
  return nodes.map((node) => cluster.host(node).up.monitor?.activity.isResting);
}

async function timeOf(cluster: OperatedCluster, work: Promise<unknown>): Promise<number> {
  const startMs = cluster.clock.monotonicMs();
  await work;
  return cluster.clock.monotonicMs() - startMs;
}

test("an idle node sets few timers, and sends few frames", async () => {
  const cluster = await resting();
  const timers = vi.spyOn(cluster.clock, "setTimer");
  let frames = 0;
  cluster.passes = () => ++frames > 0;
  await cluster.run(20_000);
  const perNodeAndSecond = (count: number): number => count / nodes.length / 20;
  // The delivery of a message takes a timer here too.
  expect(perNodeAndSecond(timers.mock.calls.length)).toBeLessThanOrEqual(36);
  expect(perNodeAndSecond(frames)).toBeLessThanOrEqual(12);
  expect(areResting(cluster)).toEqual([true, true, true]);
});

test("a write wakes every node, and they rest again", async () => {
  const cluster = await resting();
  await cluster.count(2, cluster.keyOf(1));
  await cluster.run(50);
  expect(areResting(cluster)).toEqual([false, false, false]);
  await cluster.until(() => areResting(cluster).every(Boolean), 10_000);
});

test("a move does not wait for resting controllers", async () => {
  const cluster = await resting(4);
  const move = cluster.place(1, [2, 3, 4]).then(() => cluster.untilMoved(1, [2, 3, 4]));
  expect(await timeOf(cluster, move)).toBeLessThanOrEqual(8_000);
});

test("a leader that falls silent is replaced without a request, and the others stay awake", async () => {
  const cluster = await resting();
  const leader = nodes.find((node) => cluster.leads(1, node)) ?? 0;
  cluster.host(leader).isCut = true;
  await cluster.until(() => nodes.some((node) => node !== leader && cluster.leads(1, node)), 1_300);
  await cluster.run(10_000);
  expect(areResting(cluster)).toEqual([false, false, false]);
});
