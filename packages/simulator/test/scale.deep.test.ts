/** The work of a node hardly grows with its cluster, if clients ask the leaders (docs/design/scale.md). */
import { expect, test } from "vitest";
import { additionsPerSecond, CountedCluster, countNames } from "../src/testing/mod.ts";

/** A hundred nodes take minutes, so only `npm run test:all` runs them. */
const nodes = process.env["TEST_ALL"] === "1" ? 100 : 30;

async function countsAt(size: number) {
  const cluster = new CountedCluster(size);
  await cluster.form();
  return await cluster.measure("leader");
}

test(`each count for a node is at most 1.5 times as high at ${nodes} nodes as at 10`, async () => {
  const small = await countsAt(10);
  const large = await countsAt(nodes);

  // Nearly every addition has a record of its own, which three replicas sync.
  expect(small.syncs.mean).toBeGreaterThan(2.5 * additionsPerSecond);
  for (const name of countNames) {
    expect(small[name].mean, name).toBeGreaterThan(0);
    expect.soft(large[name].mean / small[name].mean, name).toBeLessThanOrEqual(1.5);
  }
});
