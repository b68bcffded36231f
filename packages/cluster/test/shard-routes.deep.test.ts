/** The larger scenarios of shard-routes.slow.test.ts. */
import { expect, test } from "vitest";
import { explore, type Scenario } from "./node-model.ts";
import { scenarios } from "./node-scenarios.ts";

test.each([
  ["a split of a child", 9_506],
  ["a split of a child and a crash or a snapshot", 21_764],
  ["a merge and any fault", 19_841],
  ["a child that is merged back", 10_507],
  ["a split whose parent or child moves", 34_023],
])("%s: all %i states are safe, and can come to rest", { timeout: 120_000 }, (name, states) => {
  expect(explore(scenarios[name] as Scenario)).toBe(states);
});
