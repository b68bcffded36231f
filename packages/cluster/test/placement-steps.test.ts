/** The steps of a shard's move, as pure functions on placements. */
import fc from "fast-check";
import { emptyConfiguration, type MemberId } from "@quipu/consensus";
import { SlotSet } from "@quipu/routing";
import { describe, expect, test } from "vitest";
import { nextInitialMembers, placedMembers } from "../src/logs/placed-members.ts";
import { everywhere, fromStoredPlacement, type Placement, toStoredPlacement } from "../src/topology/placement.ts";
import type { MoveShard } from "../src/topology/shard-life.ts";
import { drainMoves } from "../src/topology/shard-steps.ts";
import { type TopologyState, withWrites } from "../src/topology/state.ts";
import { topologyIn } from "../src/topology/stored-topology.ts";
import { registryOf } from "./leader-admin.ts";
import { after, newTopology } from "./topology-states.ts";

const fiveNodes = newTopology(registryOf([1, 2, 3, 4, 5]), 5);
const move = (nodes: readonly number[], shard = 1): MoveShard => ({
  type: "moveShard",
  shard,
  nodes,
  reason: "",
  nowMs: 7,
});
const nodes = fc.uniqueArray(fc.integer({ min: 1, max: 1_023 }), { maxLength: 7 });
const count = fc.nat();
const placements: fc.Arbitrary<Placement> = fc.record({
  phase: fc.constantFrom("everywhere", "copying", "releasing", "placed"),
  revision: count,
  nodes,
  leaving: nodes,
  drained: nodes,
  origin: nodes,
  split: fc.record({ leaving: fc.nat(16_383).map((last) => SlotSet.of([[0, last]])), isPlanned: fc.boolean() }),
  highestUnusableGroup: count,
  settled: fc.record({ group: fc.integer({ min: 1 }), index: count }),
  reason: fc.string(),
  sinceMs: count,
});

describe("a placement", () => {
  test("is what it was after it was stored", () => {
    fc.assert(
      fc.property(placements, (placement) => {
        expect(fromStoredPlacement(toStoredPlacement(placement))).toEqual(placement);
      }),
      { seed: 1 },
    );
  });

  test("that does not decode is refused, with the name of its register", () => {
    for (const text of ["", "{}", "null", '{"nodes":[0],"reason":"","sinceMs":1}', '{"nodes":"all"}']) {
      const bytes = new TextEncoder().encode(text);
      expect(() =>
        topologyIn(
          () => ({ version: 1, value: bytes }),
          () => [],
        ).placementOf(1),
      ).toThrow("replicas/1");
    }
  });

  test("that is changed twice forgets no node that has a replica", () => {
    const first = after(fiveNodes, move([3, 4]));
    expect(first.placementOf(1)).toMatchObject({ nodes: [3, 4], leaving: [1, 2, 5], drained: [], phase: "copying" });
    const drain = { type: "markDrained", shard: 1, nodes: [1] } as const;
    expect(after(first, drain).placementOf(1)).toBe(first.placementOf(1));
    const copied = withWrites(first, { placements: new Map([[1, { ...first.placementOf(1), phase: "releasing" }]]) });
    expect(after(copied, drain).placementOf(1)).toMatchObject({ leaving: [2, 5], drained: [1] });
    const second = after(copied, drain, move([1, 5]));
    expect(second.placementOf(1)).toMatchObject({ nodes: [1, 5], leaving: [2, 3, 4], drained: [], phase: "copying" });
    expect(after(second, move([1, 5])).placementOf(1)).toBe(second.placementOf(1));
  });

  test("whose move is cancelled counts its old nodes as complete at once, and not the half-copied ones", () => {
    const placed: Placement = { ...everywhere, phase: "placed", nodes: [1, 2] };
    const moving = after(withWrites(fiveNodes, { placements: new Map([[1, placed]]) }), move([3, 4]));
    const cancelled = after(moving, { type: "cancelMove", shard: 1, nowMs: 8 });
    expect(cancelled.placementOf(1)).toMatchObject({ phase: "releasing", nodes: [1, 2], leaving: [3, 4] });
  });

  test("has 1 to 7 nodes, each once", () => {
    for (const wrong of [[], [1, 1], [1, 2, 3, 4, 5, 6, 7, 8]]) {
      expect(() => after(fiveNodes, move(wrong))).toThrow("1 to 7 replicas");
    }
  });
});

test("a node that does not know who keeps the log names no initial member that is about to forget it", () => {
  const placement: Placement = { ...everywhere, phase: "releasing", nodes: [2, 5], drained: [1, 3, 4] };
  const cluster = { voters: [1, 2, 3, 4, 5] as MemberId[], outgoing: [], learners: [], learnersNext: [] };
  const unknown = { cluster, placement, segmentMembers: undefined, serves: () => false };
  expect(nextInitialMembers({ ...unknown, areFixed: false }).voters).toEqual([2, 5]);
  expect(nextInitialMembers({ ...unknown, areFixed: true }).voters).toEqual([2, 5]);
});

test("a node that was let go does not found the next group, though it still votes in the present one", () => {
  const placement: Placement = { ...everywhere, phase: "copying", nodes: [1, 3] };
  const cluster = { voters: [1, 2, 3] as MemberId[], outgoing: [], learners: [], learnersNext: [] };
  const members = [1, 2] as MemberId[];
  const options = {
    cluster,
    placement,
    segmentMembers: { voters: members, members },
    serves: (member: number) => member < 3,
  };
  expect(nextInitialMembers({ ...options, areFixed: false }).voters).toEqual([1]);
  expect(nextInitialMembers({ ...options, areFixed: true }).voters).toEqual([1, 3]);
});

describe("a node that is drained", () => {
  const plan = (state: TopologyState, running = [1, 2, 3, 4, 5]) =>
    drainMoves(state, { node: 1, running, replicas: 3, nowMs: 0 }).map((each) => [each.shard, each.nodes]);

  test("gives each replica to the node with the fewest, which does not lead", () => {
    expect(plan(after(fiveNodes, move([1, 2, 3], 1), move([4, 2, 3], 2), move([4, 5, 1], 3)))).toEqual([
      [1, [2, 3, 5]],
      [3, [4, 5, 2]],
    ]);
  });

  test("gives up a replica that the shard does not need", () => {
    expect(plan(after(fiveNodes, move([5, 1, 2, 3, 4], 4)))).toEqual([[4, [5, 2, 3, 4]]]);
  });

  test("is refused if there are too few others", () => {
    const text = "shard 4 has 3 replicas, and only 2 other nodes besides n1 can have one";
    expect(() => plan(after(fiveNodes, move([1, 2, 3], 4)), [1, 2, 3])).toThrow(text);
  });
});

test("a node joins without reading any shard, so that busy shards cannot keep it out", () => {
  const unread = { ...fiveNodes, placementOf: () => expect.fail("a placement was read") };
  const address = { host: "h", port: 6 };
  const joined = after(
    unread,
    { type: "admitNode", name: null, address, labels: [] },
    { type: "updateNode", node: 6, from: address, address, labels: [], hasServed: true },
  );
  expect(joined.registry?.nodes.at(-1)).toMatchObject({ name: "n6", state: "active" });
});

test("a shard in a datastore may leave more nodes than a group can have voters", () => {
  const nodes = Array.from({ length: 60 }, (_, at) => at + 1);
  const cluster = { ...emptyConfiguration, voters: nodes as MemberId[] };
  const placement: Placement = { ...everywhere, phase: "copying", nodes: nodes.slice(0, 2), leaving: nodes.slice(2) };
  expect(placedMembers(cluster, placement).voters).toEqual(nodes);
});
