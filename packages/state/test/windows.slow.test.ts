/** Windows: quotas that begin anew at midnight, on the 17th, every 90 seconds. */
import fc from "fast-check";
import { type Expected, Model, replyText } from "@quipu/state/testing";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import type { Rule, RuleList } from "@quipu/tables/rules/rule";
import { RuleSet, rulesInForce } from "@quipu/tables/rules/rule-set";
import { dateOf, dayNumber, type Window, WindowTimes } from "@quipu/tables/rules/window";
import { describe, expect, test } from "vitest";
import type { Operation } from "../src/operations/operations.ts";
import type { Command } from "../src/record/command.ts";
import { WindowSearch } from "../src/searches/window-search.ts";
import { Bench, bytes } from "./bench.ts";
import { epochMs, tameCommand } from "./support/arbitraries.ts";
import {
  buildRecord,
  Feed,
  readsOfKeys,
  refusalRetentionMs,
  runs,
  schedule,
  withPresentVersions,
} from "./support/harness.ts";
import { hold, settle as settleHold } from "./support/hold-commands.ts";
import { compare, shown, stamped, withoutPositions } from "./support/views.ts";
import { add, set, ShardBench } from "./transactions/shard-bench.ts";
import { windowsOf, withUsage } from "./support/book-bench.ts";
import { periodOf } from "./support/book-operations.ts";

const hourMs = 3_600_000;
const dayMs = 24 * hourMs;
const utc = { zone: "UTC", offsets: [{ fromMs: 0, offsetMs: 0 }], knownUntilMs: 0 } as const;
const time = (text: string): number => Date.parse(text);

/** Central Europe from 2026 to 2028. */
const berlin = {
  zone: "Europe/Berlin",
  offsets: [
    { fromMs: time("2025-10-26T01:00Z"), offsetMs: hourMs },
    { fromMs: time("2026-03-29T01:00Z"), offsetMs: 2 * hourMs },
    { fromMs: time("2026-10-25T01:00Z"), offsetMs: hourMs },
    { fromMs: time("2027-03-28T01:00Z"), offsetMs: 2 * hourMs },
    { fromMs: time("2027-10-31T01:00Z"), offsetMs: hourMs },
  ],
  knownUntilMs: time("2028-01-01T00:00Z"),
} as const;

const local = (text: string): number => time(`${text}Z`);

/** Returns the end of the window that contains `at`. */
function endOf(window: Window, at: string): string {
  return new Date(new WindowTimes(window).at(time(at)).endMs).toISOString().replace(":00.000Z", "Z");
}

test("dates are those of Date, also before 1970", () => {
  fc.assert(
    fc.property(fc.integer({ min: -800_000, max: 3_000_000 }), (number) => {
      const date = new Date(number * dayMs);
      const { year, month, day } = dateOf(number);
      expect([year, month, day]).toEqual([date.getUTCFullYear(), date.getUTCMonth(), date.getUTCDate()]);
      expect(dayNumber(year, month, day)).toBe(number);
    }),
    { numRuns: 1_000 },
  );
});

describe("the calendar", () => {
  const day: Window = { unit: "day", count: 1, anchorMs: 0, ...berlin };
  const month = (anchor: string, count = 1): Window => ({ unit: "month", count, anchorMs: local(anchor), ...berlin });

  test("a day has 23 hours when clocks are set forward, and 25 when they are set back", () => {
    const length = (at: string): number => {
      const { startMs, endMs } = new WindowTimes(day).at(time(at));
      return (endMs - startMs) / hourMs;
    };
    expect([length("2026-03-28T12:00Z"), length("2026-03-29T12:00Z"), length("2026-10-25T12:00Z")]).toEqual([
      24, 23, 25,
    ]);
    expect(endOf(day, "2026-07-01T21:59Z")).toBe("2026-07-01T22:00Z");
    expect(endOf(day, "2026-07-01T22:00Z")).toBe("2026-07-02T22:00Z");
  });

  test("the window of a time does not depend on earlier questions, which differ between replicas", () => {
    const changed = {
      ...day,
      first: { startMs: time("2026-07-10T12:00Z"), endMs: time("2026-07-11T12:00Z"), cutStartMs: null },
    };
    const times = fc.integer({ min: time("2026-07-01T00:00Z"), max: time("2026-07-20T00:00Z") });
    fc.assert(
      fc.property(fc.array(times), (all) => {
        const asked = new WindowTimes(changed);
        for (const at of all) {
          const fresh = new WindowTimes(changed);
          expect([asked.at(at).startMs, asked.after(at, 2)]).toEqual([fresh.at(at).startMs, fresh.after(at, 2)]);
        }
      }),
    );
  });

  test("a month from the 17th, and from the 31st where there is none", () => {
    expect(endOf(month("2026-01-17T00:00"), "2026-03-16T22:59Z")).toBe("2026-03-16T23:00Z");
    expect(endOf(month("2026-01-17T00:00"), "2026-03-16T23:00Z")).toBe("2026-04-16T22:00Z");
    const from31 = month("2026-01-31T00:00");
    expect(endOf(from31, "2026-02-10T00:00Z")).toBe("2026-02-27T23:00Z");
    expect(endOf(from31, "2026-02-28T00:00Z")).toBe("2026-03-30T22:00Z");
    expect(endOf(from31, "2028-02-10T00:00Z")).toBe("2028-02-28T23:00Z");
  });

  test("a year from February 29, and times before the anchor", () => {
    expect(endOf(month("2028-02-29T00:00", 12), "2027-01-01T00:00Z")).toBe("2027-02-27T23:00Z");
    expect(endOf({ unit: "day", count: 7, anchorMs: 4 * dayMs, ...berlin }, "2026-12-20T12:00Z")).toBe(
      "2026-12-20T23:00Z",
    );
  });

  test("a midnight that clocks skip or show twice", () => {
    const cairo = {
      ...day,
      offsets: [
        { fromMs: 0, offsetMs: 0 },
        { fromMs: 10 * dayMs, offsetMs: hourMs },
      ],
    };
    expect(new WindowTimes(cairo).at(10 * dayMs - 1).endMs).toBe(10 * dayMs);
    const havana = {
      ...day,
      offsets: [
        { fromMs: 0, offsetMs: 0 },
        { fromMs: 10 * dayMs + hourMs, offsetMs: -hourMs },
      ],
    };
    expect(new WindowTimes(havana).at(10 * dayMs).endMs).toBe(11 * dayMs + hourMs);
  });

  test("windows follow each other without gaps, whatever is asked in whatever order", () => {
    const units = fc.constantFrom("ms" as const, "day" as const, "month" as const);
    const near = fc.integer({ min: time("2020-01-01T00:00Z"), max: time("2035-01-01T00:00Z") });
    fc.assert(
      fc.property(
        units,
        fc.integer({ min: 1, max: 40 }),
        near,
        fc.array(near, { minLength: 1 }),
        (unit, number, anchorMs, times) => {
          const count = unit === "ms" ? number * 1_000 : number;
          const window: Window = { unit, count, anchorMs, ...berlin };
          const cached = new WindowTimes(window);
          for (const at of times) {
            const { startMs, endMs } = cached.at(at);
            expect(startMs <= at && at < endMs).toBe(true);
            expect(new WindowTimes(window).at(endMs).startMs).toBe(endMs);
            expect(new WindowTimes(window).at(startMs - 1).endMs).toBe(startMs);
          }
        },
      ),
      { numRuns: 200 },
    );
  });
});

const every = (ms: number): Window => ({ unit: "ms", count: ms, anchorMs: 0, ...utc });
const adopt = (version: number, prefix: string, rule: Omit<Rule, "database" | "prefix">): Operation => ({
  type: "adoptRules",
  database: null,
  list: { version, rules: [{ database: 0, prefix: bytes(prefix), ...rule }] },
});

describe("a change of windows neither skips a reset nor gives the limit twice", () => {
  const zoned = (unit: "day" | "month", hours: number, anchorMs = 0): Window => {
    const offsets = [{ fromMs: 0, offsetMs: hours * hourMs }];
    return { unit, count: 1, anchorMs, zone: `UTC${hours}`, offsets, knownUntilMs: 0 };
  };
  const [month, tokyo, newYork] = [zoned("month", 0), zoned("month", 9), zoned("month", -5)];

  function change(bench: ShardBench, at: string, windows: Readonly<Record<string, Window>>): void {
    bench.tick(time(`2027-${at}:00Z`) - bench.timeMs);
    const version = bench.machine.rules.list.version + 1;
    const rules = Object.entries(windows).map(([name, window]) => ({ database: 0, prefix: bytes(name), window }));
    expect(bench.run({ type: "adoptRules", database: null, list: { version, rules } })).toBe("1");
    bench.run({ type: "enterWindows", database: 0, keys: [bytes("use:old")] });
    bench.run({ type: "settleWindows", database: null, version });
  }

  /** Returns the next two resets of a counter, on a node that has restarted. */
  function resets(running: ShardBench, key: string): string {
    const bench = running.restored();
    const next = (): string => {
      bench.run(add(key, 1));
      const endMs = bench.machine.expiresAtMsOf({ database: 0, key: bytes(key) });
      bench.tick(endMs - bench.timeMs);
      return new Date(endMs).toISOString().slice(5, 13);
    };
    return `${next()} ${next()}`;
  }

  test.each([
    ["east, in the middle of a month", month, [tokyo], "01-10T00", "01-31T15 02-28T15"],
    ["east, where the month has already ended", month, [tokyo], "01-31T18", "02-01T00 02-28T15"],
    ["west, before the reset", month, [newYork], "01-31T18", "02-01T05 03-01T05"],
    ["west, just after the reset", month, [newYork], "02-01T02", "03-01T05 04-01T05"],
    ["west in two steps", month, [zoned("month", -3), newYork], "02-01T02", "03-01T05 04-01T05"],
    ["east, and then another rule changes", month, [tokyo, tokyo], "01-31T18", "02-01T00 02-28T15"],
    ["an anchor that has just passed", month, [zoned("month", 0, 27 * dayMs)], "01-30T00", "02-01T00 02-28T00"],
    ["an anchor just after the reset", month, [zoned("month", 0, dayMs)], "02-01T12", "03-02T00 04-02T00"],
    ["from months to days", month, [zoned("day", -5)], "01-31T23", "02-01T05 02-02T05"],
    ["from days to months", zoned("day", 0), [month], "01-20T12", "02-01T00 03-01T00"],
    ["from days to months in the west", zoned("day", 0), [newYork], "02-01T02", "03-01T05 04-01T05"],
  ])("%s", (_, before, changes, at, expected) => {
    const bench = new ShardBench();
    change(bench, at, { "use:": before });
    bench.run(add("use:old", 100));
    for (const window of changes) change(bench, at, { "use:": window });
    expect([bench.get("use:old"), resets(bench, "use:old"), resets(bench, "use:new")]).toEqual([
      "100",
      expected,
      expected,
    ]);
  });

  test.each([
    ["east, where the month has already ended", tokyo, "01-31T18", "02-01T00 02-28T15"],
    ["west, just after the reset", newYork, "02-01T02", "03-01T05 04-01T05"],
    ["not if a whole window lies in between", newYork, "03-01T02", "03-01T05 04-01T05"],
  ])("if a rule is deleted and set again: %s", (_, window, at, expected) => {
    let bench = new ShardBench();
    change(bench, "01-02T00", { "use:": month });
    bench.run(add("use:old", 100));
    change(bench, "01-20T00", {});
    change(bench, "01-21T00", { other: month });
    bench = bench.restored();
    bench.run(add("use:between", 1));
    expect(bench.machine.expiresAtMsOf({ database: 0, key: bytes("use:between") })).toBe(Infinity);
    change(bench, at, { "use:": window });
    expect([resets(bench, "use:old"), resets(bench, "use:new")]).toEqual([expected, expected]);
  });

  test("a deleted rule leaves nothing behind once its windows are forgotten", () => {
    const old = new RuleSet({ version: 1, rules: [{ database: 0, prefix: bytes("use:"), window: month }] });
    const none = new RuleSet({ version: 2, rules: [] });
    const deleted = rulesInForce(old, none, time("2027-01-20T00:00Z"));
    expect([deleted.list.rules.length, deleted.hasWindows]).toEqual([1, false]);
    expect(rulesInForce(deleted, none, time("2027-02-20T00:00Z")).list.rules).toEqual([]);
  });

  test("if a rule is deleted, and that of a shorter prefix takes over", () => {
    const bench = new ShardBench();
    change(bench, "01-02T00", { "": tokyo, "use:": month });
    bench.run(add("use:old", 100));
    change(bench, "01-31T18", { "": tokyo });
    expect([resets(bench, "use:old"), resets(bench, "other")]).toEqual(["02-01T00 02-28T15", "02-28T15 03-31T15"]);
    expect(bench.machine.rules.list.rules).toHaveLength(1);
  });
});

describe("a counter", () => {
  test("under a quota begins anew in each window, and commands do not change its end", () => {
    const bench = new Bench(); // Its time is 1,000 ms.
    bench.run(adopt(1, "api:", { maximum: 2, window: every(1_000) }));
    bench.tick(400);
    expect([1, 1, 1].map((delta) => bench.run(add("api:1", delta)))).toEqual(["1", "2", "OUT_OF_BOUNDS"]);
    bench.run(set("api:1", "2", 5_000));
    bench.run({ type: "persist", database: 0, key: bytes("api:1") });
    bench.tick(599);
    expect(bench.run(add("api:1", 1))).toBe("OUT_OF_BOUNDS");
    bench.tick(1);
    expect(bench.run(add("api:1", 1))).toBe("1");
  });

  test("that is older than the rule keeps its value until the end of the window in which the rule came", () => {
    const bench = new Bench();
    for (const key of ["a", "b", "c"]) bench.run(set(key, "5", key === "c" ? 300 : undefined));
    bench.run(adopt(1, "", { window: every(1_000) }));
    const left = (key: string): unknown =>
      bench.read({ type: "timeToLive", database: 0, key: bytes(key), unit: "ms", absolute: false });
    expect([left("a"), left("c")]).toEqual(["1000", "1000"]);
    bench.tick(500);
    expect([bench.run(add("a", 1)), bench.get("c")]).toEqual(["6", "5"]);
    bench.tick(500);
    // Nobody has named b since.
    expect([bench.get("a"), bench.get("b"), bench.run(add("b", 1))]).toEqual([null, null, "1"]);
  });

  test("keeps the end of its window when the rule is deleted", () => {
    const bench = new Bench();
    bench.run(adopt(1, "", { window: every(1_000) }));
    bench.run(add("a", 1));
    const without: Operation = { type: "adoptRules", database: null, list: { version: 2, rules: [] } };
    // Counters from before might miss the first windows.
    expect(bench.run(without)).toBe("OVERLOADED");
    bench.run({ type: "settleWindows", database: null, version: 1 });
    expect(bench.run(without)).toBe("1");
    bench.tick(1_000);
    expect(bench.get("a")).toBe(null);
    bench.run(add("a", 1));
    bench.tick(1_000);
    expect(bench.get("a")).toBe("1");
  });
});

test("a counter that may only grow does not start again when its rule loses its windows", () => {
  const window = every(1_000);
  const list = (version: number, invoices: Omit<Rule, "database" | "prefix">): Operation => ({
    ...{ type: "adoptRules", database: null },
    list: { version, rules: [{ database: 0, prefix: bytes("inv:"), ...invoices }] },
  });
  const bench = new Bench({ expiriesPerRecordMax: 1 });
  const keys = ["inv:1", "inv:2", "inv:3", "inv:4"];
  const settle = (version: number): void => {
    bench.run({ type: "enterWindows", database: 0, keys: keys.map(bytes) });
    bench.run({ type: "settleWindows", database: null, version });
  };
  bench.run(list(1, { onlyUp: true, window }));
  settle(1);
  for (const key of keys) bench.run(add(key, 100));
  bench.run(list(2, { onlyUp: true, window: null }));
  bench.run({ type: "enterWindows", database: 0, keys: [bytes("inv:2")] });
  bench.tick(1_000);
  expect([bench.run(add("inv:1", 1)), bench.run(add("inv:2", 1)), bench.get("inv:3")]).toEqual(["101", "101", "100"]);
  settle(2);
  expect(bench.run(add("inv:4", 1))).toBe("101");
  // What had ended before the change stays away.
  bench.run(list(3, { onlyUp: true, window }));
  settle(3);
  bench.tick(1_000);
  bench.run(list(4, { onlyUp: true, window: null }));
  expect(keys.map((key) => bench.run(add(key, 1)))).toEqual(["1", "1", "1", "1"]);
});

describe("a counter that may only grow", () => {
  const onlyUp = { onlyUp: true } as const;
  const always = { ifNone: false, ifSome: false, ifLater: false, ifEarlier: false };
  const expiring = (): Bench => {
    const bench = new Bench();
    bench.run(add("inv", 100));
    bench.run({ type: "expire", database: 0, key: bytes("inv"), expiry: { type: "in", ms: 500 }, conditions: always });
    return bench;
  };

  test("loses the expiry from before its rule, also if no windows change", () => {
    for (const isNamed of [true, false]) {
      const bench = expiring();
      bench.run(adopt(1, "inv", onlyUp));
      if (isNamed) {
        bench.run({ type: "enterWindows", database: 0, keys: [bytes("inv")] });
        bench.run({ type: "settleWindows", database: null, version: 1 });
      }
      bench.tick(1_000);
      expect(bench.run(add("inv", 1))).toBe("101");
    }
  });

  test("keeps its rule until it has lost its expiry", () => {
    const bench = expiring();
    bench.run(adopt(1, "inv", onlyUp));
    // The old expiry would come back.
    expect(bench.run(adopt(2, "inv", { onlyUp: false }))).toBe("OVERLOADED");
    expect(bench.run(adopt(2, "inv", { ...onlyUp, maximum: 200 }))).toBe("1");
    bench.run({ type: "enterWindows", database: 0, keys: [bytes("inv")] });
    bench.run({ type: "settleWindows", database: null, version: 2 });
    expect(bench.run(adopt(3, "inv", { onlyUp: false }))).toBe("1");
    bench.tick(1_000);
    expect(bench.get("inv")).toBe("100");
  });
});

test.each([{ keep: 1 }, { keep: null }, { maximum: 5 }])(
  "a window is closed under the rule of its time, even if its counter is older than that rule: %o",
  (change) => {
    const [bench, rule] = [new ShardBench(), { window: every(100), keep: 4, maximum: 30 }];
    bench.run(add("use", 2));
    bench.run(adopt(1, "use", rule));
    bench.tick(100);
    expect(bench.run(adopt(2, "use", { ...rule, ...change }))).toBe("OVERLOADED");
    bench.run({ type: "enterWindows", database: 0, keys: [bytes("use")] });
    bench.run({ type: "settleWindows", database: null, version: 1 });
    expect(bench.run(adopt(2, "use", { ...rule, ...change }))).toBe("1");
    bench.tick(200);
    const range = { afterMs: 0, untilMs: Number.MAX_SAFE_INTEGER };
    expect(bench.run({ type: "windows", database: 0, key: bytes("use"), range })).toContainEqual([
      ["1000", "1100", "2", "30", "final", "0"],
    ]);
  },
);

test("a change of KEEP just after very many windows have ended loses none of them", () => {
  const [bench, keys] = [new ShardBench(), Array.from({ length: 1_000 }, (_, at) => `use:${at}`)];
  bench.run(adopt(1, "use", { window: every(100), keep: 4 }));
  bench.run({ type: "settleWindows", database: null, version: 1 });
  for (const key of keys) bench.run(add(key, 2));
  bench.tick(100);
  const change = adopt(2, "use", { window: every(100) });
  const replies = Array.from({ length: 20 }, () => bench.run(change));
  const range = { afterMs: 0, untilMs: Number.MAX_SAFE_INTEGER };
  const isKept = (key: string): boolean =>
    JSON.stringify(bench.run({ type: "windows", database: 0, key: bytes(key), range })).includes("final");
  expect(keys.filter(isKept)).toHaveLength(keys.length);
  expect([...new Set(replies)]).toEqual(["OVERLOADED", "1", "0"]);
});

test("a counter whose old window ends with a later one of the new rule ends with its own", () => {
  const bench = new Bench(); // Its time is 1,000 ms.
  bench.run(adopt(1, "", { window: every(4_000) }));
  bench.run({ type: "settleWindows", database: null, version: 1 });
  for (const key of ["a", "b"]) bench.run(add(key, 5));
  bench.tick(1_500);
  // Now the windows end at 3,000 and 4,000, and the old one at 4,000.
  bench.run(adopt(2, "", { window: every(1_000) }));
  bench.tick(600);
  expect([bench.get("a"), bench.run(add("a", 1)), bench.run(add("a", 1)), bench.get("b")]).toEqual([
    ...[null, "1", "2"],
    null,
  ]);
  const amounts = [{ key: bytes("new"), delta: 1 }];
  const hold = { type: "hold", database: 0, key: bytes("h"), lifetimeMs: 100, owner: null, upTo: false } as const;
  expect([bench.run({ ...hold, amounts, spread: null }), bench.get("new")]).toEqual([["1"], "0"]);
  expect([bench.run(settleHold("h")), bench.get("new")]).toEqual([["SETTLED", "1"], "1"]);
});

/** Returns the commands of a node that lists the counters without a window, and then reports that none are left. */
function settling(feed: Feed): readonly Command[] {
  const search = new WindowSearch();
  while (feed.machine.search(search));
  const found = search.take();
  return [
    ...found.map(({ database, key }): Command => ({ type: "enterWindows", database, keys: [key] })),
    { type: "settleWindows", database: null, version: feed.machine.rules.list.version },
  ];
}

/**
 * A key that has ended is removed when it is named, so only then its watchers see a change (overdue.ts). The version of
 * this removal is also that of a counter that a hold creates next. So versions are not compared.
 */
const reads = readsOfKeys.filter(({ type }) => type !== "versionOf");

function compareButVersions(what: unknown, expected: Expected, actual: OutcomeValue): void {
  const [wanted, seen] = withoutPositions([replyText(expected), replyText(actual)]);
  if (wanted !== seen) compare(what, expected, actual);
}

test.each([0, 400])("a held window from first use is kept equally long if its check comes %d ms late", (lateMs) => {
  const bench = withUsage({ window: { ...every(1_000), fromFirstUse: true } });
  bench.run(hold("job", 60_000, { u: 4 }));
  bench.tick(1_500);
  bench.run(settleHold("job"));
  bench.tick(500 + lateMs);
  bench.tick(1_900 - lateMs);
  expect(windowsOf(bench, "u")).toEqual(["1000-2000 4 final"]);
  bench.tick(200);
  expect(windowsOf(bench, "u")).toEqual([]);
});

const paces = fc.constantFrom<Partial<Rule>[]>(
  { rate: { amount: 1, intervalMs: 9 }, maximum: null, window: null, onlyUp: false },
  { rate: null, window: { ...every(20), fromFirstUse: true }, onlyUp: false },
  { rate: null },
);

test.each([
  ["their windows", fc.constant({})],
  ["their rates, and windows from first use", paces],
])("replies and reads are the model's, whenever a node gives older counters %s", (_, pace) => {
  const plain = fc.record({
    database: fc.constant(0),
    prefix: fc.constantFrom("", "a", "{a}").map(bytes),
    // Some of them end together.
    window: fc.option(fc.constantFrom(7, 10, 20, 40, 900).map(every), { nil: null, freq: 5 }),
    onlyUp: fc.integer({ max: 3, min: 0 }).map((drawn) => drawn === 0),
  });
  const rule = fc.tuple(plain, pace).map(([drawn, more]) => ({ ...drawn, ...more }));
  const list: fc.Arbitrary<RuleList> = fc.record({
    version: fc.integer({ min: 1, max: 20 }),
    rules: fc.uniqueArray(rule, { selector: ({ prefix }) => prefix.join(), maxLength: 3 }),
  });
  const command = fc.oneof(
    { weight: 12, arbitrary: tameCommand.filter((one) => !/"(adoptRules|version|versionOf)"/.test(shown(one))) },
    {
      weight: 2,
      arbitrary: fc.tuple(fc.constantFrom(7, 30), fc.nat(6), fc.boolean()).map(([count, anchorMs, isNew]): Command => {
        const customer = { database: 0, key: bytes("{a}") };
        if (isNew) return { type: "newPeriod", ...customer, id: bytes(`${anchorMs}`) };
        return { type: "setPeriod", ...customer, period: periodOf(count, anchorMs) };
      }),
    },
    { weight: 1, arbitrary: list.map((drawn): Command => ({ type: "adoptRules", database: null, list: drawn })) },
  );
  fc.assert(
    fc.property(schedule(command), fc.array(fc.boolean(), { minLength: 8, maxLength: 8 }), (steps, settles) => {
      const feed = new Feed();
      const model = new Model(refusalRetentionMs);
      const follow = (commands: readonly Command[], stampMs: number): void => {
        const built = buildRecord(withPresentVersions(commands, feed.machine), { number: ++feed.number, stampMs });
        const outcomes = feed.applyBuilt(built.record);
        const inOrder = built.order.map((one) => one.command);
        const expected = model.applyRecord({ lsn: feed.position, stampMs }, inOrder);
        for (const [at, outcome] of outcomes.entries()) {
          // Keys that have ended and that no command has named are still counted, also by the steps of a scan.
          if (!/"(databaseSize|scan)"/.test(shown(inOrder[at])))
            compareButVersions(inOrder[at], expected[at] as Expected, outcome);
        }
        for (const read of reads) compareButVersions(read, model.read(read), feed.machine.read(read));
      };
      for (const [at, { stampMs, commands }] of stamped(steps).entries()) {
        follow(commands, stampMs);
        if (settles[at] === true) follow(settling(feed), stampMs);
      }
      expect(feed.machine.logTimeMs).toBeGreaterThanOrEqual(epochMs - 100);
    }),
    runs(120),
  );
});
