/** The cache of a log's newest records. */
import { expect, test } from "vitest";
import { RecordWindow } from "../src/record-window.ts";

test("small batches don't fill the window up to its size in bytes", () => {
  const window = new RecordWindow(4 * 1024 * 1024);
  for (let first = 1; first < 20_000; first += 2) window.push(first, [Uint8Array.of(1), Uint8Array.of(2)]);
  expect(window.first).toBe(20_001 - 2 * 128);
  expect(window.batchFrom(20_000)).toEqual([Uint8Array.of(2)]);
  for (const from of [20_000 - 2 * 128, 20_001]) expect(window.batchFrom(from)).toBeUndefined();
});
