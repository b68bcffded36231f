/** `npm run check` refuses assertions that cite no invariant of a design page, and numbers with two meanings. */
import { expect, test } from "vitest";
import { checkInvariants } from "../tidy-invariants.ts";

const check = (more: Readonly<Record<string, string>>): readonly string[] =>
  checkInvariants(new Map(Object.entries({ "a.md": "- **A1.** One.\n- **A2.** Two, unlike A3.", ...more })));

test("assertions may cite the defined numbers in both forms", () => {
  expect(check({ "x.ts": 'invariant(ok, "A1, one");\ninvariant(ok, `A2: ${two}`);' })).toEqual([]);
});

test.each([
  [{ "x.ts": '\ninvariant(ok, "A3, three");' }, "x.ts:2: no design page defines A3"],
  [{ "x.ts": "invariant(ok, `A12: ${twelve}`);" }, "x.ts:1: no design page defines A12"],
  [{ "b.md": "- **A2.** Another." }, "b.md:1: A2 is defined twice"],
  [{ "b.md": "- **A3.** Three." }, "b.md:1: the letter of A3 belongs to a.md"],
])("%j is refused", (more, line) => {
  expect(check(more)).toEqual([line]);
});
