/** What the planner does in a given cell, and why. */
import { describe, expect, test } from "vitest";
import { planCell } from "../../src/planner/planner.ts";
import { defaultPlannerSettings } from "../../src/planner/planner-settings.ts";
import { upperHalf } from "../../src/planner/splits.ts";
import { ToyCell } from "./toy-cell.ts";

const minuteMs = 60_000;
const mebibyte = 1024 ** 2;

/** Every shard but the first has its replicas on these nodes. */
function pin(cell: ToyCell, ...nodes: readonly number[]): void {
  for (const shard of cell.shards.slice(1)) {
    shard.placement = nodes;
    shard.replicas.clear();
    for (const node of nodes) shard.replicas.set(node, true);
    if (!nodes.includes(shard.leader ?? 0)) shard.leader = nodes[0];
  }
}

const placementOf = (cell: ToyCell, shard: number): readonly number[] | undefined => cell.shards[shard]?.placement;
const reasons = (cell: ToyCell): readonly string[] => planCell(cell.picture).steps.map(({ reason }) => reason);

describe("a cell that nobody grows", () => {
  test.each([1, 2, 3])("of %i nodes and one shard is left as it is, however large and busy", (nodes) => {
    const cell = new ToyCell(nodes, 1);
    cell.fill(20_000 * mebibyte, 500_000);
    expect(planCell(cell.picture).steps).toEqual([]);
    if (nodes < 3) return;
    cell.lose(2, 100 * minuteMs);
    expect(planCell(cell.picture)).toEqual({ steps: [], remarks: [] });
  });

  test("of five idle nodes and one shard is left as it is, too", () => {
    expect(planCell(new ToyCell(5, 1).picture).steps).toEqual([]);
  });
});

describe("growth", () => {
  test("a fourth node: the shards stay on three without copying anything, and then the new one gets its part", () => {
    const cell = new ToyCell(3, 12);
    cell.fill(100 * mebibyte, 10_000);
    cell.join();
    const first = planCell(cell.picture);
    expect(first.steps).toHaveLength(11);
    for (const step of first.steps) expect(step).toMatchObject({ type: "place", was: undefined });
    expect(first.steps[0]?.reason).toBe("3 replicas are enough, and the cell has 4 nodes");
    cell.settle(60);
    const counts = cell.nodes.map(
      ({ node }) => cell.shards.slice(1).filter(({ replicas }) => replicas.has(node)).length,
    );
    expect(Math.max(...counts) - Math.min(...counts)).toBe(1);
    expect(cell.copied).toBe(counts[3]);
  });

  test("a fifth node soon after the fourth gets its part at once, also of shards that have just moved", () => {
    const cell = new ToyCell(3, 9);
    for (let joins = 0; joins < 2; joins++) {
      const joined = cell.join();
      for (joined.sinceMs = 0; joined.sinceMs < 30_000; joined.sinceMs += 1_000) cell.advance(1_000);
    }
    const counts = cell.nodes.map(
      ({ node }) => cell.shards.slice(1).filter(({ replicas }) => replicas.has(node)).length,
    );
    expect(Math.max(...counts) - Math.min(...counts)).toBe(1);
  });

  test("one busy shard on five nodes is split until the nodes can be even", () => {
    const cell = new ToyCell(5, 1);
    cell.fill(100 * mebibyte, 50_000);
    const [step] = planCell(cell.picture).steps;
    expect(step).toMatchObject({ type: "split", shard: 0, slots: [{ first: 8192, last: 16_383 }] });
    expect(step?.reason).toMatch(/gets 50000 commands\/s; half of them leave it$/);
    cell.settle(100);
    expect(cell.shards.length).toBeGreaterThan(5);
    expect(cell.shards.length).toBeLessThan(20);
  });

  test("a shard is not split again while its figures may be from before its last split", () => {
    const cell = new ToyCell(5, 1);
    cell.fill(600 * mebibyte, 50_000);
    const shards = cell.picture.shards.map((shard) => ({ ...shard, isJustSplit: true }));
    expect(planCell({ ...cell.picture, shards }).steps.filter(({ type }) => type === "split")).toEqual([]);
  });

  test("a counter that gets most commands gets a shard of its own", () => {
    const cell = new ToyCell(5, 1);
    cell.fill(100 * mebibyte, 10_000);
    cell.commands[4711] = 30_000;
    expect(planCell(cell.picture).steps[0]).toMatchObject({ type: "split", slots: [{ first: 4711, last: 4711 }] });
    cell.settle(100);
    const own = cell.shards.find(({ slots }) => slots[0]?.first === 4711 && slots[0].last === 4711);
    const led = cell.shards
      .filter(({ leader }) => leader === own?.leader)
      .map(({ shard }) => cell.picture.shards[shard]);
    expect(led.filter((shard) => shard !== undefined && shard.commandsPerSecond > 2_000)).toHaveLength(1);
  });

  test("in a large cell, the shard that every node has keeps one slot, which is not a busy one", () => {
    const slotsOfFirst = (nodes: number, commandsPerSecond: number): unknown => {
      const cell = new ToyCell(nodes, 64);
      cell.fill(0, commandsPerSecond);
      cell.commands[0] = commandsPerSecond / 50;
      cell.settle(200);
      return cell.shards[0]?.slots;
    };
    expect(slotsOfFirst(10, 100_000)).toEqual([{ first: 1, last: 1 }]);
    expect(slotsOfFirst(10, 10_000)).toEqual([{ first: 0, last: 255 }]);
    expect(slotsOfFirst(6, 100_000)).toEqual([{ first: 0, last: 255 }]);
  });

  test("a shard that takes too long to copy is split, also if nothing uses it", () => {
    const cell = new ToyCell(4, 1);
    cell.fill(600 * mebibyte, 0);
    expect(reasons(cell)[0]).toBe("it has keys of 600 MiB, too much to copy quickly; half of them leave it");
  });
});

describe("a node that is away", () => {
  const cellOfFive = (): ToyCell => {
    const cell = new ToyCell(5, 2);
    pin(cell, 1, 2, 3);
    return cell;
  };

  test("keeps its replicas for a while, and nothing is moved for balance meanwhile", () => {
    const cell = cellOfFive();
    cell.lose(3, defaultPlannerSettings.lostMs - 1);
    const plan = planCell(cell.picture);
    expect(plan.steps).toEqual([]);
    expect(plan.remarks).toEqual(["nothing is moved for the sake of balance while n3 is away"]);
  });

  test("is replaced also if it was to get the second replica of a shard, and never got it", () => {
    const cell = cellOfFive();
    pin(cell, 1, 3);
    cell.shards[1]?.replicas.set(3, false);
    cell.lose(3, defaultPlannerSettings.lostMs);
    expect(planCell(cell.picture).steps).toMatchObject([{ type: "place", shard: 1, nodes: [1, 2], was: [1, 3] }]);
  });

  test("is replaced after that, at once", () => {
    const cell = cellOfFive();
    cell.lose(3, defaultPlannerSettings.lostMs);
    expect(planCell(cell.picture).steps).toEqual([
      {
        type: "place",
        shard: 1,
        nodes: [1, 2, 4],
        was: [1, 2, 3],
        isForBalance: false,
        reason: "n3 is lost; n4 gets a replica",
      },
    ]);
    cell.settle(10);
    expect(placementOf(cell, 1)).toEqual([1, 2, 4]);
  });

  test("cannot be replaced where every other node has a replica: the plan says so, and leaves its place to it", () => {
    const cell = new ToyCell(4, 2);
    cell.replicas = 4;
    pin(cell, 1, 2, 3, 4);
    cell.lose(4, 20 * minuteMs);
    const { steps, remarks } = planCell(cell.picture);
    expect(steps).toEqual([]);
    expect(remarks).toEqual([
      "shard 1: n4 is lost, but no node can take another replica: all that run have one; add a node",
    ]);
  });

  test("is not chosen for a shard that every node had, though it said a moment ago that it serves", () => {
    const cell = new ToyCell(5, 2);
    cell.node(3).isAlive = false;
    expect(planCell(cell.picture).steps).toMatchObject([
      { type: "place", shard: 1, nodes: expect.not.arrayContaining([3]) },
    ]);
  });

  test("and has left the cell is not waited for, also where no other one can replace it", () => {
    const cell = new ToyCell(3, 2);
    pin(cell, 1, 2, 3);
    cell.lose(3, 0);
    cell.nodes.pop();
    expect(planCell(cell.picture).steps).toMatchObject([{ type: "place", shard: 1, nodes: [1, 2], was: [1, 2, 3] }]);
  });

  test("with most others: nothing is done, neither in the cell nor in a shard without a majority", () => {
    const cell = cellOfFive();
    cell.lose(1, 20 * minuteMs);
    cell.lose(2, 20 * minuteMs);
    expect(planCell(cell.picture).steps).toEqual([]);
    expect(planCell(cell.picture).remarks[0]).toMatch(/^shard 1: nothing can be moved, because half/);
    cell.lose(4, 20 * minuteMs);
    expect(planCell(cell.picture).remarks[0]).toMatch(/^nothing is moved, because only 2 of 5 nodes can be reached/);
  });
});

describe("a node that is emptied", () => {
  test("gives its replicas to others first, and its leaders at once", () => {
    const cell = new ToyCell(4, 3);
    pin(cell, 1, 2, 3);
    cell.node(1).isDraining = true;
    for (const shard of cell.shards) shard.leader = 1;
    const { steps } = planCell(cell.picture);
    expect(steps[0]).toMatchObject({ type: "place", nodes: [2, 3, 4], reason: "n1 is emptied; n4 gets a replica" });
    cell.settle(20);
    for (const { replicas } of cell.shards.slice(1)) expect([...replicas.keys()].join()).toBe("2,3,4");
    expect(cell.shards.slice(1).filter(({ leader }) => leader === 1)).toEqual([]);
  });

  test("keeps them where the others are too few, and the plan says so", () => {
    const cell = new ToyCell(3, 2);
    pin(cell, 1, 2, 3);
    cell.node(2).isDraining = true;
    const { steps, remarks } = planCell(cell.picture);
    expect(steps.filter(({ type }) => type === "place")).toEqual([]);
    expect(remarks).toEqual([
      "shard 1: n2 is emptied, but no node can take another replica: all that run have one; add a node",
    ]);
  });
});

describe("zones", () => {
  test("come before balance", () => {
    const cell = new ToyCell(5, 4);
    for (const [index, zone] of ["a", "a", "b", "b", "c"].entries()) cell.node(index + 1).labels = { zone };
    pin(cell, 1, 2, 3);
    expect(planCell(cell.picture).steps[0]?.reason).toBe("n5 gets a replica: it is in zone c, where no other one is");
    cell.settle(40);
    for (const { placement } of cell.shards.slice(1)) {
      expect(new Set(placement?.map((node) => cell.node(node).labels["zone"]))).toEqual(new Set(["a", "b", "c"]));
    }
  });

  test("of a single node: the zone is not considered, and the plan says why", () => {
    const cell = new ToyCell(4, 2);
    pin(cell, 1, 2, 3);
    cell.node(4).labels = { zone: "a" };
    expect(planCell(cell.picture).remarks).toEqual([
      "zones are not considered, because n1, n2, n3 have no label zone=…; quipu status shows the labels",
    ]);
  });

  test("with one node only get a replica of every shard if they have to, and the plan says so", () => {
    const cell = new ToyCell(4, 2);
    for (const node of cell.nodes) node.labels = { zone: node.node === 4 ? "b" : "a" };
    expect(planCell(cell.picture).remarks).toEqual([
      "n4 is the only node in zone b, so it gets a replica of every shard",
    ]);
  });
});

test("more replicas than nodes: all have one, and the plan says so", () => {
  const cell = new ToyCell(3, 2);
  cell.replicas = 5;
  expect(planCell(cell.picture)).toEqual({
    steps: [],
    remarks: ["5 replicas are wanted, but the cell has 3 nodes: each shard is on all of them"],
  });
});

test("a node of size 2 gets twice as much; a size that is no number counts as 1", () => {
  const cell = new ToyCell(5, 40);
  cell.fill(1000 * mebibyte, 100_000);
  cell.node(5).labels = { size: "2" };
  cell.node(4).labels = { size: "big" };
  cell.settle(200);
  const counts = cell.nodes.map(({ node }) => cell.shards.filter(({ replicas }) => replicas.has(node)).length);
  expect((counts[4] as number) / (counts[0] as number)).toBeGreaterThan(1.6);
  expect(planCell(cell.picture).remarks).toEqual(['the size of n4 is no number from 0 to 1000: "big"; it counts as 1']);
});

test("a node whose memory is nearly full gets nothing", () => {
  const cell = new ToyCell(4, 12);
  cell.fill(1200 * mebibyte, 0);
  pin(cell, 1, 2, 3);
  cell.nodes[3] = { ...cell.node(4), bytesMax: 520 * mebibyte };
  cell.settle(40);
  expect(cell.shards.filter(({ replicas }) => replicas.has(4)).length).toBe(4);
});

test("the only slot of a shard is not divided", () => {
  const slots = [{ first: 7, last: 7 }];
  expect(upperHalf({ slots, busiestSlots: [], commandsPerSecond: 0 }, "keys")).toEqual(slots);
});
