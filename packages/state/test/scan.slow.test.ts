/**
 * Tests that SCAN can stop within a slot and continue on any replica, whatever keys were added or removed meanwhile.
 */
import { SeededRandom } from "@quipu/core";
import { sample } from "@quipu/processes/testing";
import { keySlot } from "@quipu/routing";
import { scanCursor, scanCursorEnd, slotOfCursor } from "@quipu/tables/storage/slot-lists";
import { describe, expect, test } from "vitest";
import { slotPageKeys } from "../src/access/key-search.ts";
import { CounterMachine } from "../src/machine/machine.ts";
import { pageBytesMax } from "../src/operations/databases.ts";
import type { ReadOperation } from "../src/operations/operations.ts";
import type { Command } from "../src/record/command.ts";
import { bytes, plain, type Plain } from "./bench.ts";
import { Feed } from "./support/harness.ts";

const names = (from: number, to: number): string[] => Array.from({ length: to - from }, (_, i) => `{t}${from + i}`);
const adds = (keys: readonly string[], database = 0): Command[] =>
  keys.map((key) => ({ type: "add", database, key: bytes(key), delta: 1 }));
const deletion = (keys: readonly string[]): Command => ({ type: "delete", database: 0, keys: keys.map(bytes) });

interface Page {
  readonly cursor: number;
  readonly keys: readonly string[];
}

function pageOf(machine: CounterMachine, cursor: number, count = 10, pattern: string | null = null): Page {
  const matching = pattern === null ? null : bytes(pattern);
  const operation: ReadOperation = { type: "scan", database: 0, cursor, count, pattern: matching };
  const [next, keys] = plain(machine.read(operation)) as readonly [Plain, readonly string[]];
  return { cursor: Number(next), keys };
}

/** Another process with the same state: other tables, filled in another order. */
function replicaOf(machine: CounterMachine): CounterMachine {
  const replica = new CounterMachine({ seed: 12_345 });
  for (const { key, value } of [...machine.snapshot()].reverse()) replica.loadEntry(key, value);
  replica.finishLoad("snapshot");
  return replica;
}

/** All pages; `between` runs before each next one, and says which machine answers it. */
function walk(machine: CounterMachine, between: () => CounterMachine = () => machine, count = 10): Page[] {
  const pages: Page[] = [];
  let answering = machine;
  do {
    pages.push(pageOf(answering, pages.at(-1)?.cursor ?? 0, count));
    answering = between();
  } while (pages.at(-1)?.cursor !== 0);
  return pages;
}

describe("a slot with many keys", () => {
  test("is answered in pages, each key once, and cursors fit a double", () => {
    const feed = new Feed();
    feed.apply(adds([...names(0, 10_000), "a", "b"]), 1);
    const pages = walk(feed.machine);
    expect(Math.max(...pages.map(({ keys }) => keys.length))).toBeLessThanOrEqual(slotPageKeys + 10);
    expect(pages.flatMap(({ keys }) => keys).toSorted()).toEqual([...names(0, 10_000), "a", "b"].toSorted());
    for (const { cursor } of pages) expect(Number.isSafeInteger(cursor)).toBe(true);
    expect(Math.max(...walk(feed.machine, undefined, 5_000).map(({ keys }) => keys.length))).toBe(5_000);
  });

  test("pages end where they always did: replicas of other versions may have answered the same SCAN within a transaction", () => {
    const feed = new Feed();
    feed.apply(adds(names(0, 5_000)), 1);
    const cursors = [512, 1_000, 2_000].map((count) =>
      walk(feed.machine, undefined, count).map(({ cursor }) => cursor),
    );
    expect(cursors).toEqual([
      [
        7178659741203, 14758539263507, 22456257740307, 29465651396115, 36905278422547, 43881670278675, 51149383089683,
        57824341540371, 64966600834579, 0,
      ],
      [14307697098259, 28776365030931, 42885416549907, 56585516105235, 15892, 0],
      [28776365030931, 56585516105235, 0],
    ]);
  });

  test("every replica gives the same pages, and takes up the walk of another", () => {
    const feed = new Feed();
    feed.apply(adds(names(0, 5_000)), 1);
    feed.apply([deletion(names(100, 4_000))], 2);
    const replica = replicaOf(feed.machine);
    const pages = walk(feed.machine);
    expect(pages.length).toBeGreaterThan(1);
    expect(walk(replica)).toEqual(pages);
    let turns = 0;
    expect(walk(feed.machine, () => (turns++ % 2 === 0 ? replica : feed.machine))).toEqual(pages);
    for (const choice of [0, keySlot(bytes("{t}")) + 16_384 * 200_000]) {
      const operation: ReadOperation = { type: "randomKey", database: 0, choice };
      expect(replica.read(operation)).toEqual(feed.machine.read(operation));
    }
  });

  test.each(sample([1, 2, 3]))("finds what is there all the time, while others come and go (seed %i)", (seed) => {
    const random = new SeededRandom(seed);
    const feed = new Feed();
    const staying = names(0, 3_000);
    feed.apply(adds([...staying, ...names(3_000, 6_000)]), 1);
    let [oldest, newest] = [3_000, 6_000];
    const pages = walk(feed.machine, () => {
      const [gone, come] = [random.uint32() % 400, random.uint32() % 3_000];
      if (gone > 0) feed.apply([deletion(names(oldest, Math.min(oldest + gone, newest)))], 2);
      oldest = Math.min(oldest + gone, newest);
      if (newest < 20_000) feed.apply(adds(names(newest, newest + come)), 2);
      if (newest < 20_000) newest += come;
      return random.uint32() % 8 === 0 ? replicaOf(feed.machine) : feed.machine;
    });
    const found = pages.flatMap(({ keys }) => keys);
    const once = new Set(found);
    expect(once.size).toBe(found.length);
    expect(staying.filter((key) => !once.has(key))).toEqual([]);
  });

  test("ends when all its keys are gone, and begins anew", () => {
    const feed = new Feed();
    for (let round = 0; round < 3; round++) {
      feed.apply(adds(names(0, 2_000)), 1);
      expect(walk(feed.machine).flatMap(({ keys }) => keys)).toHaveLength(2_000);
      feed.apply([deletion(names(0, 2_000))], 1);
      expect(pageOf(feed.machine, 0)).toEqual({ cursor: 0, keys: [] });
    }
  });

  test("keys of another database in the slot cost nothing", () => {
    const feed = new Feed();
    feed.apply([...adds(names(0, 2_000), 3), ...adds(["{t}mine"])], 1);
    expect(pageOf(feed.machine, 0)).toEqual({ cursor: 0, keys: ["{t}mine"] });
    expect(feed.machine.keysInSlot(3, keySlot(bytes("{t}")))).toBe(2_000);
    expect(feed.machine.keysInSlot(0, keySlot(bytes("{t}")))).toBe(1);
  });
});

test("long keys end a page: the walk gets through them, whatever its COUNT", () => {
  const feed = new Feed();
  const long = names(0, 100).map((name) => name + "x".repeat(60_000));
  feed.apply(adds(long), 1);
  const pages = walk(feed.machine, undefined, 100_000);
  expect(pages.flatMap(({ keys }) => keys).toSorted()).toEqual(long.toSorted());
  for (const { keys } of pages) expect(keys.join("").length).toBeLessThanOrEqual(pageBytesMax);
});

test("an answer that may hold less than one key is refused, one that holds a few gets on", () => {
  const [narrow, wide] = [
    new Feed(new CounterMachine({ readBytesMax: 5 })),
    new Feed(new CounterMachine({ readBytesMax: 40 })),
  ];
  for (const feed of [narrow, wide]) feed.apply(adds(names(0, 9)), 1);
  expect(narrow.machine.read({ type: "scan", database: 0, cursor: 0, count: 9, pattern: null })).toMatchObject({
    code: "VALUE_TOO_LARGE",
  });
  expect(walk(wide.machine).flatMap(({ keys }) => keys)).toHaveLength(9);
});

test("cursors: the beginning of a slot is its number, behind the last there is nothing", () => {
  expect(scanCursor(7, 0)).toBe(7);
  expect(slotOfCursor(scanCursor(16_383, 2 ** 32 - 1))).toBe(16_383);
  expect([scanCursor(16_383, 2 ** 32), scanCursor(16_384, 0)]).toEqual([scanCursorEnd, scanCursorEnd]);
  const feed = new Feed();
  feed.apply(adds(["a"]), 1);
  for (const cursor of [scanCursorEnd, 2 ** 52]) expect(pageOf(feed.machine, cursor)).toEqual({ cursor: 0, keys: [] });
});
