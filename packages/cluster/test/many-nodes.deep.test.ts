/** The messages of an idle cluster grow with its nodes, not with the pairs of them. */
import { expect, test } from "vitest";
import { idleTraffic } from "./many-nodes.ts";

test("20 nodes say little more per node than 10", async () => {
  const ten = await idleTraffic(10);
  const twenty = await idleTraffic(20);
  expect([ten.voters, twenty.voters]).toEqual([5, 5]);
  // With a message from each node to each other one, it would be 2.1.
  expect(twenty.all / 20 / (ten.all / 10)).toBeLessThan(1.3);
});
