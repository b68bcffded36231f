/** The room that a merge of all files of a state asks for. */
import { expect, test } from "vitest";
import { mergedBytesOf } from "../src/checkpoint/merge-policy.ts";

const file = (entries: number, entryBytes: number) => ({ name: "", entries, bytes: entries * entryBytes });

test("new keys need room besides the old ones", () => {
  expect(mergedBytesOf([file(1000, 12), file(1000, 12)], 2000 * 69)).toBe(24_000);
});

test.each([
  { kind: "counters", diskBytes: 12, memoryBytes: 69 },
  { kind: "strings", diskBytes: 900, memoryBytes: 1100 },
])("deleted $kind need none, so that deleting frees a nearly full disk", ({ diskBytes, memoryBytes }) => {
  const bytes = mergedBytesOf([file(1000, diskBytes), file(900, 5)], 100 * memoryBytes);
  expect(bytes).toBeGreaterThanOrEqual(100 * diskBytes);
  expect(bytes).toBeLessThan(130 * diskBytes);
});
