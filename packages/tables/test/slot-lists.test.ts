/** Tests the lists that link the keys of a slot, or the fields of a hash. */
import { expect, test } from "vitest";
import { ByteTable, ownerField } from "../src/storage/byte-table.ts";
import { positionEnd, SlotLists } from "../src/storage/slot-lists.ts";

test("a list that nothing was added to is empty, even beyond the initial lists", () => {
  const table = new ByteTable(1, 2, 2);
  const lists = new SlotLists(table, ownerField, ownerField + 1, 0);
  const found: number[] = [];
  expect(lists.collect(7, 0, found)).toBe(positionEnd);
  expect([found, lists.idsOf(7), lists.sizeOf(7)]).toEqual([[], [], 0]);
});
