/** The windows that a rule with KEEP leaves behind. */
import { describe, expect, test } from "vitest";
import { allWindows } from "../src/access/window-history.ts";
import { CounterMachine } from "../src/machine/machine.ts";
import type { Operation } from "../src/operations/operations.ts";
import { WindowSearch } from "../src/searches/window-search.ts";
import { Bench, bytes } from "./bench.ts";
import { windowsOf, withUsage } from "./support/book-bench.ts";
import { hold, release, settleWith, windowRule } from "./support/hold-commands.ts";
import { add, finish, prepare, remove, set } from "./transactions/shard-bench.ts";

const sinceOf = (bench: Bench, key: string): unknown =>
  bench.read({ type: "windows", database: 0, key: bytes(key), range: allWindows })?.[1];

test("a window with use stays for two more periods, and one without leaves nothing", () => {
  const first = withUsage();
  first.run(add("u", 7));
  expect(windowsOf(first, "u")).toEqual(["1000-2000 7 open"]);
  first.tick(2_000);
  first.run(add("u", 3));
  for (const bench of [first.restored(), first]) {
    bench.tick(999);
    expect([bench.get("u"), windowsOf(bench, "u")]).toEqual(["3", ["1000-2000 7 final", "3000-4000 3 open"]]);
    bench.tick(1);
    expect([bench.get("u"), windowsOf(bench, "u"), sinceOf(bench, "u")]).toEqual([null, ["3000-4000 3 final"], "2000"]);
    bench.tick(2_000);
    expect(windowsOf(bench, "u")).toEqual([]);
  }
});

test("thousands of deleted rules do not move the beginning of another prefix's history", () => {
  const bench = withUsage();
  const before = sinceOf(bench, "u");
  for (let version = 2; version < 6; version++) {
    const { list, ...command } = windowRule("u", 1_000, { maximum: 100, keep: 2 }, version);
    const others = Array.from(
      { length: 700 },
      (_, at) => windowRule(`c${version}:${100 + at}:`, 1_000, { keep: 1 }).list.rules,
    );
    bench.tick(1);
    bench.run({ ...command, list: { version, rules: [...others.flat(), ...list.rules] } });
    bench.run({ type: "settleWindows", database: null, version });
  }
  expect([sinceOf(bench, "c5:100:"), sinceOf(bench, "u")]).toEqual(["1004", before]);
});

test.each([
  [86_400_000, 50_000_000, 49_999_999],
  [3_600_000, 10 ** 15, 10 ** 15],
  [60_000, 2 ** 50 - 1, -3],
  [1_001, 2n ** 62n, 2n ** 61n],
  [1_000, 0, -1],
])("a window of %d ms keeps its limit of %d and its use of %d", (lengthMs, maximum, used) => {
  const bench = new Bench();
  bench.timeMs = 5 * lengthMs;
  for (const each of [windowRule("u", lengthMs, { maximum, keep: 1 }), add("u", used)]) bench.run(each);
  bench.tick(2 * lengthMs - 1);
  const read = (): unknown => bench.read({ type: "windows", database: 0, key: bytes("u"), range: allWindows })?.[2];
  expect(read()).toEqual([[5 * lengthMs, 6 * lengthMs, used, maximum, "final", 0].map(String)]);
  bench.tick(1);
  expect(read()).toEqual([]);
});

test("ranges that touch share no window", () => {
  const bench = withUsage();
  for (const used of [1, 2]) {
    bench.run(add("u", used));
    bench.tick(1_000);
  }
  expect(windowsOf(bench, "u", { afterMs: 0, untilMs: 2_000 })).toEqual(["1000-2000 1 final"]);
  expect(windowsOf(bench, "u", { afterMs: 2_000, untilMs: 3_000 })).toEqual(["2000-3000 2 final"]);
});

test("a closed window names its holds, takes what they have held, and is then final", () => {
  const first = withUsage();
  for (const id of ["a", "b"]) first.run(hold(id, 9_000, { u: 10 }));
  first.tick(1_000);
  for (const bench of [first.restored(), first]) {
    expect(windowsOf(bench, "u")).toEqual(["1000-2000 0 closed a b"]);
    expect(bench.run(settleWith("a", { u: 14 }))).toEqual(["SETTLED", "4", ["u", "10", "2000"]]);
    expect(windowsOf(bench, "u")).toEqual(["1000-2000 10 closed b", "2000-3000 4 open"]);
    bench.run(release("b"));
    expect(windowsOf(bench, "u")).toEqual(["1000-2000 10 final", "2000-3000 4 open"]);
  }
});

test("a late settlement does not change a final window", () => {
  const bench = withUsage();
  for (const each of [add("u", 1), hold("a", 1_200, { u: 10 })]) bench.run(each);
  bench.tick(1_500);
  expect(bench.run(settleWith("a", { u: 10 }))).toEqual(["LATE", "10"]);
  expect(windowsOf(bench, "u")).toEqual(["1000-2000 1 final", "2000-3000 10 open"]);
});

test("a window that is held for long stays for two full periods after it became final", () => {
  const bench = withUsage();
  bench.run(hold("a", 60_000, { u: 10 }));
  for (let second = 0; second < 9; second++) bench.tick(1_000);
  bench.tick(500);
  bench.run(settleWith("a", { u: 6 }));
  for (const ms of [500, 1_000, 999]) bench.tick(ms);
  expect(windowsOf(bench, "u")).toEqual(["1000-2000 6 final"]);
  bench.tick(1);
  expect(windowsOf(bench, "u")).toEqual([]);
});

test.each([0, 1, 999])("a held window without a rule keeps its periods, if its check is %d ms late", (lateMs) => {
  const bench = withUsage();
  bench.run(hold("a", 60_000, { u: 10 }));
  bench.tick(1_000);
  bench.run({ type: "adoptRules", database: null, list: { version: 2, rules: [] } });
  bench.tick(2_000 + lateMs);
  bench.run(settleWith("a", { u: 6 }));
  for (const ms of [1_000 - lateMs, 999]) bench.tick(ms);
  expect(windowsOf(bench, "u")).toEqual(["1000-2000 6 final"]);
  bench.tick(1);
  expect(windowsOf(bench, "u")).toEqual([]);
});

test.each<[string, Operation]>([
  ["DEL", remove("other", "u")],
  ["SET", set("u", "0")],
])("%s cannot drop usage", (_, command) => {
  const bench = withUsage();
  for (const key of ["u", "other"]) bench.run(add(key, 7));
  expect([bench.run(command), bench.get("u"), bench.get("other")]).toEqual(["KEPT", "7", "7"]);
});

test("windows that wait for their turn to close lose nothing", () => {
  const bench = withUsage({}, { expiriesPerRecordMax: 1 });
  const keys = Array.from({ length: 50 }, (_, number) => `u${number}`);
  for (const key of keys) bench.run(add(key, 5));
  bench.tick(1_000);
  expect(bench.machine.hasMoreToEnd).toBe(true);
  expect(new Set(keys.map((key) => windowsOf(bench, key).join()))).toEqual(new Set(["1000-2000 5 final"]));
  for (const key of keys) expect(bench.run(add(key, 1))).toBe("1");
  expect(new Set(keys.map((key) => windowsOf(bench, key).join()))).toEqual(
    new Set(["1000-2000 5 final,2000-3000 1 open"]),
  );
});

describe.each([2_000, 3_000])("with a backlog at %d, a window stays for two full periods after", (atMs) => {
  test.each<[string, Operation | undefined]>([
    ["a settlement", settleWith("a", { uz: 0 })],
    ["a release", release("a")],
    ["the expiry of its hold", undefined],
  ])("%s", (_, operation) => {
    const bench = withUsage({}, { expiriesPerRecordMax: 1 });
    for (const each of [add("uz", 5), hold("a", operation ? 9_000 : atMs - 500, { uz: 10 })]) bench.run(each);
    bench.tick(atMs - 1_100);
    for (let number = 0; number < 8; number++) bench.run(set(`b${number}`, "1", 1));
    bench.tick(600);
    if (operation) bench.run(operation);
    expect(bench.machine.hasMoreToEnd).toBe(true);
    while (bench.machine.hasMoreToEnd) bench.tick(0);
    for (const ms of [500, 1_999]) bench.tick(ms);
    expect(windowsOf(bench, "uz")).toEqual(["1000-2000 5 final"]);
    bench.tick(1);
    expect(windowsOf(bench, "uz")).toEqual([]);
  });
});

describe("if a shorter window ends before its rule has reached the counter", () => {
  function finishRule(bench: Bench): void {
    const search = new WindowSearch();
    while (bench.machine.search(search));
    for (const { key } of search.take()) bench.run({ type: "enterWindows", database: 0, keys: [key] });
    bench.run({ type: "settleWindows", database: null, version: 2 });
  }

  test("its usage doesn't move to a later window that ends with the old one", () => {
    const bench = withUsage();
    for (const each of [add("u", 5), windowRule("u", 500, { keep: 2 }, 2)]) bench.run(each);
    bench.tick(600);
    finishRule(bench);
    expect([bench.get("u"), windowsOf(bench, "u")]).toEqual([null, ["1000-1500 5 final"]]);
  });

  test("it stays for two full periods after the expiry of its hold", () => {
    const bench = withUsage();
    for (const each of [add("u", 5), hold("a", 300, { u: 1 }), windowRule("u", 250, { keep: 2 }, 2)]) bench.run(each);
    bench.tick(300);
    finishRule(bench);
    for (const ms of [200, 499]) bench.tick(ms);
    expect(windowsOf(bench, "u")).toEqual(["1000-1250 5 final"]);
  });
});

test("an amendment that doesn't name all counters of its hold leaves the overdue ones alone", () => {
  const bench = withUsage({}, { expiriesPerRecordMax: 1 });
  bench.run(hold("{t}a", 9_000, { "u{t}x": 2, "u{t}y": 3 }));
  bench.step(prepare(1, [add("u{t}x", 1)]));
  for (let number = 0; number < 8; number++) bench.run(set(`b${number}`, "1", 1));
  bench.tick(1_000);
  const amendment = { ...prepare(1, [release("{t}a"), add("u{t}x", 1)]), type: "amend", atMs: 1_000 } as const;
  expect(JSON.stringify(bench.step(amendment))).toContain("ABORTED");
});

test.each([true, false])("a window is not final while a transaction may add to it; commit: %s", (commit) => {
  const first = withUsage();
  first.run(add("u", 5));
  first.step(prepare(1, [add("u", 2)]));
  first.tick(1_000);
  for (const bench of [first.restored(), first]) {
    expect(windowsOf(bench, "u")).toEqual(["1000-2000 5 closed"]);
    bench.step(finish(1, commit));
    bench.tick(1);
    expect(windowsOf(bench, "u")).toEqual([`1000-2000 ${commit ? 7 : 5} final`]);
  }
});

test.each(["u{one}", "u"])("a scan finds each key under %s once, although windows close meanwhile", (prefix) => {
  const bench = withUsage({}, { expiriesPerRecordMax: 40 });
  const keys = Array.from({ length: 300 }, (_, number) => `${prefix}${number}`);
  for (const key of keys) bench.builder.command(add(key, 5));
  bench.applyAll();
  const found: string[] = [];
  let [cursor, pages] = [0, 0];
  do {
    const scan = { type: "scan", database: 0, cursor, count: 20, pattern: null, range: allWindows } as const;
    const [next, page] = bench.read(scan) as [string, string[][]];
    found.push(...page.map(([key]) => key as string));
    cursor = Number(next);
    bench.tick(++pages === 1 ? 1_000 : 1);
  } while (cursor !== 0);
  expect(pages).toBeGreaterThan(3);
  expect(found.sort()).toEqual(keys.sort());
});

test("a page of a scan ends within a slot whose keys have many windows", () => {
  // Checking every step of the machine would take seconds.
  const bench = new Bench({}, new CounterMachine({ requestStepsMax: 100_000 }));
  bench.run(windowRule("u", 1_000, { keep: 200 }));
  const keys = Array.from({ length: 50 }, (_, number) => `u{one}${number}`);
  for (let window = 0; window < 150; window++) {
    for (const key of keys) bench.builder.command(add(key, 5));
    bench.applyAll();
    bench.timeMs += 1_000;
  }
  const found: string[] = [];
  let cursor = 0;
  do {
    const reply = bench.read({ type: "scan", database: 0, cursor, count: 1_000, pattern: null, range: allWindows });
    expect(reply).not.toBe("TOO_MANY_STEPS");
    const [next, page] = reply as [string, string[][]];
    found.push(...page.map(([key]) => key as string));
    cursor = Number(next);
  } while (cursor !== 0);
  expect(found.sort()).toEqual(keys.sort());
});
