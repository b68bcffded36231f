import { ShardMap, SlotSet } from "@quipu/routing";
import { expect, test } from "vitest";
import { fromStoredMap, type StoredMap, toStoredMap } from "../src/metadata/stored-map.ts";

test("a map comes back from its bytes with its epochs, its announced splits and the next number", () => {
  const bootstrapped = ShardMap.even(3);
  expect(toStoredMap(bootstrapped)).toEqual({
    epoch: 1,
    ranges: bootstrapped.ranges.map((range) => Object.values(range)),
  });
  const split = bootstrapped.announce(1, SlotSet.of([[6_000, 6_000]])).announce(0, SlotSet.of([[0, 99]]));
  for (const map of [bootstrapped, split, split.divide(3), split.divide(4).divide(3)]) {
    const again = fromStoredMap(JSON.parse(JSON.stringify(toStoredMap(map))) as StoredMap);
    expect(toStoredMap(again)).toEqual(toStoredMap(map));
    expect([again.nextShard, again.epochs]).toEqual([map.nextShard, map.epochs]);
    expect(again.splits.map(({ leaving }) => leaving.ranges)).toEqual(map.splits.map(({ leaving }) => leaving.ranges));
  }
});
