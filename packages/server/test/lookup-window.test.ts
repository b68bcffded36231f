/** The window of a connection's idempotency keys and holds. */
import { expect, test } from "vitest";
import { LookupWindow } from "../src/resp/base/lookup-window.ts";

/** Fills the window once for each of `lookupMs`, the time of a lookup. Returns the numbers of commands that it took. */
function sizes(perCommand: number, lookupMs: readonly number[]): readonly number[] {
  let [nowMs, settled] = [0, 0];
  const window = new LookupWindow({ monotonicMs: () => nowMs });
  return lookupMs.map((ms) => {
    let pending = 0;
    for (; !window.isFull(pending, settled); pending++) window.perCommand = perCommand;
    nowMs += pending * perCommand * ms;
    settled += pending;
    return pending;
  });
}

test("grows while replies are fast, shrinks when they are slow, and grows again", () => {
  expect(sizes(1, [0, 0, 0, 0.25, 5, 5, 0, 0])).toEqual([1_024, 2_048, 4_096, 4_096, 800, 512, 512, 1_024]);
});

test("counts each hold of a batch, and always admits one command", () => {
  expect(sizes(1_000, [1, 1])).toEqual([2, 1]);
});
