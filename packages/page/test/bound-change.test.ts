/** The requests that the dialog for bounds sends to the server. */
import { expect, test } from "vitest";
import { type BoundChoice, boundsChange, wholeNumber } from "../src/bound-change.ts";
import { integer } from "../src/format.ts";

const at = (text: string): BoundChoice => ({ text, isNone: false });
const none: BoundChoice = { text: "", isNone: true };

test("an empty field returns to the rule; no bound at all is a choice of its own", () => {
  const before = { min: at("30"), max: none };
  expect(boundsChange(before, { ...before, min: at(" ") })).toEqual({ words: ["MIN", "RULE"], body: { min: "rule" } });
  expect(boundsChange(before, { ...before, min: none })).toEqual({ words: ["MIN", "NONE"], body: { min: null } });
  expect(boundsChange(before, { min: at("5"), max: at("1 000") })).toEqual({
    words: ["MIN", "5", "MAX", "1000"],
    body: { min: "5", max: "1000" },
  });
  // A bound that looks the same goes on following its rule.
  expect(boundsChange(before, { ...before, min: at("030") })).toBeUndefined();
});

test("numbers are accepted as the page writes them; others get a reason", () => {
  for (const text of ["-9223372036854775808", "9223372036854775807"]) expect(wholeNumber(integer(text))).toBe(text);
  expect(wholeNumber(" \u22125 ")).toBe("-5");
  expect(() => wholeNumber("1.5")).toThrow('"1.5" is not an integer. Enter digits, such as 1000');
  expect(() => wholeNumber("9223372036854775808")).toThrow("too large");
});
