/** The status shows the limits that the node's replicas use. */
import { expect, test } from "vitest";
import { nodeStatus } from "../src/node/node-status.ts";

test.each([
  [undefined, 2],
  [{ nodes: [{}] }, 2],
  [{ nodes: [{}, {}, {}] }, 1],
  [{ nodes: [{}], datastore: "postgres://database" }, 4],
])("in the cluster %j, %i records are in flight", (cluster, records) => {
  const parts = { promotion: {}, settings: {}, outlets: {}, monitor: {}, capacity: {} };
  const sources = { ...parts, runtime: { status: () => ({ cluster }) } };
  expect(nodeStatus(sources as never, "serving", false).limits["recordsInFlightMax"]).toBe(records);
});
