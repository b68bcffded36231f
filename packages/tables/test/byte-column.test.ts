/**
 * Compares byte strings in slabs with plain ones: after any operations, both have the same content and the same hash.
 */
import fc from "fast-check";
import { effort } from "@quipu/processes/testing";
import { expect, test } from "vitest";
import { ContentHash } from "../src/common/hash.ts";
import { ByteColumn } from "../src/storage/byte-column.ts";

const bytes = fc.oneof(
  fc.uint8Array({ maxLength: 20 }),
  fc.integer({ min: 500, max: 530 }).map((length) => new Uint8Array(length).fill(length & 0xff)),
);

function hashOf(feed: (hash: ContentHash) => void): readonly number[] {
  const hash = new ContentHash();
  hash.start(1);
  feed(hash);
  hash.finish();
  return [hash.low, hash.high];
}

test("a column of byte strings holds what plain ones would", () => {
  const property = fc.property(fc.array(fc.tuple(fc.nat(30), bytes), { maxLength: 200 }), (list) => {
    const column = new ByteColumn();
    const plain = new Map<number, Uint8Array>();
    for (const [id, value] of list) {
      if (plain.delete(id)) column.delete(id);
      else {
        column.set(id, value);
        plain.set(id, value.slice());
        value.fill(0xee);
      }
      for (const each of [id, 30 - id]) expect(column.lengthOf(each)).toBe(plain.get(each)?.length ?? -1);
    }
    for (const [id, value] of plain) {
      expect(column.get(id)).toEqual(value);
      expect(hashOf((hash) => column.hash(id, hash))).toEqual(hashOf((hash) => hash.constant(value)));
    }
  });
  fc.assert(property, { numRuns: effort(300) });
});
