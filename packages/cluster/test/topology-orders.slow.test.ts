/** In every order of events, the topology stays safe and can come to rest. The deep test has larger scenarios. */
import { expect, test } from "vitest";
import { explore, recovery, requests } from "./topology-model.ts";

const { drains, merges, moves, removals, splits, switches } = requests;

test.each([
  ["any request, and a crash", 4_978, Object.values(requests).flat(), 1, 1],
  ["two removals or moves", 4_016, [...removals, ...moves], 2, 0],
  ["two drains or moves", 3_721, [...drains, ...moves], 2, 0],
  ["two moves, splits or switches", 2_578, [...moves, ...splits, ...switches], 2, 0],
  ["a recovery beside a drain or a removal", 2_070, [recovery, ...drains.slice(0, 1), ...removals.slice(0, 1)], 2, 0],
  [
    "a recovery beside a move, split, merge or switch",
    5_112,
    [recovery, ...[moves, splits, merges, switches].flatMap(([first]) => first ?? [])],
    2,
    0,
  ],
])("%s: %i states", (_, states, chosen, requestsMax, crashesMax) => {
  expect(explore({ founders: [1, 2, 3], requests: chosen, requestsMax, crashesMax })).toBe(states);
});
