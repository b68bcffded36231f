/** Tests what a node reports about its shards before it has opened them. */
import { ClusterNode } from "@quipu/cluster";
import { expect, test } from "vitest";

test("a node that has not opened its logs leads nothing", () => {
  // It uses its options only when it starts.
  const node = new ClusterNode({} as ConstructorParameters<typeof ClusterNode>[0]);
  expect(node.leads(0)).toBe(false);
});
