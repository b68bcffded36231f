/**
 * The model of docs/design/scale.md: each part of a write is counted where it happens, and the cluster keeps the rules of a
 * real one.
 */
import { describe, expect, test } from "vitest";
import type { ScaleCosts } from "../scale/costs.ts";
import { evenOutAfterLoss } from "../scale/evening-out.ts";
import { runModelCluster } from "../scale/model-cluster.ts";
import { placeEvenly } from "../scale/placement.ts";

/** Powers of two: the bits of each sum say which parts are in it. */
const costs: ScaleCosts = {
  commandUs: 1,
  copyUs: 0,
  recordUs: 2,
  aloneUs: 1024,
  replicaUs: 4,
  followerUs: 8,
  forwardingServiceUs: 16,
  packetUs: 64,
  turnUs: 32,
  syncUs: 128,
  diskUs: 256,
  networkUs: 4096,
  clientUs: 512,
};

describe("one caller waits for each part of the way once", () => {
  const one = { callers: 1, shards: 1, costs, asksLeader: true };

  test("alone: until the record is on disk", () => {
    expect(runModelCluster({ ...one, nodes: 1 }).p50Ms * 1000).toBe(2 * 4096 + 1 + 2 + 1024 + 128 + 256);
  });

  test("of three nodes: until the first of two followers has it on disk", () => {
    // The leader sends before it syncs: it pays for two followers and half a packet for each.
    const leaderUs = 1 + 2 + 4 + 2 * 8 + 2 * 32;
    // The packet of its last answer is paid for with the next one.
    const followerUs = 32 + 32 + 4 + 128 + 256;
    const answerUs = 32;
    expect(runModelCluster({ ...one, nodes: 3 }).p50Ms * 1000).toBe(4 * 4096 + leaderUs + followerUs + answerUs);
  });

  test("and until that follower has copied its command", () => {
    const msOf = (copyUs: number): number => runModelCluster({ ...one, nodes: 3, costs: { ...costs, copyUs } }).p50Ms;
    expect(msOf(1_000) - msOf(0)).toBeCloseTo(1);
  });
});

test("commands that come while a record is in progress share the next one", () => {
  const few = runModelCluster({ nodes: 3, shards: 1, costs, callers: 3 });
  const many = runModelCluster({ nodes: 3, shards: 1, costs, callers: 300 });
  expect(many.perSecond).toBeGreaterThan(50 * few.perSecond);
  expect(many.nodeUs).toBeLessThan(few.nodeUs / 20);
});

test("a busy node waits for the group commit, and one with few records in progress does not", () => {
  const cpuOf = (callers: number, turnUs: number): number =>
    runModelCluster({ nodes: 3, shards: 12, costs: { ...costs, turnUs }, callers }).nodeUs;
  expect(cpuOf(9, 500)).toBe(cpuOf(9, 0));
  expect(cpuOf(90, 500)).toBeGreaterThan(cpuOf(90, 0));
});

test("processes get no more time than their machine has, and use it when there is work", () => {
  for (const sharedCores of [1, 2]) {
    const { perSecond, nodeUs } = runModelCluster({ nodes: 3, shards: 12, costs, callers: 600, sharedCores });
    const usedCores = (perSecond * (nodeUs + costs.clientUs)) / 1e6;
    expect(usedCores).toBeGreaterThan(0.9 * sharedCores);
    expect(usedCores).toBeLessThan(1.02 * sharedCores);
  }
});

test("the same seed gives the same result", () => {
  const options = { nodes: 5, shards: 20, costs, callers: 100 };
  expect(runModelCluster(options)).toEqual(runModelCluster(options));
  expect(runModelCluster({ ...options, seed: 2 })).not.toEqual(runModelCluster(options));
});

test("replicas and leaders are spread evenly, and every node has the first shard", () => {
  for (const [nodes, shards] of [
    [3, 10],
    [5, 12],
    [30, 300],
    [100, 1000],
  ] as const) {
    const placement = placeEvenly(nodes, shards, 3);
    expect(placement[0]).toHaveLength(nodes);
    const replicas = Array.from({ length: nodes }, () => 0);
    for (const each of placement.slice(1)) {
      expect(new Set(each).size).toBe(3);
      for (const node of each) replicas[node] = (replicas[node] ?? 0) + 1;
    }
    expect(Math.max(...replicas) - Math.min(...replicas)).toBeLessThanOrEqual(3);
  }
});

test("the planner makes each replica of a lost node anew, once, on nodes that copy two at a time", () => {
  const second = { bytesPerShard: 1_000, copyBytesPerSecond: 1_000 };
  const { copies, waitedSeconds, repairedSeconds, evenSeconds } = evenOutAfterLoss({
    nodes: 10,
    shards: 100,
    ...second,
  });
  const lost = placeEvenly(10, 100, 3).filter((nodes, shard) => shard !== 0 && nodes.includes(0)).length;
  expect(copies).toBe(lost);
  expect(waitedSeconds).toBe(600);
  // Nine nodes share the copies, and the planner runs every second.
  expect(repairedSeconds).toBeGreaterThanOrEqual(lost / 9);
  expect(repairedSeconds).toBeLessThan(20);
  expect(evenSeconds).toBeGreaterThanOrEqual(repairedSeconds);
});
