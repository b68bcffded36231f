/** `npm run demo -- --plans`, at a small size. */
import { expect, onTestFinished, test } from "vitest";
import { DemoResources } from "../src/demo.ts";
import { runPlans } from "../src/plans/run.ts";

test("invoices equal the ledger after killed workers, a killed node and new plans", { timeout: 240_000 }, async () => {
  const resources = new DemoResources();
  onTestFinished(() => resources.dispose());
  const options = { customers: 100, shards: 3, seed: 1, output: { write: () => true } };
  const { faults, counts, upgrades, crashed, invoices, events } = await runPlans(options, resources);
  expect(faults).toEqual([]);
  expect(events).toHaveLength(6);
  const paying = invoices.filter(({ paid }) => paid > 0).length;
  for (const [what, count] of Object.entries({ ...counts, upgrades, paying, delivered: crashed.delivered }))
    expect(count, what).toBeGreaterThan(0);
});
