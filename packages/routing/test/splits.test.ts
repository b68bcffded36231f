import { effort } from "@quipu/processes/testing";
import fc from "fast-check";
import { describe, expect, it, test } from "vitest";
import { ShardMap, shardsMax, slotCount, type Slots, SlotSet } from "@quipu/routing";

const anySlots: fc.Arbitrary<Slots[]> = fc.array(
  fc
    .tuple(fc.nat(slotCount - 1), fc.oneof(fc.constant(0), fc.nat(5_000)))
    .map(([first, more]): Slots => [first, Math.min(first + more, slotCount - 1)]),
  { maxLength: 6 },
);

const every = Array.from({ length: slotCount }, (_, slot) => slot);

describe("SlotSet", () => {
  test("has what its ranges name, and sets differ and join as sets do", () => {
    fc.assert(
      fc.property(anySlots, anySlots, (one, other) => {
        const named = (ranges: readonly Slots[], slot: number): boolean =>
          ranges.some(([first, last]) => first <= slot && slot <= last);
        const [left, right] = [SlotSet.of(one), SlotSet.of(other)];
        const [less, more] = [left.without(right), left.with(right)];
        for (const slot of every) {
          const [inOne, inOther] = [named(one, slot), named(other, slot)];
          if (
            left.has(slot) !== inOne ||
            less.has(slot) !== (inOne && !inOther) ||
            more.has(slot) !== (inOne || inOther)
          )
            expect.fail(`slot ${slot}`);
        }
        expect(less.with(right).equals(more)).toBe(true);
        expect(left.size).toBe(every.filter((slot) => left.has(slot)).length);
      }),
      { numRuns: effort(40) },
    );
  });

  it("refuses what is no range of slots", () => {
    expect(() => SlotSet.of([[5, 4]])).toThrow(/5-4/);
    expect(() => SlotSet.of([[0, slotCount]])).toThrow(/not a range/);
  });
});

describe("a split", () => {
  test("gives slots to one new shard, and leaves all others where they are", () => {
    const splits = fc.array(fc.tuple(fc.nat(), anySlots), { minLength: 1, maxLength: 8 });
    fc.assert(
      fc.property(fc.integer({ min: 1, max: 5 }), splits, (count, all) => {
        let map = ShardMap.even(count);
        for (const [which, ranges] of all) {
          const shard = map.shards[which % map.shards.length] as number;
          const leaving = map.slotsOf(shard).without(SlotSet.of(ranges));
          if (map.refusalOfSplit(shard, leaving) !== undefined) continue;
          const announced = map.announce(shard, leaving);
          const child = map.nextShard;
          expect(announced.ranges).toEqual(map.ranges);
          expect(announced.refusalOfSplit(shard, leaving)).toMatch(/being split/);
          const after = announced.divide(child);
          for (const slot of every) {
            if (after.shardOf(slot) !== (leaving.has(slot) ? child : map.shardOf(slot))) expect.fail(`slot ${slot}`);
          }
          expect(after.epoch).toBe(map.epoch + 1);
          expect([after.epochOf(shard), after.epochOf(child)]).toEqual([
            map.epochOf(shard) + 1,
            map.epochOf(shard) + 1,
          ]);
          expect(after.nextShard).toBe(child + 1);
          expect(after.divide(child)).toBe(after);
          map = after;
        }
      }),
      { numRuns: effort(30) },
    );
  });

  it("can cut out a single slot, and is refused where a half would be empty or slots belong to another shard", () => {
    const map = ShardMap.even(2);
    expect(
      map
        .announce(0, SlotSet.of([[7, 7]]))
        .divide(2)
        .ranges.slice(0, 3),
    ).toEqual([
      { shard: 0, first: 0, last: 6 },
      { shard: 2, first: 7, last: 7 },
      { shard: 0, first: 8, last: 8_191 },
    ]);
    expect(map.refusalOfSplit(0, SlotSet.of([]))).toMatch(/some, but not all, of the slots/);
    expect(map.refusalOfSplit(1, map.slotsOf(1))).toMatch(/some, but not all, of the slots/);
    expect(map.announce(0, map.slotsOf(0)).divide(2).shards).toEqual([0, 1, 2]);
    expect(map.refusalOfSplit(0, SlotSet.of([[8_000, 9_000]]))).toMatch(
      /does not have slot 8192, which belongs to shard 1/,
    );
    const single = map.announce(0, SlotSet.of([[7, 7]])).divide(2);
    expect(single.refusalOfSplit(2, single.slotsOf(2))).toMatch(/only one slot/);
    expect(map.refusalOfSplit(4, SlotSet.of([[1, 1]]))).toMatch(/no shard 4/);
    expect(ShardMap.even(shardsMax).refusalOfSplit(0, SlotSet.of([[1, 1]]))).toMatch(/at most/);
  });

  it("of two shards at once keeps their numbers apart, whichever is first", () => {
    const half = SlotSet.of([[0, 9]]);
    const other = SlotSet.of([[9_000, 9_009]]);
    const both = ShardMap.even(2).announce(0, half).announce(1, other);
    expect(both.splits.map(({ shard, child }) => [shard, child])).toEqual([
      [0, 2],
      [1, 3],
    ]);
    expect(both.divide(3).divide(2).ranges).toEqual(both.divide(2).divide(3).ranges);
  });
});
