/** The planner's steps and reasons for given clusters. */
import { describe, expect, test } from "vitest";
import { planAdmission } from "../../src/planner/admission.ts";
import { Draft, type DraftShard } from "../../src/planner/draft.ts";
import { lackOfRoomToMerge } from "../../src/planner/merges.ts";
import { planCluster } from "../../src/planner/planner.ts";
import { defaultPlannerSettings } from "../../src/planner/planner-settings.ts";
import { upperPart } from "../../src/planner/splits.ts";
import { slotsOf, ToyCluster } from "./toy-cluster.ts";

const minuteMs = 60_000;
const mebibyte = 1024 ** 2;

/** Places every shard but the first on these nodes. */
function pin(cluster: ToyCluster, ...nodes: readonly number[]): void {
  for (const shard of cluster.shards.slice(1)) {
    shard.placement = nodes;
    shard.replicas.clear();
    for (const node of nodes) shard.replicas.set(node, true);
    if (!nodes.includes(shard.leader ?? 0)) shard.leader = nodes[0];
  }
}

const placementOf = (cluster: ToyCluster, shard: number): readonly number[] | undefined =>
  cluster.shards[shard]?.placement;
const reasons = (cluster: ToyCluster): readonly string[] =>
  planCluster(cluster.picture).steps.map(({ reason }) => reason);

describe("a cluster that nobody grows", () => {
  test.each([1, 2, 3])("of %i nodes and one shard is left as it is, however large and busy", (nodes) => {
    const cluster = new ToyCluster(nodes, 1);
    cluster.fill(20_000 * mebibyte, 500_000);
    expect(planCluster(cluster.picture).steps).toEqual([]);
    if (nodes < 3) return;
    cluster.lose(2, 100 * minuteMs);
    expect(planCluster(cluster.picture)).toEqual({ steps: [], remarks: [], balanceSteps: 0 });
  });

  test("of five idle nodes and one shard is left as it is, too", () => {
    expect(planCluster(new ToyCluster(5, 1).picture).steps).toEqual([]);
  });
});

test("a hand-over counts before it is reported, so that no second leader follows it to the same node", () => {
  const cluster = new ToyCluster(3, 3);
  pin(cluster, 1, 2, 3);
  for (const shard of cluster.shards) shard.leader = shard.shard === 0 ? 3 : 1;
  expect(reasons(cluster)).toEqual([expect.stringContaining("n2 becomes its leader")]);
  Object.assign(cluster.shards[1] ?? {}, { placement: [2, 1, 3], ledAtMs: cluster.nowMs });
  expect(reasons(cluster)).toEqual([]);
});

test("hand-overs that never happen, as to the ends of a bad link, are not asked for again and again", () => {
  const cluster = new ToyCluster(3, 5);
  pin(cluster, 2, 1, 3);
  const stepsByMinute = Array.from({ length: 20 }, () => {
    for (const shard of cluster.shards) shard.leader = 2;
    return cluster.advance(minuteMs).steps.length;
  });
  expect(stepsByMinute.at(0)).toBe(1);
  expect(Math.max(...stepsByMinute.slice(5))).toBe(0);
});

test("a recent hand-over does not make up for a missing majority", () => {
  const cluster = new ToyCluster(5, 2);
  pin(cluster, 1, 2, 3);
  cluster.lose(2, 0);
  cluster.lose(3, 100 * minuteMs);
  Object.assign(cluster.shards[1] ?? {}, { leader: undefined, ledAtMs: cluster.nowMs });
  expect(planCluster(cluster.picture)).toEqual({
    steps: [],
    balanceSteps: 0,
    remarks: [expect.stringContaining("nothing can be moved")],
  });
});

describe("growth", () => {
  test("a fourth node: the shards stay on three without copying anything, and then the new one gets its part", () => {
    const cluster = new ToyCluster(3, 12);
    cluster.fill(100 * mebibyte, 10_000);
    cluster.join();
    const first = planCluster(cluster.picture);
    expect(first.steps).toHaveLength(11);
    for (const step of first.steps) expect(step).toMatchObject({ type: "place", expectedNodes: undefined });
    expect(first.steps[0]?.reason).toBe("3 replicas are enough, and the cluster has 4 nodes");
    cluster.settle(60);
    const counts = cluster.nodes.map(
      ({ node }) => cluster.shards.slice(1).filter(({ replicas }) => replicas.has(node)).length,
    );
    expect(Math.max(...counts) - Math.min(...counts)).toBe(1);
    expect(cluster.copied).toBe(counts[3]);
  });

  test("a fifth node soon after the fourth gets its part at once, also of shards that have just moved", () => {
    const cluster = new ToyCluster(3, 9);
    for (let joins = 0; joins < 2; joins++) {
      const joined = cluster.join();
      for (joined.sinceMs = 0; joined.sinceMs < 30_000; joined.sinceMs += 1_000) cluster.advance(1_000);
    }
    const counts = cluster.nodes.map(
      ({ node }) => cluster.shards.slice(1).filter(({ replicas }) => replicas.has(node)).length,
    );
    expect(Math.max(...counts) - Math.min(...counts)).toBe(1);
  });

  test("one busy shard on five nodes is split until the nodes can be even", () => {
    const cluster = new ToyCluster(5, 1);
    cluster.fill(100 * mebibyte, 50_000);
    expect(cluster.advance(1_000).steps).toMatchObject([
      { type: "split", shard: 0, slots: [{ first: 0, last: 16_383 }] },
    ]);
    expect(reasons(cluster)).toEqual([
      "it has 50000 commands/s and 100 MiB of keys, enough for 5.0 nodes to lead; 40% of it moves to the new shard",
    ]);
    cluster.settle(100);
    expect(cluster.shards).toHaveLength(6);
  });

  test("a shard is not split again while its figures may be from before its last split", () => {
    const cluster = new ToyCluster(5, 1);
    cluster.fill(600 * mebibyte, 50_000);
    const shards = cluster.picture.shards.map((shard) => ({ ...shard, isJustSplit: true }));
    expect(planCluster({ ...cluster.picture, shards }).steps.filter(({ type }) => type === "split")).toEqual([]);
  });

  test("a counter that gets most commands gets a shard of its own", () => {
    const cluster = new ToyCluster(5, 1);
    cluster.fill(100 * mebibyte, 10_000);
    cluster.commands[4711] = 30_000;
    cluster.advance(1_000);
    expect(planCluster(cluster.picture).steps[0]).toMatchObject({
      type: "split",
      slots: [{ first: 4711, last: 4711 }],
    });
    cluster.settle(100);
    const own = cluster.shards.find(({ slots }) => slots[0]?.first === 4711 && slots[0].last === 4711);
    const led = cluster.shards
      .filter(({ leader }) => leader === own?.leader)
      .map(({ shard }) => cluster.picture.shards[shard]);
    expect(led.filter((shard) => shard !== undefined && shard.commandsPerSecond > 2_000)).toHaveLength(1);
  });

  test("in a large cluster, the shard that every node has keeps no slot", () => {
    const slotsOfFirst = (nodes: number, commandsPerSecond: number): unknown => {
      const cluster = new ToyCluster(nodes, 64);
      cluster.fill(0, commandsPerSecond);
      cluster.commands[0] = commandsPerSecond / 50;
      cluster.settle(200);
      return cluster.shards[0]?.slots;
    };
    expect(slotsOfFirst(10, 100_000)).toEqual([]);
    expect(slotsOfFirst(10, 10_000)).toEqual([{ first: 0, last: 255 }]);
    expect(slotsOfFirst(6, 50_000)).toEqual([{ first: 0, last: 255 }]);
  });

  test("on three machines with four nodes each, no machine has a key twice: idle, busy, and after merges", () => {
    const cluster = new ToyCluster(12, 1);
    for (const each of cluster.nodes) each.labels = { zone: `${each.node % 3}` };
    const settle = (): number => {
      cluster.settle(400);
      const [first, ...others] = cluster.picture.shards;
      expect(first?.slots).toEqual([]);
      for (const { replicas } of others)
        expect(replicas.map(({ node }) => `${node % 3}`).sort()).toEqual(["0", "1", "2"]);
      return others.length;
    };
    expect(settle()).toBe(1);
    cluster.fill(100 * mebibyte, 200_000);
    const busy = settle();
    cluster.fill(0, 0);
    while (cluster.nodes.length > 6) cluster.shrink();
    expect(settle()).toBeLessThan(busy);
  });

  test("a shard that takes too long to copy is split, also if nothing uses it", () => {
    const cluster = new ToyCluster(4, 4);
    cluster.fill(20_000 * mebibyte, 0);
    cluster.advance(1_000);
    expect(reasons(cluster)[0]).toBe(
      "it has 0 commands/s and 5000 MiB of keys, too much to copy quickly; 50% of it moves to the new shard",
    );
  });
});

describe("a node that is away", () => {
  const clusterOfFive = (): ToyCluster => {
    const cluster = new ToyCluster(5, 2);
    pin(cluster, 1, 2, 3);
    return cluster;
  };

  test("keeps its replicas for a while, and nothing is moved for balance meanwhile", () => {
    const cluster = clusterOfFive();
    cluster.lose(3, defaultPlannerSettings.lostMs - 1);
    const plan = planCluster(cluster.picture);
    expect(plan.steps).toEqual([]);
    expect(plan.remarks).toEqual(["rebalancing is paused while n3 is unavailable"]);
  });

  test("is replaced also if it was to get the second replica of a shard, and never got it", () => {
    const cluster = clusterOfFive();
    pin(cluster, 1, 3);
    cluster.shards[1]?.replicas.set(3, false);
    cluster.lose(3, defaultPlannerSettings.lostMs);
    expect(planCluster(cluster.picture).steps).toMatchObject([
      { type: "place", shard: 1, nodes: [1, 2], expectedNodes: [1, 3] },
    ]);
  });

  test("is replaced after that, at once", () => {
    const cluster = clusterOfFive();
    cluster.lose(3, defaultPlannerSettings.lostMs);
    expect(planCluster(cluster.picture).steps).toEqual([
      {
        type: "place",
        shard: 1,
        nodes: [1, 2, 4],
        expectedNodes: [1, 2, 3],
        isForBalance: false,
        reason: "n3 is lost; n4 gets a replica",
      },
    ]);
    cluster.settle(10);
    expect(placementOf(cluster, 1)).toEqual([2, 1, 4]);
  });

  test("cannot be replaced where every other node has a replica: the plan says so, and leaves its place to it", () => {
    const cluster = new ToyCluster(4, 2);
    cluster.replicas = 4;
    pin(cluster, 1, 2, 3, 4);
    cluster.lose(4, 20 * minuteMs);
    const { steps, remarks } = planCluster(cluster.picture);
    expect(steps).toEqual([]);
    expect(remarks).toEqual([
      "shard 1: n4 is lost, but no node can take another replica: all running nodes already have one; add a node",
    ]);
    cluster.join();
    cluster.settle(10);
    expect(placementOf(cluster, 1)?.toSorted((left, right) => left - right)).toEqual([1, 2, 3, 5]);
  });

  test("is not chosen for a shard that every node had, though it said a moment ago that it serves", () => {
    const cluster = new ToyCluster(5, 2);
    cluster.node(3).isAlive = false;
    expect(planCluster(cluster.picture).steps).toMatchObject([
      { type: "place", shard: 1, nodes: expect.not.arrayContaining([3]) },
    ]);
    // Nor if too few other nodes can keep the shard.
    for (const node of [4, 5]) cluster.node(node).isDraining = true;
    expect(planCluster(cluster.picture).steps.filter(({ type }) => type === "place")).toEqual([]);
  });

  test("and has left the cluster is not waited for, also where no other one can replace it", () => {
    const cluster = new ToyCluster(3, 2);
    pin(cluster, 1, 2, 3);
    cluster.lose(3, 0);
    cluster.nodes.pop();
    expect(planCluster(cluster.picture).steps).toMatchObject([
      { type: "place", shard: 1, nodes: [1, 2], expectedNodes: [1, 2, 3] },
    ]);
  });

  test("and has left the cluster is not waited for while the only node that could replace it is away", () => {
    const cluster = new ToyCluster(4, 2);
    pin(cluster, 1, 2, 4);
    cluster.lose(3, 0);
    cluster.lose(4, 0);
    cluster.nodes.pop();
    expect(planCluster(cluster.picture).steps).toMatchObject([{ type: "place", shard: 1, nodes: [1, 2] }]);
  });

  test("with most others: nothing is done, neither in the cluster nor in a shard without a majority", () => {
    const cluster = clusterOfFive();
    cluster.lose(1, 20 * minuteMs);
    cluster.lose(2, 20 * minuteMs);
    expect(planCluster(cluster.picture).steps).toEqual([]);
    expect(planCluster(cluster.picture).remarks[0]).toMatch(/^shard 1: nothing can be moved because at least half/);
    cluster.lose(4, 20 * minuteMs);
    expect(planCluster(cluster.picture).remarks[0]).toMatch(
      /^moves are paused because only 2 of 5 nodes can be reached/,
    );
  });
});

describe("a node that is drained", () => {
  test("gives its replicas to others first, and its leaders at once", () => {
    const cluster = new ToyCluster(4, 3);
    pin(cluster, 1, 2, 3);
    cluster.node(1).isDraining = true;
    for (const shard of cluster.shards) shard.leader = 1;
    const { steps } = planCluster(cluster.picture);
    expect(steps[0]).toMatchObject({ type: "place", nodes: [2, 3, 4], reason: "n1 is draining; n4 gets a replica" });
    cluster.settle(20);
    for (const { replicas } of cluster.shards.slice(1)) expect([...replicas.keys()].join()).toBe("2,3,4");
    expect(cluster.shards.slice(1).filter(({ leader }) => leader === 1)).toEqual([]);
  });

  test("keeps them where the others are too few, and the plan says so", () => {
    const cluster = new ToyCluster(3, 2);
    pin(cluster, 1, 2, 3);
    cluster.node(2).isDraining = true;
    const { steps, remarks } = planCluster(cluster.picture);
    expect(steps.filter(({ type }) => type === "place")).toEqual([]);
    expect(remarks).toEqual([
      "shard 1: n2 is draining, but no node can take another replica: all running nodes already have one; add a node",
    ]);
    cluster.join();
    cluster.settle(10);
    expect(placementOf(cluster, 1)?.toSorted((left, right) => left - right)).toEqual([1, 3, 4]);
  });

  test("can take the place of a lost one when its drain is cancelled, as the plan says", () => {
    const cluster = new ToyCluster(4, 2);
    pin(cluster, 1, 2, 3);
    cluster.node(4).isDraining = true;
    cluster.lose(3, 20 * minuteMs);
    expect(planCluster(cluster.picture).remarks).toEqual([expect.stringMatching(/quipu cluster drain n4 --cancel$/)]);
    cluster.node(4).isDraining = false;
    cluster.settle(10);
    expect(placementOf(cluster, 1)).toEqual([2, 1, 4]);
  });
});

describe("zones", () => {
  test("come before balance", () => {
    const cluster = new ToyCluster(5, 4);
    for (const [index, zone] of ["a", "a", "b", "b", "c"].entries()) cluster.node(index + 1).labels = { zone };
    pin(cluster, 1, 2, 3);
    expect(planCluster(cluster.picture).steps.find(({ type }) => type === "place")?.reason).toBe(
      "n5 gets a replica: it is in zone c, which has none yet",
    );
    cluster.settle(40);
    for (const { placement } of cluster.shards.slice(1)) {
      expect(new Set(placement?.map((node) => cluster.node(node).labels["zone"]))).toEqual(new Set(["a", "b", "c"]));
    }
  });

  test("of a single node: the zone is not considered, and the plan says why", () => {
    const cluster = new ToyCluster(4, 2);
    pin(cluster, 1, 2, 3);
    cluster.node(4).labels = { zone: "a" };
    expect(planCluster(cluster.picture).remarks).toEqual([
      "zones are ignored because n1, n2, n3 have no zone=… label; quipu status shows the labels",
    ]);
  });

  test("with one node only get a replica of every shard if they have to, and the plan says so", () => {
    const cluster = new ToyCluster(4, 2);
    for (const node of cluster.nodes) node.labels = { zone: node.node === 4 ? "b" : "a" };
    expect(planCluster(cluster.picture).remarks).toEqual([
      "n4 is the only node in zone b, so it gets a replica of every shard",
    ]);
  });
});

test("more replicas than nodes: all have one, and the plan says so", () => {
  const cluster = new ToyCluster(3, 2);
  cluster.replicas = 5;
  expect(planCluster(cluster.picture)).toEqual({
    steps: [],
    balanceSteps: 0,
    remarks: ["the replica count is 5, but the cluster has 3 nodes: each shard is on all of them"],
  });
});

test("a node of size 2 gets twice as much; a size that is no number counts as 1", () => {
  const cluster = new ToyCluster(5, 40);
  cluster.fill(1000 * mebibyte, 100_000);
  cluster.node(5).labels = { size: "2" };
  cluster.node(4).labels = { size: "big" };
  cluster.settle(200);
  const counts = cluster.nodes.map(({ node }) => cluster.shards.filter(({ replicas }) => replicas.has(node)).length);
  expect((counts[4] as number) / (counts[0] as number)).toBeGreaterThan(1.6);
  expect(planCluster(cluster.picture).remarks).toEqual([
    'the size of n4 is not a number from 0 to 1000: "big"; using 1',
  ]);
});

test("a node whose memory is nearly full gets nothing", () => {
  const cluster = new ToyCluster(4, 12);
  cluster.fill(1200 * mebibyte, 0);
  pin(cluster, 1, 2, 3);
  cluster.nodes[3] = { ...cluster.node(4), bytesMax: 520 * mebibyte };
  cluster.settle(40);
  expect(cluster.shards.slice(1).filter(({ replicas }) => replicas.has(4)).length).toBe(4);
});

describe("full nodes", () => {
  const bytesOn = (cluster: ToyCluster, node: number): number =>
    cluster.picture.shards.reduce(
      (all, { replicas, bytes }) => all + bytes * replicas.filter((each) => each.node === node).length,
      0,
    );
  /** Each node takes 160 MiB, and has 40 more for the copy of a split. */
  function limit(cluster: ToyCluster): void {
    for (const node of cluster.nodes) {
      const splitBytesMax = 200 * mebibyte - bytesOn(cluster, node.node);
      Object.assign(node, { bytesMax: 160 * mebibyte, splitBytesMax });
    }
  }

  /** Plans for a while. No split may exceed the memory of a node. */
  function plan(cluster: ToyCluster): void {
    for (let second = 0; second < 30; second++) {
      limit(cluster);
      const { shards, nodes } = cluster.picture;
      for (const step of planCluster(cluster.picture).steps) {
        if (step.type !== "split") continue;
        const copyBytes = step.slots.flatMap(slotsOf).reduce((all, slot) => all + (cluster.bytes[slot] as number), 0);
        const on = shards.find(({ shard }) => shard === step.shard)?.replicas.map(({ node }) => node);
        for (const { node, splitBytesMax = 0 } of nodes)
          if (on?.includes(node) === true) expect(copyBytes).toBeLessThan(splitBytesMax + 3 * mebibyte);
      }
      cluster.advance(1_000);
    }
  }

  test.each([
    [4, 1.2],
    [6, 1.8],
    [9, 2.7],
  ])("three become %i, and take %f times their keys", (nodes, factor) => {
    const cluster = new ToyCluster(3, 1);
    cluster.fill(160 * mebibyte, 0);
    while (cluster.nodes.length < nodes) cluster.join();
    for (let step = 0; step <= 4; step++) {
      cluster.fill(160 * mebibyte * (1 + ((factor - 1) * step) / 4), 0);
      plan(cluster);
    }
    expect(Math.max(...cluster.nodes.map(({ node }) => bytesOn(cluster, node)))).toBeLessThan(160 * mebibyte);
    expect(cluster.advance(1e9).steps).toEqual([]);
  });

  /** Does what the admission of a fourth node does. */
  function placePieces(cluster: ToyCluster): void {
    const draft = new Draft(cluster.picture, defaultPlannerSettings);
    planAdmission(draft);
    for (const step of draft.steps) cluster.take(step);
  }

  test("three divide their keys before they are full, so that new nodes copy only their share", () => {
    const cluster = new ToyCluster(3, 1);
    cluster.fill(140 * mebibyte, 0);
    plan(cluster);
    expect(cluster.stepsTaken).toBe(0);
    cluster.fill(150 * mebibyte, 0);
    plan(cluster);
    expect([cluster.shards[0]?.slots, cluster.advance(1e9)]).toEqual([[], { steps: [], remarks: [], balanceSteps: 0 }]);
    placePieces(cluster);
    for (const joiner of [cluster.join(), cluster.join(), cluster.join()]) joiner.sinceMs = 5_000;
    limit(cluster);
    const moves = cluster.advance(1_000).steps.filter(({ type }) => type !== "lead");
    expect(moves.map(({ reason }) => reason.slice(0, 17))).toEqual([1, 2, 3].map((n) => `n${n} is nearly full`));
  });

  test("three return to one shard when keys are deleted, and stay there", () => {
    const cluster = new ToyCluster(3, 1);
    const shardsAt = (mebibytes: number): number => {
      cluster.fill(mebibytes * mebibyte, 0);
      plan(cluster);
      expect(cluster.advance(1_000).remarks).toEqual([]);
      return cluster.shards.length;
    };
    expect([150, 130, 120, 90, 140].map(shardsAt)).toEqual([5, 5, 4, 1, 1]);
  });

  test.each([
    ["one of three is small", 3, 155, [160, 400, 400]],
    ["two are too few for another one to make room", 3, 155, [160, 160]],
    ["a server is alone", 1, 155, [160]],
    ["something else than keys fills the memory", 3, 20, [20, 20, 20]],
  ])("nothing is divided if %s", (_, replicas, mebibytes, limits) => {
    const cluster = Object.assign(new ToyCluster(limits.length, 1), { replicas });
    cluster.fill(mebibytes * mebibyte, 0);
    for (const [at, node] of cluster.nodes.entries()) Object.assign(node, { bytesMax: (limits[at] ?? 0) * mebibyte });
    expect(cluster.advance(1_000)).toMatchObject({ steps: [] });
  });

  test("a piece moves to a large node while the rest of the first shard is still to leave", () => {
    const cluster = new ToyCluster(3, 1);
    cluster.fill(160 * mebibyte, 0);
    limit(cluster);
    cluster.advance(1_000);
    placePieces(cluster);
    for (const joiner of [cluster.join(), cluster.join(), cluster.join()])
      Object.assign(joiner, { bytesMax: 3_000 * mebibyte });
    const steps = [1, 2, 3].flatMap(() => cluster.advance(1_000).steps);
    expect(cluster.shards[0]?.slots).not.toEqual([]);
    expect(steps).toContainEqual(expect.objectContaining({ shard: 1, reason: expect.stringContaining("has room") }));
  });

  test("a lost node does not keep the first shard from being split, whatever it last reported", () => {
    const cluster = new ToyCluster(3, 1);
    cluster.fill(160 * mebibyte, 0);
    cluster.lose(3, 100 * minuteMs);
    while (cluster.nodes.length < 6) cluster.join();
    limit(cluster);
    Object.assign(cluster.node(3), { splitBytesMax: 0, unfreedBytes: 40 * mebibyte });
    // The new nodes get the first shard.
    cluster.advance(1_000);
    expect(cluster.advance(1_000).steps).toMatchObject([{ type: "split", shard: 0 }]);
    plan(cluster);
    expect(cluster.picture.shards[0]?.slots).toEqual([]);
    expect(Math.max(bytesOn(cluster, 1), bytesOn(cluster, 2))).toBeLessThan(130 * mebibyte);
  });

  test("pieces follow the keys, if few slots have them all", () => {
    const cluster = new ToyCluster(6, 1);
    cluster.bytes.fill(mebibyte, 16_000, 16_160);
    cluster.isSampled = true;
    plan(cluster);
    expect(Math.max(...cluster.nodes.map(({ node }) => bytesOn(cluster, node)))).toBeLessThan(130 * mebibyte);
  });

  test("the first two pieces fit at the same time, and make room on all six nodes", () => {
    const cluster = new ToyCluster(6, 1);
    cluster.fill(160 * mebibyte, 0);
    for (let unfreedBytes = 0, second = 0; second < 10; second++) {
      limit(cluster);
      // Nothing is ever freed here, not even on the nodes that a piece has left.
      for (const node of cluster.nodes) Object.assign(node, { splitBytesMax: 40 * mebibyte, unfreedBytes });
      if (cluster.advance(1_000).steps.some(({ type }) => type === "split")) unfreedBytes += 20 * mebibyte;
    }
    expect(cluster.shards).toHaveLength(3);
    for (const { node } of cluster.nodes) expect(bytesOn(cluster, node)).toBeCloseTo(140 * mebibyte, -6);
  });

  test("beside large nodes, a piece takes all the room, and no load is balanced before the last one", () => {
    const cluster = new ToyCluster(6, 1);
    cluster.fill(160 * mebibyte, 0);
    const reasons: string[] = [];
    for (let unfreedBytes = 0, second = 0; second < 300; second++) {
      for (const node of cluster.nodes) {
        const bytesMax = (node.node <= 3 ? 160 : 3_000) * mebibyte;
        Object.assign(node, { bytesMax, splitBytesMax: bytesMax - 120 * mebibyte, unfreedBytes });
      }
      const { steps } = cluster.advance(1_000);
      reasons.push(...steps.flatMap((step) => (step.type === "lead" ? [] : step.reason)));
      if (steps.some(({ type }) => type === "split")) unfreedBytes = 40 * mebibyte;
    }
    expect(reasons).toEqual([expect.stringContaining("in pieces"), expect.stringContaining("3 replicas are enough")]);
    for (const node of [1, 2, 3]) expect(bytesOn(cluster, node)).toBeCloseTo(120 * mebibyte, -6);
  });

  /** Six full nodes, whose shards are all placed. */
  function sixFullNodes(): ToyCluster {
    const cluster = new ToyCluster(6, 1);
    for (const mebibytes of [160, 200, 240, 280, 300]) {
      cluster.fill(mebibytes * mebibyte, 0);
      plan(cluster);
    }
    return cluster;
  }

  test("full nodes get room before any load is balanced, and no replica before the old ones have left", () => {
    const cluster = sixFullNodes();
    const joiners = [cluster.join(), cluster.join(), cluster.join()];
    // One shard now has enough commands to be split, and its nodes enough to give others away.
    cluster.commands.fill(10, 0, 1_000);
    const reasons: string[] = [];
    for (let second = 0; cluster.nodes.some(({ node }) => bytesOn(cluster, node) > 0.8 * 160 * mebibyte); second++) {
      expect(second).toBeLessThan(15);
      for (const node of joiners) node.sinceMs = second * 1_000;
      limit(cluster);
      reasons.push(...cluster.advance(1_000).steps.flatMap(({ type, reason }) => (type === "lead" ? [] : reason)));
      for (const { node } of cluster.nodes) expect(bytesOn(cluster, node)).toBeLessThanOrEqual(160 * mebibyte);
    }
    expect(reasons.filter((reason) => !reason.includes("is nearly full"))).toEqual([]);
  });

  test("the small shards of nearly full nodes are not merged, and nobody is told to make room for that", () => {
    const cluster = new ToyCluster(6, 1);
    for (let first = 0; first < 16_384; first += 1_024)
      cluster.take({ type: "split", shard: 0, slots: [{ first, last: first + 1_023 }], reason: "" });
    cluster.fill(300 * mebibyte, 0);
    plan(cluster);
    cluster.settle(30);
    expect([cluster.shards.length, cluster.advance(1e9).remarks]).toEqual([17, []]);
  });

  test("are replaced even if half of all nodes have dropped out", () => {
    const cluster = new ToyCluster(6, 2);
    cluster.take({
      type: "place",
      shard: 1,
      nodes: [1, 2, 4],
      expectedNodes: undefined,
      isForBalance: false,
      reason: "",
    });
    cluster.advance(1_000);
    for (const node of [4, 5, 6]) cluster.lose(node, minuteMs);
    for (const node of cluster.nodes.slice(3)) Object.assign(node, { isFull: true, isReachable: true });
    expect(planCluster(cluster.picture).steps).toContainEqual(expect.objectContaining({ shard: 1, type: "place" }));
  });

  test("one that has dropped out prevents a merge no more than a dead one", () => {
    const cluster = new ToyCluster(3, 2);
    cluster.fill(mebibyte, 0);
    const lack = (state: object): string | undefined => {
      Object.assign(cluster.node(3), { diskRoomBytes: 0, ...state });
      const draft = new Draft(cluster.picture, defaultPlannerSettings);
      const [target, source] = draft.shards as [DraftShard, DraftShard];
      return lackOfRoomToMerge(draft, source, target);
    };
    expect([lack({}), lack({ isAlive: false, isFull: true })]).toEqual([expect.stringContaining("n3"), undefined]);
  });

  test("a slot that no node can copy does not hold back the others", () => {
    const cluster = new ToyCluster(6, 1);
    cluster.fill(100 * mebibyte, 0);
    cluster.bytes[16_383] = 60 * mebibyte;
    cluster.isSampled = true;
    plan(cluster);
    expect(Math.max(...cluster.nodes.map(({ node }) => bytesOn(cluster, node)))).toBeLessThan(130 * mebibyte);
  });

  test("a slot that no node can copy is named, and more memory helps", () => {
    const cluster = new ToyCluster(4, 1);
    cluster.bytes[7] = 160 * mebibyte;
    cluster.isSampled = true;
    limit(cluster);
    expect(cluster.advance(1_000)).toEqual({
      steps: [],
      balanceSteps: 0,
      remarks: [expect.stringContaining("n1 does not have enough memory for a copy")],
    });
    for (const node of cluster.nodes) Object.assign(node, { splitBytesMax: 160 * mebibyte });
    expect(cluster.advance(1_000).steps).toMatchObject([{ type: "split", shard: 0 }]);
  });
});

test.each([
  [0, 0, 0],
  [1_000, 1_400, 0],
  [1_000, 2_000, 1],
  [1_000, 4_000, 2],
])("of shards with files of %i MiB, a disk with room for %i MiB gets %i at once", (files, room, count) => {
  const cluster = new ToyCluster(4, 12);
  cluster.fill(1.2 * files * mebibyte, 0);
  pin(cluster, 1, 2, 3);
  cluster.nodes[2] = { ...cluster.node(3), isDraining: true };
  cluster.nodes[3] = { ...cluster.node(4), diskRoomBytes: room * mebibyte };
  expect(cluster.advance(0).steps.filter(({ type }) => type === "place")).toHaveLength(count);
});

test("a lost replica for which no disk has room is replaced when a node is added, as the plan says", () => {
  const cluster = new ToyCluster(4, 2);
  cluster.fill(100 * mebibyte, 0);
  pin(cluster, 1, 2, 3);
  Object.assign(cluster.node(4), { diskRoomBytes: 0 });
  cluster.lose(3, 20 * minuteMs);
  expect(planCluster(cluster.picture).remarks).toEqual([expect.stringMatching(/the others are full; add a node$/)]);
  cluster.join();
  cluster.advance(1_000);
  expect(placementOf(cluster, 1)).toEqual([1, 2, 5]);
});

test("the only slot of a shard is not divided", () => {
  const slots = [{ first: 7, last: 7 }];
  expect(upperPart({ slots, busiestSlots: [], commandsPerSecond: 0 }, "keys")).toEqual(slots);
});
