/** NumberMap against a `Map` as the model: both have the same content after any operations. */
import { effort } from "@quipu/processes/testing";
import fc from "fast-check";
import { expect, test } from "vitest";
import { NumberMap } from "../src/number-map.ts";

/** Small, negative, and beyond 32 bits; some with the same low bits. */
const keys = fc.oneof(
  fc.integer({ min: -40, max: 40 }),
  fc.nat(20).map((n) => n * 2 ** 32),
  fc.nat(20).map((n) => n * 1024 + 2 ** 40),
);
const actions = fc.array(fc.tuple(fc.constantFrom("set", "set", "delete"), keys), { maxLength: 400 });

test("a map of numbers holds what a Map would", () => {
  const property = fc.property(actions, (list) => {
    const map = new NumberMap<string>();
    const plain = new Map<number, string>();
    for (const [index, [type, key]] of list.entries()) {
      if (type === "set") {
        map.set(key, `value ${index}`);
        plain.set(key, `value ${index}`);
      } else expect(map.delete(key)).toBe(plain.delete(key));
      expect(map.get(key)).toBe(plain.get(key));
      expect(map.size).toBe(plain.size);
    }
    expect([...map.values()].sort()).toEqual([...plain.values()].sort());
    for (const [key, value] of plain) expect(map.get(key)).toBe(value);
  });
  fc.assert(property, { numRuns: effort(500) });
});

test("it grows for many and shrinks behind them", () => {
  const map = new NumberMap<number>();
  for (let round = 0; round < 3; round++) {
    for (let key = 0; key < 20_000; key++) map.set(key * 7, key);
    for (let key = 0; key < 20_000; key++) expect(map.get(key * 7)).toBe(key);
    for (let key = 0; key < 20_000; key++) map.delete(key * 7);
    expect([map.size, ...map.values()]).toEqual([0]);
  }
});
