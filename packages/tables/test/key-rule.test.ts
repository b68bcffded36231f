/** The stored form of the rule for one key. */
import { int64Max } from "@quipu/core";
import { expect, test } from "vitest";
import { fromDayMax, packKeyRule, unpackKeyRule } from "../src/rules/key-rule.ts";

test("a rule is read as it was written, on both sides of each limit of the packed form", () => {
  const maxima = [undefined, null, -1, 0, 2 ** 37 - 3, 2 ** 37 - 2, 2 ** 37, 9e15, 9e15 + 1, int64Max];
  for (const minimum of [undefined, null, 0, -1])
    for (const maximum of maxima)
      for (const fromDay of [undefined, 0, 10_956, 10_957, 43_723, 43_724, fromDayMax]) {
        const stored = packKeyRule({ minimum, maximum, fromDay });
        expect(typeof stored === "object" || Number.isSafeInteger(stored)).toBe(true);
        expect(unpackKeyRule(stored)).toEqual({ minimum, maximum, fromDay });
      }
});

test("a budget in millionths with a billing day needs no object", () => {
  for (const maximum of [99_999_990_000, 5_000_000_000_000])
    expect(packKeyRule({ minimum: 0, maximum, fromDay: 20_835 })).toBeTypeOf("number");
});
