/** Turns among several writers of one log: recent writers form a ring, and the next one in it goes first. */
import { expect, test } from "vitest";
import { WriterRing } from "../src/engines/external/writer-ring.ts";

const a = 9;
const b = 10;
const c = 200;

test("alone a node never waits; behind another's batch the next in the ring goes at once, the others in turn", () => {
  let nowMs = 0;
  const turns = new WriterRing(b, { monotonicMs: () => nowMs });
  expect(turns.waitMs(10)).toBe(0);
  turns.appended(b);
  expect(turns.waitMs(10)).toBe(0);
  turns.appended(c);
  turns.appended(a);
  expect(turns.waitMs(10)).toBe(0);
  // After its own batch both others come first; after c's only a does.
  turns.appended(b);
  expect(turns.waitMs(10)).toBe(20);
  turns.appended(c);
  expect(turns.waitMs(10)).toBe(10);
  // A writer that misses its turn does not block the others.
  nowMs += 10;
  expect(turns.waitMs(10)).toBe(0);
});

test("a writer that has been silent for long is not waited for", () => {
  let nowMs = 0;
  const turns = new WriterRing(a, { monotonicMs: () => nowMs });
  turns.appended(b);
  nowMs += 1_000;
  turns.appended(a);
  expect(turns.waitMs(10)).toBe(0);
});
