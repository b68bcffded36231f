/**
 * Remote shards apply commands exactly once, keep their order and read linearizably, while everything around them
 * fails.
 */
import { expect, test } from "vitest";
import { runForwarding } from "./run-forwarding.ts";

test.each([1, 3, 5])("every addition counts once, whatever fails (seed %i)", async (seed) => {
  const { problems, answered } = await runForwarding(seed);
  expect(problems).toEqual([]);
  expect(answered).toBeGreaterThan(200);
});

test("if only hosts die, one at a time, no client sees an error", async () => {
  const { problems, inDoubt, refused, answered } = await runForwarding(7, { forwardersEnd: 0, cuts: 0 });
  expect({ problems, inDoubt, refused }).toEqual({ problems: [], inDoubt: 0, refused: 0 });
  expect(answered).toBeGreaterThan(200);
});
