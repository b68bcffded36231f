/** The copy of a log that a snapshot replaces has its holes where the log had them, and a limited size. */
import { expect, test } from "vitest";
import { ReplacedLogs } from "../src/shards/replaced-logs.ts";

/** Returns ten bytes for each position, which tell that position. */
const run = (first, last) => ({
  type: "records",
  first,
  records: Array.from({ length: last - first + 1 }, (_, index) => new Uint8Array(10).fill(first + index)),
});

/** Copies a log that delivers these, and returns the position from which it was read. */
function copy(logs, shard, deliveries, end) {
  let reader;
  let start;
  const read = (from, onDelivery) => {
    start = from;
    reader = onDelivery;
    return { close: () => (reader = undefined) };
  };
  expect(logs.copy(shard, { read }, end)).toBe(false);
  for (const delivery of deliveries) reader?.(delivery);
  expect(logs.copy(shard, { read }, end)).toBe(true);
  expect(reader).toBeUndefined();
  return start;
}

test("a read ends at a hole or at its size, and skips no record of the copy or the log", () => {
  const logs = new ReplacedLogs(1_000);
  const gap = (trimmedUpTo) => ({ type: "gap", trimmedUpTo });
  copy(logs, 0, [gap(2), run(3, 5), run(6, 7), gap(9), run(10, 11)], 11);
  expect(logs.read(0, 1, 20, 100)).toEqual({ deliveries: [], trimmedUpTo: 2 });
  expect(logs.read(0, 4, 20, 100)).toEqual({ deliveries: [run(4, 5), run(6, 7)] });
  expect(logs.read(0, 4, 20, 1)).toEqual({ deliveries: [run(4, 5)] });
  expect(logs.read(0, 8, 20, 100)).toEqual({ deliveries: [], trimmedUpTo: 9 });
  expect(logs.read(0, 8, 8, 100)).toEqual({ deliveries: [], trimmedUpTo: 8 });
  expect(logs.read(0, 12, 20, 100)).toEqual({ deliveries: [], trimmedUpTo: 20 });
});

test("positions without records are no hole", () => {
  const logs = new ReplacedLogs(1_000);
  copy(logs, 0, [run(2, 3), run(6, 7)], 7);
  expect(logs.read(0, 1, 20, 100)).toEqual({ deliveries: [run(2, 3), run(6, 7)] });
  expect(logs.read(0, 5, 20, 100)).toEqual({ deliveries: [run(6, 7)] });
});

test("all shards share the room, and archived records take none", () => {
  const logs = new ReplacedLogs(50);
  copy(logs, 0, [run(1, 5), run(6, 9)], 9);
  expect(logs.read(0, 1, 20, 100)).toEqual({ deliveries: [run(1, 5)] });
  expect(logs.copy(1, { read: expect.unreachable }, 9)).toBe(true);
  logs.release(0, 5);
  logs.release(1, 7);
  expect(copy(logs, 1, [run(8, 9)], 9)).toBe(8);
  logs.drop();
  expect(logs.read(1, 8, 20, 100)).toEqual({ deliveries: [], trimmedUpTo: 20 });
});
