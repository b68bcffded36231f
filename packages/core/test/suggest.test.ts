/** Suggestions for a mistyped setting. */
import { expect, test } from "vitest";
import { suggestion } from "../src/suggest.ts";

test("a typing error gets a suggestion, a different word does not", () => {
  const known = ["resp-port", "http-port", "data"];
  expect(suggestion("resp-prot", known)).toBe("; did you mean resp-port?");
  expect(suggestion("dta", known)).toBe("; did you mean data?");
  expect(suggestion("retention", known)).toBe("");
  expect(suggestion("", known)).toBe("");
});
