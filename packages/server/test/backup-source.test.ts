/** Tests what a node reports about its shards before it has opened them. */
import { ClusterNode } from "@quipu/cluster";
import { expect, test } from "vitest";
import { isLedBy } from "../src/cluster/cluster-runtime.ts";

test("a node that has not opened its logs leads nothing", () => {
  // It uses its options only when it starts.
  const node = new ClusterNode({} as ConstructorParameters<typeof ClusterNode>[0]);
  expect(isLedBy(node, 7, 0)).toBe(false);
});
