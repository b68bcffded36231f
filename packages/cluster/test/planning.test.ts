/** Tests the planner's view of the nodes' reports, and the operators' requests that it refuses. */
import { memberOf } from "@quipu/consensus";
import { describe, expect, test } from "vitest";
import type { AdminContext } from "../src/admin/admin-context.ts";
import { autoscale } from "../src/admin/planning.ts";
import type { NodeReport } from "../src/peers/node-report.ts";
import { type ClusterObservation, ClusterWatch } from "../src/planning/cluster-watch.ts";

const idle = { busyPercent: 50, memoryMebibytes: 100, memoryMebibytesMax: 1_000, led: [], busiest: [], remarks: [] };

function report(node: number, change: Partial<NodeReport>): readonly [string, NodeReport] {
  const known = { member: memberOf(node, 0), ready: true, unserved: [], loads: [], work: idle };
  return [`n${node}`, { ...known, ...change } as unknown as NodeReport];
}

function sightOf(...reports: readonly (readonly [string, NodeReport])[]): ClusterObservation {
  const address = { host: "127.0.0.1", port: 1 };
  const nodeRegistry = [1, 2, 3].map((node) => ({
    name: `n${node}`,
    node,
    address,
    labels: [`zone=z${node}`, "size=2"],
    state: "active" as const,
  }));
  return {
    nodeRegistry,
    reports: new Map(reports),
    draining: [3],
    shards: [0, 1],
    epochOf: () => 1,
    isSwitching: (shard) => shard === 0,
  };
}

describe("what the planner sees", () => {
  const first = report(1, {
    loads: [[1, 600]],
    work: { ...idle, diskRoomMebibytes: 0, led: [[1, 2_048, 3]], busiest: [[1, 77, 40]] },
  });
  const second = report(2, { loads: [[1, 400]], unserved: [1] });

  test("is put together from the reports of all nodes", () => {
    const watch = new ClusterWatch();
    const sight = sightOf(first, second);
    watch.sample(1_000, sight);
    const seen = watch.observe(5_000, sight);
    expect(seen?.nodes.map(({ isAlive, sinceMs, isDraining }) => [isAlive, sinceMs, isDraining])).toEqual([
      [true, 4_000, false],
      [true, 4_000, false],
      [false, 4_000, true],
    ]);
    expect(seen?.nodes[0]).toMatchObject({ labels: { zone: "z1", size: "2" }, cpuShare: 0.5, diskRoomBytes: 0 });
    expect(seen?.shards.get(1)).toEqual({
      bytes: 2 * 1024 ** 2,
      diskBytes: 3_072,
      commandsPerSecond: 1_000,
      leader: 1,
      serving: [1],
      busiestSlots: [{ slot: 77, commandsPerSecond: 400 }],
      isBusy: false,
      isJustSplit: false,
    });
    expect(seen?.shards.get(0)).toMatchObject({ isBusy: true, serving: [1, 2] });
  });

  test("keeps the size of a shard while no leader reports it, so that its nodes do not seem to have room", () => {
    const watch = new ClusterWatch();
    watch.sample(0, sightOf(first, second));
    watch.observe(0, sightOf(first, second));
    for (const nowMs of [1_000, 2_000]) {
      const seen = watch.observe(nowMs, sightOf(report(1, {}), second))?.shards.get(1);
      expect(seen).toMatchObject({ leader: undefined, bytes: 2 * 1024 ** 2, diskBytes: 3_072 });
    }
  });

  test("has the load of each half after a split, and says until when that is uncertain", () => {
    const watch = new ClusterWatch();
    watch.sample(0, { ...sightOf(report(1, { loads: [[0, 8_000]] })), shards: [0] });
    const loads: NodeReport["loads"] = [
      [0, 3_000],
      [1, 5_000],
    ];
    const sight = { ...sightOf(report(1, { loads })), epochOf: (): number => 2 };
    const seenAt = (nowMs: number): unknown => {
      const shards = [...(watch.observe(nowMs, sight)?.shards.values() ?? [])];
      return shards.map(({ commandsPerSecond, isJustSplit }) => [Math.round(commandsPerSecond), isJustSplit]);
    };
    expect(seenAt(500)).toEqual([
      [8_000, true],
      [0, true],
    ]);
    watch.sample(1_000, sight);
    expect(seenAt(1_000)).toEqual([
      [3_000, true],
      [5_000, true],
    ]);
    watch.sample(11_000, sight);
    expect(seenAt(11_000)).toEqual([
      [3_000, false],
      [5_000, false],
    ]);
  });

  test("does not take a new shard for busier than the others while the load rises", () => {
    const watch = new ClusterWatch();
    const sightAt = (perSecond: number) => sightOf(report(1, { loads: [0, 1].map((shard) => [shard, perSecond]) }));
    watch.sample(0, sightAt(1_000));
    const sight = { ...sightAt(9_000), epochOf: (shard: number) => 1 + shard };
    watch.sample(1_000, sight);
    const [old, split] = watch.observe(1_000, sight)?.shards.values() ?? [];
    expect(split?.commandsPerSecond).toBeCloseTo(old?.commandsPerSecond ?? 0);
  });

  test("says since when a node is away, also after a short return", () => {
    const watch = new ClusterWatch();
    const without = sightOf(first);
    watch.sample(0, sightOf(first, second));
    watch.sample(10_000, without);
    watch.sample(20_000, without);
    expect(watch.observe(30_000, without)?.nodes[1]).toMatchObject({ isAlive: false, sinceMs: 20_000 });
    watch.sample(31_000, sightOf(first, second));
    watch.sample(32_000, without);
    expect(watch.observe(33_000, without)?.nodes[1]).toMatchObject({ isAlive: false, sinceMs: 1_000 });
  });

  test("is nothing for a minute while a node starts, and then has that node as if it were down", () => {
    const sight = sightOf(first, report(2, { work: undefined }));
    const watch = new ClusterWatch();
    watch.sample(0, sight);
    expect(watch.observe(59_000, sight)).toBeUndefined();
    expect(watch.observe(60_000, sight)?.nodes[1]).toMatchObject({
      isAlive: false,
      isReachable: true,
      sinceMs: 60_000,
    });
  });

  test("does not wait for a node whose disk hangs at its start", () => {
    const sight = sightOf(first, report(2, { work: undefined, sickness: { part: "disk", text: "hangs" } }));
    const watch = new ClusterWatch();
    watch.sample(0, sight);
    expect(watch.observe(0, sight)?.nodes[1]?.isAlive).toBe(false);
  });
});

test("each report is read once, however many shards there are", () => {
  let reads = 0;
  const [name, told] = report(1, { unserved: [] });
  const counted = new Proxy(told, {
    get: (target, key) => {
      if (key === "unserved") reads += 1;
      return Reflect.get(target, key) as unknown;
    },
  });
  const sight = { ...sightOf([name, counted]), shards: Array.from({ length: 1_000 }, (_, shard) => shard) };
  expect(new ClusterWatch().observe(0, sight)?.shards.get(999)?.serving).toEqual([1]);
  expect(reads).toBe(1);
});

test("limits that the cluster cannot keep are refused", async () => {
  const admin = {
    topology: { replicas: 3 },
    requireInCharge: () => undefined,
  } as unknown as AdminContext;
  const ask = async (min: number, max: number): Promise<unknown> =>
    await autoscale.run({ type: "autoscale", limits: { min, max, scaleDownSeconds: 1 } }, admin);
  await expect(ask(5, 4)).rejects.toThrow("--min 5 is above --max 4");
  await expect(ask(1, 4)).rejects.toThrow("each shard has 3 replicas, so --min must be at least 3");
});
