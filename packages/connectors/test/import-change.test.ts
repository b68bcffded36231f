/** The change that an import makes for one key, given its value in Redis and its last imported value. */
import { describe, expect, test } from "vitest";
import { changeFor, isLost, type Plan } from "../src/import-export/make-changes.ts";
import { comparePage, Comparison } from "../src/import-export/compare.ts";
import type { Taken } from "../src/import-export/entry-file.ts";
import { isSameSource, lossSince, type ServerMark } from "../src/import-export/redis-source.ts";

const second = 1000;
const readAtMs = 1_000_000;
const plan: Plan = {
  isCopied: true,
  isCounter: () => true,
  mayHaveLost: false,
  readAtMs,
  nowMs: readAtMs + second,
  expiryToleranceMs: 0,
};

const entry = (value: string, expiresAtMs: number | null = null): Taken => ({
  key: Buffer.from("a"),
  value: Buffer.from(value),
  expiresAtMs,
  isLeftAlone: false,
});
const later = readAtMs + 100 * second;
const earlier = readAtMs - second;

describe("change", () => {
  test.each([
    ["the same: nothing", entry("5"), entry("5"), undefined],
    ["more: the difference", entry("7"), entry("5"), { type: "add", delta: 2n }],
    ["less: Redis may have lost it", entry("1"), entry("5"), { type: "keep", before: Buffer.from("5") }],
    ["new and negative: only if Quipu has none", entry("-1"), undefined, { type: "create" }],
    [
      "perhaps the old one with a later expiry: only if Quipu has none",
      entry("41", later),
      entry("40", earlier),
      { type: "create" },
    ],
    ["new: all of it, because Quipu may have counted", entry("5"), undefined, { type: "add", delta: 5n }],
    ["a new string: only if Quipu has none", entry("x"), undefined, { type: "create" }],
    [
      "another string: only if Quipu has the old one",
      entry("y"),
      entry("x"),
      { type: "replace", from: Buffer.from("x") },
    ],
    [
      "the period of the old one is over: it begins anew",
      entry("3", later),
      entry("40", earlier),
      { type: "add", delta: 3n },
    ],
    ["ends in a moment: nothing", entry("7", readAtMs + 5 * second), entry("5", readAtMs + 5 * second), undefined],
    ["another expiry", entry("5", later), entry("5"), { type: "none" }],
    [
      "a value that Quipu had before: only if that is gone",
      entry("7"),
      { ...entry("5"), isLeftAlone: true },
      { type: "create" },
    ],
  ] as const)("%s", (_, now, taken, step) => {
    expect(changeFor(now, taken, plan)?.step).toEqual(step);
  });

  test("in the first copy, nothing is added, so that it can be repeated without its directory", () => {
    expect(changeFor(entry("5"), undefined, { ...plan, isCopied: false })?.step).toEqual({ type: "create" });
  });

  test("an integer that is not named as a counter is never added, and does not fall after a loss", () => {
    const unnamed = { ...plan, isCounter: () => false };
    expect(changeFor(entry("6"), undefined, unnamed)?.step).toEqual({ type: "create" });
    for (const value of ["3", "6"]) expect(changeFor(entry(value), entry("5"), unnamed)?.step.type).toBe("replace");
    expect(changeFor(entry("3"), entry("5"), { ...unnamed, mayHaveLost: true })?.step.type).toBe("keep");
  });

  test("a decimal does not fall either, if it is named as a counter or Redis may have lost it", () => {
    const unnamed = { ...plan, isCounter: () => false };
    const [before, now] = [entry("1000.5"), entry("1")];
    const plans = [plan, { ...unnamed, mayHaveLost: true }, unnamed];
    expect(plans.map((each) => changeFor(now, before, each)?.step.type)).toEqual(["keep", "keep", "replace"]);
    expect(plans.map((each) => isLost(before, each))).toEqual([true, true, false]);
    expect(changeFor(before, now, plan)?.step.type).toBe("replace");
  });

  test("an addition sets the expiry again: Quipu may have deleted the counter a moment ago", () => {
    expect(changeFor(entry("7", later), entry("5", later), plan)).toMatchObject({ setsExpiry: true });
    expect(changeFor(entry("7"), entry("5"), plan)).toMatchObject({ setsExpiry: false });
    expect(changeFor(entry("7"), entry("5", later), plan)).toMatchObject({ setsExpiry: true });
  });
});

test("a key that keeps changing in Redis does not pass for the same in Quipu", async () => {
  const result = new Comparison();
  const stores = { quipu: async () => [undefined], source: async () => [entry("6")], expiryToleranceMs: 0 };
  await comparePage(result, [entry("5")], stores);
  expect([result.changing, result.isAllSame]).toEqual([1, false]);
});

describe("the history of the source", () => {
  const none = { formerId: "", formerEnd: -1, evictions: 0, flushes: 0, canEvict: false };
  const old: ServerMark = { ...none, name: "a", runId: "a", replicationId: "first", offset: 100, evictions: 2 };
  const successor: ServerMark = {
    ...none,
    name: "b",
    runId: "b",
    replicationId: "second",
    offset: 120,
    formerId: "first",
    formerEnd: 101,
  };

  test.each<[string, ServerMark, boolean, string | undefined]>([
    ["the same process", old, true, undefined],
    ["a replica that had everything", successor, true, undefined],
    ["a replica that was behind", { ...successor, formerEnd: 100 }, true, "b took over without the last writes of a"],
    ["a replica of a cache", { ...successor, canEvict: true }, true, "a may have evicted keys before b took over"],
    ["another process", { ...old, runId: "c" }, false, "a was restarted or replaced"],
    ["a process that has followed another", { ...old, formerId: "other" }, true, "a was restarted or replaced"],
    ["CONFIG RESETSTAT", { ...old, evictions: 0 }, true, "the statistics of a were reset"],
  ])("%s", (_, now, isSame, loss) => {
    expect([isSameSource([old], [now]), lossSince([old], [now])]).toEqual([isSame, loss]);
  });
});
