/** What a node says of its shards before it has opened them. */
import { CellNode } from "@quipu/cluster";
import { expect, test } from "vitest";
import { isLedBy } from "../src/cell/backup-source.ts";

test("a node that has not opened its logs leads nothing", () => {
  // It uses its options only when it starts.
  const node = new CellNode({} as ConstructorParameters<typeof CellNode>[0]);
  expect(isLedBy(node, 7, 0)).toBe(false);
});
