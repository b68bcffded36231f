/** The check of placements lets a shard return to all nodes only if its first move is cancelled in time. */
import { expect, test } from "vitest";
import { PlacementChecker, type TrackedPlacement } from "../src/cluster/placement-checker.ts";
import { Effects } from "../src/effects.ts";

const copying = { phase: "copying", nodes: [1], leaving: [2, 3], reason: "an operator moved it" };
const cancelled = { phase: "everywhere", nodes: [], reason: "an operator canceled its move" };
const settled = [5, 0] as const;

function store(placements: readonly TrackedPlacement[]): void {
  const checker = new PlacementChecker(
    new Effects(),
    () => undefined,
    () => true,
  );
  for (const placement of placements) checker.stored(1, new TextEncoder().encode(JSON.stringify(placement)));
}

test("a first move may be cancelled, also if it has replaced another one, and more than once", () => {
  const placements = [cancelled, copying, { ...copying, nodes: [2], leaving: [1, 3] }, cancelled, copying, cancelled];
  expect(() => store(placements.map((each) => ({ ...each, settled })))).not.toThrow();
});

test.each<readonly [string, readonly TrackedPlacement[]]>([
  ["a return that no operator has asked for", [copying, { ...cancelled, reason: "" }]],
  ["a return after the copy", [copying, { ...copying, phase: "releasing" }, cancelled]],
  ["a return from a second move", [copying, { ...copying, phase: "placed" }, copying, cancelled]],
  ["a return after a node was drained", [{ ...copying, drained: [4] }, cancelled]],
  ["a return that lets nodes delete a group", [copying, { ...cancelled, settled }]],
  ["a shard that settles during its copy", [copying, { ...copying, settled }]],
])("%s is found", (_, placements) => {
  expect(() => store(placements)).toThrow("shard 1");
});
