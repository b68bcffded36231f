/** Traffic does not wake the control plane (docs/design/ordinary-load.md#rest). All times are those of a manual clock. */
import { changeRules, Controller, submit } from "@quipu/shard";
import { text } from "@quipu/shard/testing";
import { DatastoreCluster, OperatedCluster } from "@quipu/simulator/testing";
import { afterEach, describe, expect, test, vi } from "vitest";
import { ClusterPlanning } from "../src/planning/cluster-planning.ts";

const nodes = [1, 2, 3];
/** Those of a server. */
const settings = { checkpoints: { intervalMs: 5_000 } };

afterEach(() => void vi.restoreAllMocks());

function areResting(cluster: OperatedCluster): readonly (boolean | undefined)[] {
  return nodes.map((node) => cluster.host(node).up.monitor?.activity.isResting);
}

async function resting(kind: "own log" | "datastore"): Promise<OperatedCluster> {
  const options = { shards: 1, settings };
  const cluster = kind === "datastore" ? new DatastoreCluster(3, options) : new OperatedCluster(3, options);
  await (cluster instanceof DatastoreCluster ? cluster.startEach(...nodes) : cluster.startAll());
  await cluster.count(1, "visits");
  await cluster.until(() => areResting(cluster).every(Boolean), 60_000);
  await cluster.run(1_000);
  return cluster;
}

/** Sends an addition through each node in turn, or `atOnce` of them. */
async function add(cluster: OperatedCluster, perSecond: number, seconds: number, atOnce = 1): Promise<void> {
  const replies: Promise<unknown>[] = [];
  for (let sent = 0; sent < perSecond * seconds; sent += atOnce) {
    const { handler } = cluster.host(1 + (sent % nodes.length)).up;
    for (let at = 0; at < atOnce; at++)
      replies.push(submit(handler, { type: "add", database: 0, key: text(`counter ${sent}`), delta: 1 }));
    await cluster.run((1_000 * atOnce) / perSecond);
  }
  await cluster.result(Promise.all(replies));
}

describe.each([
  { kind: "own log", passesMax: 5, periodicMax: 55 },
  { kind: "datastore", passesMax: 9, periodicMax: 34 },
] as const)("$kind", ({ kind, passesMax, periodicMax }) => {
  test.each([5, 200])("at %i additions a second, the nodes rest, and make few passes", async (perSecond) => {
    const cluster = await resting(kind);
    const seconds = 10;
    const passes = vi.spyOn(Controller.prototype, "attempt");
    const timers = vi.spyOn(cluster.clock, "setTimer");
    await add(cluster, perSecond, seconds);
    const perNodeAndSecond = (count: number): number => count / nodes.length / seconds;
    // Shorter timers deliver frames, or belong to a record.
    const periodic = timers.mock.calls.filter(([delayMs]) => delayMs >= 50);
    expect(areResting(cluster)).toEqual([true, true, true]);
    expect(perNodeAndSecond(passes.mock.calls.length)).toBeLessThanOrEqual(passesMax);
    expect(perNodeAndSecond(periodic.length)).toBeLessThanOrEqual(periodicMax);
  });
});

test("heavy load on one node makes all nodes measure at the usual pace, and wakes nothing else", async () => {
  const cluster = await resting("own log");
  const samples = vi.spyOn(ClusterPlanning.prototype, "measure");
  await add(cluster, 600, 1, 30);
  samples.mockClear();
  await add(cluster, 600, 2, 30);
  expect(samples.mock.calls.length).toBeGreaterThanOrEqual(4 * nodes.length);
  expect(areResting(cluster)).toEqual([true, true, true]);
  await cluster.run(2_500);
  samples.mockClear();
  await cluster.run(5_000);
  expect(samples.mock.calls.length).toBeLessThanOrEqual(nodes.length);
});

test("a resting node keeps the interval of its checkpoints, for which repairs wait", async () => {
  const cluster = await resting("own log");
  const checkpoints = (): number => cluster.host(1).up.shard.parts.checkpointer?.statistics.checkpoints ?? 0;
  const first = checkpoints();
  await add(cluster, 5, 20);
  expect(checkpoints() - first).toBe(4);
});

test("a change of the rules wakes every node", async () => {
  const cluster = await resting("own log");
  const port = { replica: cluster.host(1).up.handler, clock: cluster.clock };
  const change = () => [{ database: 0, prefix: text("stock"), minimum: 0 }];
  await cluster.result(changeRules(port, { database: 0, change, force: false }));
  await cluster.run(70);
  expect(areResting(cluster)).toEqual([false, false, false]);
});

test("a slow sync wakes the nodes for seconds, not for half a minute", async () => {
  const cluster = await resting("own log");
  const host = cluster.host(3);
  const { complete } = host;
  host.complete = (action) => void cluster.clock.setTimer(300, action);
  await add(cluster, 5, 1);
  host.complete = complete;
  expect(areResting(cluster)).toEqual([false, false, false]);
  await add(cluster, 5, 10);
  expect(areResting(cluster)).toEqual([true, true, true]);
});

test("resting nodes in a datastore evict a dead one as soon as its time to refute is over", async () => {
  const cluster = (await resting("datastore")) as DatastoreCluster;
  cluster.crash(3);
  await cluster.until(() => cluster.registered(1).length === 2, 4_400);
});
