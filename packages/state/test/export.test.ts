/** A complete export is loaded into a shard that has data, more than once, and after someone has edited it. */
import { int64Max, lsn } from "@quipu/core";
import { keySlot, SlotSet, slotCount } from "@quipu/routing";
import { defaultLimits } from "@quipu/tables/common/limits";
import { receiptName } from "@quipu/tables/holds/receipt";
import { describe, expect, test } from "vitest";
import { isValidEntry } from "../src/dump/check-entry.ts";
import type { SlotEntry, SlotEntryOf } from "../src/dump/entries.ts";
import { ClusterExport } from "../src/export/cluster-export.ts";
import { CounterMachine } from "../src/machine/machine.ts";
import type { Command } from "../src/record/command.ts";
import { Bench, bytes, type Plain } from "./bench.ts";
import { grant, hold, release, settle } from "./support/hold-commands.ts";
import { dayMs, PlanBench } from "./support/plan-bench.ts";
import { unconfirmedOf } from "./support/plan-periods.ts";
import { ShardBench } from "./transactions/shard-bench.ts";

const add = (key: string, delta: number): Command => ({ type: "add", database: 0, key: bytes(key), delta });
const flush: Command = { type: "flush", database: 0 };
const available = (bench: Bench, ...keys: string[]): Plain =>
  bench.read({ type: "available", database: 0, keys: keys.map(bytes) });

/** It checks no claims, because joining a hold reaches other slots. An undivided shard has no intents. */
function benchAfter(...commands: Command[]): Bench {
  const bench = new Bench({}, new CounterMachine());
  for (const command of commands) bench.run(command);
  return bench;
}

/** The slots that these tests use. Visiting all would take most of their time. */
const tags = ["a", "b", "t", "cart", "missing", "acme", ":shared"];
const slots = tags.map((tag) => keySlot(bytes(tag))).sort((left, right) => left - right);

function exported(source: Bench): readonly SlotEntry[] {
  const shard = new ClusterExport().open(source.machine, SlotSet.of(slots.map((slot) => [slot, slot] as const)));
  const entries = [...shard.entries()];
  shard.eachRetainedInMemory((cursor) => entries.push(...[shard.retained(cursor) ?? []].flat()));
  return entries.map(({ entry }) => entry);
}

/** Returns the entries of each slot, as an import sends them. These tests have no idempotency keys. */
function bySlot(entries: readonly SlotEntry[]): SlotEntry[][] {
  const groups = new Map<number, SlotEntry[]>();
  for (const entry of entries) groups.set(keySlot(keyOf(entry)), [...(groups.get(keySlot(keyOf(entry))) ?? []), entry]);
  return [...groups.values()];
}

const keyOf = (entry: SlotEntry | undefined): Uint8Array => (entry as SlotEntryOf<"key">).key;

/** Returns the indexes of the entries that were left out. */
function load(target: Bench, entries: readonly SlotEntry[]): Plain {
  const key = keyOf(entries[0]);
  return target.run({ type: "importSlot", database: 0, key, exportedAtMs: 1_000, partsStayMs: 5_000, entries });
}

function ordersOf<Item>(items: readonly Item[]): Item[][] {
  if (items.length === 0) return [[]];
  return items.flatMap((item, at) => ordersOf(items.toSpliced(at, 1)).map((rest) => [item, ...rest]));
}

describe("a hold in several slots", () => {
  const opening = [add("a", 10), grant("b", "g", 10, 3_000), hold("{a}cart", 9_000, { a: -1, b: -2, missing: 3 })];

  test.each([
    ["open", 0],
    ["expired", 20_000],
  ])("that is %s is settled once, in any order of arrival and after a second import", (_, ageMs) => {
    const [original, source] = [benchAfter(...opening), benchAfter(...opening)];
    for (const each of [original, source]) each.tick(ageMs);
    const answersOf = (bench: Bench): Plain => {
      bench.tick(4_000);
      return [available(bench, "a", "b"), bench.run(settle("{a}cart")), bench.get("a"), bench.get("b")];
    };
    const expected = answersOf(original);
    for (const groups of ordersOf(bySlot(exported(source)))) {
      const target = benchAfter();
      target.tick(ageMs);
      for (const entries of [...groups, ...groups]) load(target, entries);
      expect(answersOf(target)).toEqual(expected);
    }
  });

  test("is not looked for in a slot that a split has taken away, whose entries only some replicas still have", () => {
    const groups = bySlot(exported(benchAfter(hold("cart", 9_000, { a: 1 }))));
    const part = groups.find(([first]) => keyOf(first)[0] === 0) as SlotEntry[];
    const leaving = SlotSet.of([[keySlot(bytes("cart")), keySlot(bytes("cart"))]]);
    const staying = SlotSet.of([
      [0, keySlot(bytes("cart")) - 1],
      [keySlot(bytes("cart")) + 1, slotCount - 1],
    ]);
    const hasPartAfter = (...commands: Command[]): boolean => {
      const target = benchAfter(...commands, { type: "split", child: 1, epoch: 2, base: 2 ** 36, leaving, staying });
      const { stateSplit } = target.machine;
      while (stateSplit?.next(100) === true);
      load(target, part);
      return target.read({ type: "holdInfo", database: 0, key: keyOf(part[0]) }) !== null;
    };
    expect(hasPartAfter(hold("cart", 9_000, { a: 1 }), release("cart"))).toBe(hasPartAfter());
  });
});

describe("the holds of a counter", () => {
  const source = (): Bench => benchAfter(add("{t}a", 10), hold("{t}cart", 9_000, { "{t}a": -2 }));

  test("belong to it again after a flush and a second import", () => {
    const [original, target, entries] = [source(), benchAfter(), exported(source())];
    load(target, entries);
    target.run(flush);
    load(target, entries);
    const answersOf = (bench: Bench): Plain => [
      available(bench, "{t}a"),
      bench.run(release("{t}cart")),
      available(bench, "{t}a"),
      bench.run(hold("{t}next", 9_000, { "{t}a": -1 })),
      available(bench, "{t}a"),
    ];
    expect(answersOf(target)).toEqual(answersOf(original));
  });

  test("may come before it", () => {
    const target = benchAfter();
    load(target, exported(source()).toReversed());
    expect(available(target, "{t}a")).toEqual(available(source(), "{t}a"));
  });

  test.each([
    ["after", (entries: readonly SlotEntry[]): readonly SlotEntry[] => entries],
    ["before", (entries: readonly SlotEntry[]): readonly SlotEntry[] => entries.toReversed()],
  ])("that come %s an edited value must fit into 64 bits with it", (_, ordered) => {
    const [key, held] = exported(benchAfter(add("{t}a", 1), hold("{t}cart", 9_000, { "{t}a": 2 })));
    const target = benchAfter();
    expect(load(target, ordered([{ ...key, value: int64Max } as SlotEntry, held as SlotEntry]))).toEqual(["1"]);
  });
});

describe("a hold on a missing key", () => {
  const holding = hold("{t}cart", 9_000, { "{t}a": 2 });
  const head = { key: bytes("{t}a"), expiresAtMs: null, warned: 0 } as const;
  const noExtras = { mark: null, isHeld: false, drain: null, grants: [], windows: [] } as const;

  test.each<SlotEntry>([
    { type: "key", ...head, ...noExtras, value: bytes("text") },
    { type: "field", ...head, field: bytes("f"), value: 1 },
    { type: "members", ...head, of: "set", members: [{ member: bytes("m"), score: 0 }] },
  ])("never meets an imported $type that is no counter", (other) => {
    expect(load(benchAfter(holding), [other])).toEqual(["0"]);
    const target = benchAfter();
    load(target, [other]);
    expect(load(target, exported(benchAfter(holding)))).toEqual(["0"]);
  });
});

describe.each([
  ["an open lease", 0],
  ["a lapsed lease", 6_000],
])("%s", (_, ageMs) => {
  const meter = "tokens";
  // oxlint-disable-next-line unicorn/no-thenable -- The plans file has this field.
  const monthly = { meter, included: 1_600, then: "credit", every: "period" };
  const free = { monthly, total: { meter, max: 9_000 }, speed: { meter, rate: "1/day", burst: 9_000 } };
  const file = { default: "free", plans: { free }, shared: { pool: { meter, max: 9_000 } } };
  const leftOf = (bench: PlanBench): Plain[] =>
    Object.values({ ...bench.rows(), ...bench.rows(":shared") }).map(({ left }) => left);
  const booksOf = (bench: PlanBench): unknown[] => [
    bench.invoice(),
    unconfirmedOf(bench.machine, "acme"),
    bench.credit,
  ];

  function wait(bench: PlanBench, ms: number): void {
    bench.tick(ms);
    for (let round = 0; round < 3; round++) bench.node.recover();
  }

  /** Returns a shard that has imported, twice, a lease of 100 tokens that only credit covers. */
  function imported(delayMs: number): PlanBench {
    const [source, target] = [new PlanBench(file), new PlanBench(file)];
    source.grant("first", 1_600);
    source.use(1_600);
    source.admit({ id: "lease", isLease: true, estimate: { tokens: 100 }, forMs: 5_000 });
    wait(source, ageMs);
    target.tickTo(source.timeMs + delayMs);
    const groups = bySlot(exported(source));
    const times = { exportedAtMs: source.timeMs, partsStayMs: 5_000 };
    for (const entries of [...groups, ...groups])
      target.run({ type: "importSlot", database: 0, key: keyOf(entries[0]), ...times, entries });
    return target;
  }

  test("still counts on every limit, is shown as unconfirmed, and is never paid from credit", () => {
    const target = imported(60_000);
    expect([leftOf(target), booksOf(target)]).toEqual([
      [0, 7_300, 7_300, 7_300],
      [["1600 0 0"], ageMs === 0 ? 0 : 100, 1_600],
    ]);
    expect(target.use(1_501)).not.toBe("ALLOWED");
    wait(target, 6_000);
    expect(leftOf(target)).toEqual([0, 7_300, 7_300, 7_300]);
    for (let day = 0; day < 2; day++) wait(target, dayMs);
    expect([target.use(1_501), target.use(1_500)]).toEqual(["PAY", "ALLOWED"]);
    while (target.timeMs < Date.UTC(2027, 1, 3)) wait(target, dayMs);
    expect(booksOf(target)).toEqual([["1600 1500 0 final"], 100, 100]);
    expect(target.machine.statistics.holdEntries).toBe(0);
  });

  test.each([0, 30 * dayMs])("is corrected by a late report, %i ms after the export", (delayMs) => {
    const target = imported(delayMs);
    wait(target, 6_000);
    expect(booksOf(target)).toEqual([["1600 0 0"], 100, 1_600]);
    target.end("lease", 30);
    expect([target.rows().total?.left, target.rows(":shared").pool?.left]).toEqual([7_370, 7_370]);
    expect(booksOf(target)).toEqual([[`1600 30 0${delayMs === 0 ? "" : " final"}`], 0, 1_570]);
  });
});

test("the shared part of a lapsed pass stays as long as that pass, however old the export is", () => {
  const limit = { meter: "tokens", max: 9_000 };
  const file = { default: "free", plans: { free: { total: limit } }, shared: { pool: limit } };
  const [source, target] = [new PlanBench(file), new PlanBench(file)];
  source.start("job", 100, 5_000);
  source.report("job", { total: { tokens: 40 } });
  for (const ms of [6_000, 60_000]) {
    source.tick(ms);
    source.node.recover();
  }
  target.tickTo(source.timeMs + 30 * dayMs);
  const times = { exportedAtMs: source.timeMs, partsStayMs: 5_000 };
  for (const entries of bySlot(exported(source)))
    target.run({ type: "importSlot", database: 0, key: keyOf(entries[0]), ...times, entries });
  target.tick(dayMs / 2);
  target.end("job", 50);
  expect([target.rows().total?.left, target.rows(":shared").pool?.left]).toEqual([8_950, 8_950]);
});

describe("after an import, a request of two days ago that has no stored reply", () => {
  const week = [{ database: 0, prefix: bytes("stock:"), retentionMs: 7 * dayMs }];
  const adopt = (version: number, rules = week): Command => ({
    type: "adoptRules",
    database: null,
    list: { version, rules },
  });
  const importOf = (source: Bench): Command => {
    const whole = new ClusterExport();
    whole.note(source.machine);
    return { type: "importShared", database: null, entries: whole.shared };
  };
  const withoutRules = () => importOf(benchAfter());
  const withWeek = () => [adopt(1), importOf(benchAfter(adopt(1)))];
  const once = { type: "once", id: bytes("pay"), retentionMs: dayMs, forgetsRefusals: true } as const;
  const request: Command = { ...once, bornAtMs: 28 * dayMs, command: add("stock:a", 1) };

  test.each<[string, () => Command[], () => Command[], boolean]>([
    ["is applied by a new shard", () => [], withWeek, true],
    ["is applied by a shard with keys that has never stored a reply", () => [add("a", 1)], withWeek, true],
    ["is refused by a shard that has applied it", () => [request], withWeek, false],
    ["is refused by a shard that has applied it, and was emptied", () => [request, flush], withWeek, false],
    ["is refused if an earlier import may have brought it", () => [withoutRules(), flush], withWeek, false],
    ["is refused if the source had a shorter retention", () => [adopt(1)], () => [withoutRules()], false],
  ])("%s", (_, earlier, imported, isApplied) => {
    const target = benchAfter();
    const isRule = ({ type }: Command): boolean => type === "adoptRules";
    for (const command of earlier().filter(isRule)) target.run(command);
    target.tick(28 * dayMs);
    for (const command of earlier().filter((each) => !isRule(each))) target.run(command);
    target.tick(2 * dayMs);
    for (const command of imported()) target.run(command);
    expect(target.run(request)).toEqual(isApplied ? "1" : "IDEMPOTENCY_EXPIRED");
  });

  test.each([
    ["was deleted in the source", [[]]],
    ["is missing from the file", []],
  ])("a target without rules still knows a short retention that %s, also after a restart", (_, later) => {
    const [source, target] = [
      benchAfter(adopt(1, [{ database: 0, prefix: bytes("stock:"), retentionMs: 3_600_000 }])),
      new ShardBench(),
    ];
    for (const bench of [source, target]) bench.tick(28 * dayMs + 7_200_000);
    for (const rules of later) source.run(adopt(2, rules));
    target.run(importOf(source));
    expect(target.restored().run(request)).toBe("IDEMPOTENCY_EXPIRED");
  });
});

describe("an edited entry is refused", () => {
  const entries = exported(benchAfter(grant("{t}a", "g", 9, 5_000), hold("{t}cart", 9_000, { "{t}a": -2, b: 1 })));
  const key = entries.find(({ type }) => type === "key") as SlotEntryOf<"key">;
  const holdAs = (role: string): SlotEntryOf<"hold"> =>
    entries.find((each) => each.type === "hold" && each.content.spread?.type === role) as SlotEntryOf<"hold">;
  const [primary, part] = [holdAs("primary"), holdAs("part")];
  const receipt = receiptName("grant", bytes("b"), bytes("g"));
  const withContent = (entry: SlotEntryOf<"hold">, content: object): SlotEntry => ({
    ...entry,
    content: { ...entry.content, ...content },
  });
  const withAmount = (amount: object): SlotEntry =>
    withContent(part, { amounts: part.content.amounts.map((each) => ({ ...each, ...amount })) });
  const withGrant = (change: object): SlotEntry => ({
    ...key,
    grants: key.grants.map((each) => ({ ...each, ...change })),
  });
  const opposite = { delta: -1, mark: null, windowEndMs: 0, afterGrant: 0 };
  const parts = [{ key: receipt, indexes: [1], counters: [bytes("b")] }];

  test("but not the original", () => {
    expect(entries.filter((entry) => !isValidEntry(defaultLimits, entry))).toEqual([]);
  });

  test.each<[string, SlotEntry]>([
    ["a held key that no table takes", withAmount({ key: bytes("{b}".padEnd(200_000, "x")) })],
    ["nothing held under a name", withAmount({ delta: 0 })],
    ["portions that cancel out", withAmount({ stream: { opened: 1, booked: 0, later: [opposite] } })],
    ["a hold after the last possible grant", withAmount({ afterGrant: Number.MAX_SAFE_INTEGER })],
    ["a part of a receipt", withContent(part, { spread: { type: "part", primary: receipt } })],
    ["a receipt as a part", withContent(primary, { spread: { type: "primary", indexes: [0], parts } })],
    ["a mark that holds cannot store", { ...key, mark: { lsn: lsn(0), index: 0 } }],
    ["a grant whose receipt would end too late", withGrant({ expiresAtMs: Number.MAX_SAFE_INTEGER })],
  ])("with %s", (_, entry) => {
    expect(isValidEntry(defaultLimits, entry)).toBe(false);
  });

  test("with a session name that no table takes", () => {
    const session = { type: "session", name: new Uint8Array(200_000), expiresAtMs: 9_000 } as const;
    expect(() => benchAfter({ type: "importShared", database: null, entries: [session] })).toThrow("cannot encode");
  });
});
