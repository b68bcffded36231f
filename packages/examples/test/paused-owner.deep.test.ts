/** `npm run demo -- --paused-owner` with real processes that are paused. */
import { afterAll, expect, test } from "vitest";
import { DemoResources } from "../src/demo.ts";
import { runPausedOwner } from "../src/paused-owner.ts";

const resources = new DemoResources();
afterAll(() => resources.dispose());

test("a paused owner of a plain lock destroys a payment, and one with a fence does not", async () => {
  let said = "";
  const result = await runPausedOwner({ write: (text) => (said += text) }, resources);
  expect(result).toEqual({ plain: 750, fenced: 350, expected: 350 });
  expect(said).toMatch(/anna +writes 750 and is rejected: FENCED token \d+ does not currently hold the lock account/);
});
