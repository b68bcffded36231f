/** The stored form of the rule for one key. */
import { int64Max } from "@quipu/core";
import { expect, test } from "vitest";
import { packKeyRule, unpackKeyRule } from "../src/rules/key-rule.ts";

test("a rule is read as it was written, on both sides of each limit of the packed form", () => {
  for (const minimum of [undefined, null, 0, -1])
    for (const maximum of [undefined, null, -1, 0, 2 ** 53 - 3, 2 ** 53 - 2, 2 ** 53 - 1, int64Max]) {
      const stored = packKeyRule({ minimum, maximum });
      expect(typeof stored === "object" || Number.isSafeInteger(stored)).toBe(true);
      expect(unpackKeyRule(stored)).toEqual({ minimum, maximum });
    }
});

test("a budget in millionths needs no object", () => {
  expect(packKeyRule({ minimum: 0, maximum: 5_000_000_000_001 })).toBeTypeOf("number");
});
