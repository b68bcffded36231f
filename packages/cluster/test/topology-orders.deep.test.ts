/** In every order of events, the topology stays safe and can come to rest. */
import { expect, test } from "vitest";
import { explore, requests } from "./topology-model.ts";

const { drains, merges, moves, removals, splits, switches } = requests;

test.each([
  ["any two requests", 96_304, [1, 2, 3], Object.values(requests).flat(), 2, 0],
  ["two removals or moves, and a crash", 24_007, [1, 2, 3], [...removals, ...moves], 2, 1],
  ["two requests about a shard, and a crash", 19_212, [1, 2, 3], [...moves, ...splits, ...switches, ...merges], 2, 1],
  ["three removals or moves", 14_346, [1, 2, 3], [...removals, ...moves], 3, 0],
  ["three moves, splits or switches", 19_348, [1, 2, 3], [...moves, ...splits, ...switches], 3, 0],
  ["three moves, splits or merges", 12_112, [1, 2, 3], [...splits, ...merges, ...moves], 3, 0],
  ["two requests while one node has all data", 35_696, [1], [...removals, ...drains, ...switches, ...moves], 2, 0],
])("%s: %i states", { timeout: 300_000 }, (_, states, founders, chosen, requestsMax, crashesMax) => {
  expect(explore({ founders, requests: chosen, requestsMax, crashesMax })).toBe(states);
});
