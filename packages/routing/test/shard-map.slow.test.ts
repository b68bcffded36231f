import { describe, expect, it } from "vitest";
import { ShardMap, shardsMax, slotCount } from "@quipu/routing";

describe("ShardMap", () => {
  it.each([1, 2, 3, 12, 100, shardsMax])("divides the slots evenly among %i shards", (count) => {
    const map = ShardMap.even(count);
    const sizes = new Array<number>(count).fill(0);
    for (let slot = 0; slot < slotCount; slot++) {
      const shard = map.shardOf(slot);
      sizes[shard] = (sizes[shard] ?? 0) + 1;
      const [range] = map.rangesOf(shard);
      expect(range !== undefined && range.first <= slot && slot <= range.last).toBe(true);
    }
    expect(Math.max(...sizes) - Math.min(...sizes)).toBeLessThanOrEqual(1);
    expect(map.shards).toEqual(sizes.map((_, shard) => shard));
  });

  it("keeps several ranges of one shard apart", () => {
    const map = new ShardMap(4, [
      { shard: 7, first: 0, last: 9 },
      { shard: 2, first: 10, last: 19 },
      { shard: 7, first: 20, last: slotCount - 1 },
    ]);
    expect([0, 9, 10, 19, 20, slotCount - 1].map((slot) => map.shardOf(slot))).toEqual([7, 7, 2, 2, 7, 7]);
    expect(map.shards).toEqual([0, 2, 7]);
    expect(map.rangesOf(7)).toHaveLength(2);
  });

  it.each([
    ["a hole", [{ shard: 0, first: 1, last: slotCount - 1 }]],
    ["an end too early", [{ shard: 0, first: 0, last: slotCount - 2 }]],
    [
      "an overlap",
      [
        { shard: 0, first: 0, last: 10 },
        { shard: 1, first: 10, last: slotCount - 1 },
      ],
    ],
  ])("refuses %s", (_, ranges) => {
    expect(() => new ShardMap(1, ranges)).toThrow(/slots/);
  });
});
