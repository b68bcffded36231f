/** Deliberate bugs of a cell: what several test files share of demanding that each is caught. */
import { env } from "node:process";
import { expect, test } from "vitest";
import { cellMutationCases, runCellMutation } from "../src/mod.ts";

/** Several times what each needs (docs/testing.md). */
const seedsMax = 150;
const files = 2;

/**
 * These need many seeds, so only `npm run test:all` runs them. A chunk of an earlier snapshot does harm only where it comes late, and
 * its member fetches another one at that moment.
 */
const slow: readonly string[] = ["snapshot-chunk-unchecked"];
const runsAll = env["TEST_ALL"] === "1";

/** Every second case, from `file` (0 or 1) on. */
export function cellMutationTests(file: number): void {
  const chosen = cellMutationCases.filter(({ name }) => runsAll || !slow.includes(name));
  test.each(chosen.filter((_, i) => i % files === file))("$name is caught", async (mutation) => {
    const { caughtBy, message } = await runCellMutation(mutation, seedsMax);
    expect(caughtBy, message).toBeDefined();
  });

  // These runs go to their end, so they take as long as all of the above. Only `npm run test:all` has that time.
  if (!runsAll) return;
  // Many mutations have the same settings, and so the same run without them.
  const distinct = new Map(chosen.map((each) => [JSON.stringify(each.swarm), each]));
  test.each([...distinct.values()].filter((_, i) => i % files === file))(
    "the settings of $name hold without a mutation",
    async ({ name, swarm }) => {
      const { caughtBy, message } = await runCellMutation({ name, swarm, mutations: {} }, 1, 1);
      expect(caughtBy, message).toBeUndefined();
    },
  );
}
