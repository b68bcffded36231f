/**
 * The order of KEYS and SCAN is stored with some commands, so it has to be that of the bytes, whatever the keys have in
 * common.
 */
import fc from "fast-check";
import { effort } from "@quipu/processes/testing";
import { compareBytes } from "@quipu/tables/common/store-key";
import { expect, test } from "vitest";
import { sortBytes } from "../src/common/sort-bytes.ts";

/**
 * Few different bytes, the lowest and the highest among them: many strings begin alike, end within each other, or are
 * equal.
 */
const piece = fc.uint8Array({ maxLength: 4 }).map((bytes) => bytes.map((byte) => [0, 1, 97, 255][byte % 4] as number));
const string = fc
  .tuple(fc.constantFrom("", "{tag}", "{tag}customer:"), fc.array(piece, { maxLength: 6 }))
  .map(([beginning, pieces]) =>
    Uint8Array.from([...new TextEncoder().encode(beginning), ...pieces.flatMap((one) => [...one])]),
  );

test("strings are sorted as by comparing their bytes", () => {
  fc.assert(
    fc.property(fc.array(string, { minLength: 0, maxLength: 200, size: "max" }), (strings) => {
      expect(sortBytes([...strings])).toEqual(strings.toSorted(compareBytes));
    }),
    { seed: 1, numRuns: effort(200) },
  );
});

test("strings that are all beginnings of each other", () => {
  const strings = Array.from({ length: 3_000 }, (_, length) => new Uint8Array((length * 7) % 3_000));
  expect(sortBytes(strings).map(({ length }) => length)).toEqual(Array.from(strings.keys()));
});
