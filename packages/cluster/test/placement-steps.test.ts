/** The steps of a shard's move, as pure functions on placements. */
import fc from "fast-check";
import { emptyConfiguration, type MemberId } from "@quipu/consensus";
import type { MetadataStore } from "@quipu/log";
import { describe, expect, test } from "vitest";
import { nextPlacement } from "../src/controllers/placement-controller.ts";
import { nextInitialMembers } from "../src/logs/placed-members.ts";
import {
  markDrained,
  drainPlan,
  everywhere,
  isMoving,
  place,
  type Placement,
  placementFormat,
} from "../src/topology/placement.ts";
import { Topology } from "../src/topology/topology.ts";

const onAll = { ...everywhere, nodes: [1, 2, 3] };
const request = { reason: "a test", nowMs: 7 };
const nodes = fc.uniqueArray(fc.integer({ min: 1, max: 1_023 }), { minLength: 1, maxLength: 7 });
const count = fc.nat();
const placements: fc.Arbitrary<Placement> = fc.record({
  isEverywhere: fc.constant(false),
  nodes,
  leaving: fc.oneof(fc.constant([]), nodes),
  drained: fc.oneof(fc.constant([]), nodes),
  isCopied: fc.boolean(),
  pinnedFor: count,
  highestUnusableGroup: count,
  settled: fc.record({ group: fc.integer({ min: 1 }), index: count }),
  reason: fc.string(),
  sinceMs: count,
});

describe("a placement", () => {
  test("is what it was after it was stored", () => {
    fc.assert(
      fc.property(placements, (placement) => {
        expect(placementFormat.parse(placementFormat.toJson(placement))).toEqual(placement);
      }),
      { seed: 1 },
    );
  });

  test("that does not decode is refused, with the name of its register", () => {
    for (const text of ["", "{}", "null", '{"nodes":[0],"reason":"","sinceMs":1}', '{"nodes":"all"}']) {
      const bytes = new TextEncoder().encode(text);
      const metadata = { known: () => ({ version: 1, value: bytes }) } as unknown as MetadataStore;
      expect(() => new Topology(metadata, () => emptyConfiguration).placementOf(1)).toThrow("replicas/1");
    }
  });

  test("that is changed twice forgets no node that has a replica", () => {
    const first = place(onAll, { ...request, nodes: [3, 4] });
    expect(first).toMatchObject({ nodes: [3, 4], leaving: [1, 2], drained: [], isCopied: false });
    expect(markDrained(first, [1])).toBe(first);
    const half = markDrained({ ...first, isCopied: true }, [1]);
    expect(half).toMatchObject({ leaving: [2], drained: [1] });
    const second = place(half, { ...request, nodes: [1, 5] });
    expect(second).toMatchObject({ nodes: [1, 5], leaving: [2, 3, 4], drained: [], isCopied: false });
    expect(place(second, { ...request, nodes: [1, 5] })).toBe(second);
    expect(isMoving(second)).toBe(true);
  });

  test("has 1 to 7 nodes, each once", () => {
    for (const wrong of [[], [1, 1], [1, 2, 3, 4, 5, 6, 7, 8]]) {
      expect(() => place(onAll, { ...request, nodes: wrong })).toThrow("1 to 7 replicas");
    }
  });
});

test("a node that does not know who keeps the log names no initial member that is about to forget it", () => {
  const placement = {
    ...place(onAll, { ...request, nodes: [2, 5] }),
    leaving: [],
    drained: [1, 3, 4],
    isCopied: true,
  };
  const cluster = { voters: [1, 2, 3, 4, 5] as MemberId[], outgoing: [], learners: [], learnersNext: [] };
  const unknown = { cluster, placement, segmentMembers: undefined, serves: () => false };
  expect(nextInitialMembers({ ...unknown, areFixed: false }).voters).toEqual([2, 5]);
  expect(nextInitialMembers({ ...unknown, areFixed: true }).voters).toEqual([2, 5]);
});

test("a node that was let go does not found the next group, though it still votes in the present one", () => {
  const placement = { ...place(onAll, { ...request, nodes: [1, 3] }), leaving: [], drained: [] };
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
  const on = (...of: number[]): Placement => place(onAll, { ...request, nodes: of });
  const nameOf = (node: number): string => `n${node}`;

  test("gives each replica to the node with the fewest, which does not lead", () => {
    const shards = new Map([on(1, 2, 3), on(4, 2, 3), on(4, 5, 1)].map((placement, i) => [i + 1, placement]));
    const plan = drainPlan({ node: 1, placements: shards, targets: [2, 3, 4, 5], replicas: 3, nameOf });
    expect([...plan]).toEqual([
      [1, [2, 3, 5]],
      [3, [4, 5, 2]],
    ]);
  });

  test("gives up a replica that the shard does not need", () => {
    const shards = new Map([[4, on(5, 1, 2, 3, 4)]]);
    const plan = drainPlan({ node: 1, placements: shards, targets: [2, 3, 4, 5], replicas: 3, nameOf });
    expect([...plan]).toEqual([[4, [5, 2, 3, 4]]]);
  });

  test("is refused if there are too few others", () => {
    const shards = new Map([[4, on(1, 2, 3)]]);
    const text = "shard 4 has 3 replicas, and only 2 other nodes than n1 can have one";
    expect(() => drainPlan({ node: 1, placements: shards, targets: [2, 3], replicas: 3, nameOf })).toThrow(text);
  });
});

test("a node that keeps the log, and had left the cluster when the shard was placed, is waited for", () => {
  const placement = place(onAll, { ...request, nodes: [1, 2] });
  expect(placement.leaving).toEqual([3]);
  const members = [1, 2, 4] as MemberId[];
  const log = {
    ...{ cluster: [1, 2, 3] as MemberId[], at: { group: 9, index: 5 }, hasOneSegment: true },
    ...{ serves: () => true, isGone: () => false },
  };
  const copied = nextPlacement(placement, { ...log, segmentMembers: { voters: members, members, isCommitted: true } });
  expect(copied).toMatchObject({ isCopied: true, leaving: [3, 4] });
  expect(
    nextPlacement(copied, { ...log, segmentMembers: { voters: members, members, isCommitted: true } }).drained,
  ).toEqual([4]);
});
