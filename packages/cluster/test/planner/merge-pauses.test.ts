/** The planner's pauses between merges of a shard that are always cancelled. */
import { SlotSet, ShardMap } from "@quipu/routing";
import { ManualClock } from "@quipu/shard/testing";
import { expect, test } from "vitest";
import { PlannerDriver } from "../../src/planning/planner-driver.ts";
import type { Topology } from "../../src/topology/topology.ts";

/** Runs the planner for 100 hours. Resolves to the hours of its merges. */
async function plan(nextShard: number): Promise<number[]> {
  const clock = new ManualClock();
  const nodes = [1, 2, 3];
  const map = ShardMap.even(1)
    .announce(0, SlotSet.of([[1, 100]]), true)
    .divide(1)
    .with({ nextShard });
  const placement = { phase: "everywhere", nodes, leaving: [], drained: [] };
  const members = { voters: nodes, outgoing: [], learners: [], learnersNext: [] };
  const node = { labels: {}, isAlive: true, sinceMs: 1e9, isDraining: false, cpuShare: 0, diskRoomBytes: Infinity };
  const shard = { bytes: 0, diskBytes: 0, commandsPerSecond: 0, busiestSlots: [], isBusy: false, serving: nodes };
  const hours: number[] = [];
  const driver = new PlannerDriver({
    // The driver reads only these parts of the topology as long as it moves nothing.
    topology: { map, members, state: {}, replicas: 3, placementOf: () => placement } as unknown as Topology,
    map: () => map,
    isInCharge: () => true,
    observe: () => ({
      service: { commandsPerSecond: 0, laggingNodes: 0 },
      nodes: nodes.map((number) => ({ ...node, node: number, name: `n${number}`, bytesMax: undefined })),
      shards: new Map([0, 1].map((number) => [number, { ...shard, leader: number + 1 }])),
    }),
    split: () => Promise.reject(new Error("no split is expected")),
    merge: () => Promise.resolve(hours.push(clock.monotonicMs() / 3_600_000)),
    clock,
    checkIntervalMs: 3_600_000,
  });
  for (let hour = 0; hour < 100; hour++) {
    clock.advance(3_600_000);
    await clock.settle();
  }
  await driver.close();
  return hours;
}

test("the planner merges however many shards the cluster has made", async () => {
  expect(await plan(1_000_000)).not.toEqual([]);
});

test("the pause after a cancelled merge doubles, up to a day", async () => {
  const hours = await plan(2);
  const pauses = hours.slice(1).map((hour, at) => Math.round(hour - (hours[at] as number)));
  expect(pauses).toEqual([1, 1, 1, 1, 2, 3, 6, 11, 22, 24, 24]);
});
