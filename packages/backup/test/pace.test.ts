/** A backup spares the clients of a busy node, and is fast on an idle one. */
import { expect, test } from "vitest";
import { Pace } from "../src/source/node-source.ts";

test("pages are short and have pauses only while clients send commands", async () => {
  let [nowMs, answered, pauses] = [0, 0, 0];
  const setTimer = (_ms: number, callback: () => void): (() => void) => {
    pauses++;
    callback();
    return () => undefined;
  };
  const pace = new Pace({ monotonicMs: () => nowMs, setTimer }, () => answered);
  const after = async (ms: number, commands: number): Promise<readonly number[]> => {
    [nowMs, answered, pauses] = [nowMs + ms, answered + commands, 0];
    await pace.afterPage();
    return [pace.pageLength, pauses];
  };
  expect(await after(100, 1_000)).toEqual([32, 1]);
  expect(await after(1_000, 1)).toEqual([500, 0]);
  // Long pages have slowed the clients down to a few batches. They still count.
  await after(50, 4);
  await after(50, 4);
  expect(await after(50, 4)).toEqual([32, 1]);
  expect(await after(100, 0)).toEqual([32, 1]);
});
