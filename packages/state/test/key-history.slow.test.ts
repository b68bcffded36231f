/**
 * Compares the history of one key, replayed from the commands for its slot only, with a machine that has applied
 * everything.
 */
import fc from "fast-check";
import { ByteWriter, type Lsn, lsn } from "@quipu/core";
import { isFullEffort } from "@quipu/processes/testing";
import { keySlot, SlotSet } from "@quipu/routing";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import { eachEntry, writeEntry } from "@quipu/tables/common/store-entry";
import { expect, test } from "vitest";
import { versionAt } from "../src/access/version.ts";
import { withPlans } from "../src/book/compile-plans.ts";
import { slotOfEntry } from "../src/dump/entries.ts";
import { ClusterExport } from "../src/export/cluster-export.ts";
import { type KeyChange, KeyHistory } from "../src/history/key-history.ts";
import { CounterMachine } from "../src/machine/machine.ts";
import { notedKeysMax } from "../src/operations/databases.ts";
import type { Operation } from "../src/operations/operations.ts";
import { decideShared } from "../src/plans/shared-steps.ts";
import type { Command } from "../src/record/command.ts";
import { modelScripts } from "../src/testing/model-scripts.ts";
import { scriptOf } from "../src/testing/scripts.ts";
import { bytesOf, keyNames, tameCommand, tameOnce, tameSession, textOf } from "./support/arbitraries.ts";
import { buildRecord, Feed, refusalRetentionMs, runs, schedule } from "./support/harness.ts";
import { grant, growth, hold, partOf, settle, settleWith, windowRule } from "./support/hold-commands.ts";
import { budgetOperation, holdOperation } from "./support/hold-operations.ts";
import { adopting, rateCommand, rateSchedule } from "./support/rate-operations.ts";
import { stamped } from "./support/views.ts";
import * as steps from "./transactions/shard-bench.ts";

interface Logged {
  readonly position: Lsn;
  readonly record: Uint8Array;
}

function historyOf(key: string, isWhole: boolean, changes: KeyChange[] = []): KeyHistory {
  const machine = new CounterMachine({ idempotencyRefusalRetentionMs: refusalRetentionMs });
  const name = { database: 0, key: bytesOf(key) };
  return new KeyHistory(machine, { name, isWhole, take: (change) => changes.push(change) });
}

/** Applies the commands, and returns their records. */
function logged(feed: Feed, commands: readonly Command[], stampMs: number): Logged {
  const { record } = buildRecord(commands, { number: ++feed.number, stampMs, epoch: feed.machine.epoch });
  feed.applyBuilt(record);
  return { position: feed.position, record };
}

const shown = (value: unknown): string => (value instanceof Uint8Array ? `b:${textOf(value)}` : String(value));

test.each([
  ["all commands", tameCommand, 20, 0.02],
  ["sessions and idempotency keys", fc.oneof(tameOnce, tameSession), 20, 0.02],
  ["holds", holdOperation, 20, 0],
  ["budgets", budgetOperation, 20, 0],
  ["rates", rateCommand, 20, 0],
])("%s: the values are those of a replica", (_, command, count, leastPart) => {
  let [parts, all] = [0, 0];
  fc.assert(
    fc.property(command === rateCommand ? rateSchedule : schedule(command), fc.nat(7), (steps, from) => {
      const feed = new Feed();
      const log: Logged[] = [];
      let snapshot: readonly { readonly key: Uint8Array; readonly value: Uint8Array }[] = [];
      for (const [at, { stampMs, commands }] of stamped(steps).entries()) {
        if (at === from) snapshot = feed.machine.snapshot();
        const entry = logged(feed, commands, stampMs);
        if (at >= from || from >= steps.length) log.push(entry);
      }
      for (const key of keyNames) {
        for (const isWhole of key === keyNames[0] ? [true, false] : [false]) {
          const changes: KeyChange[] = [];
          const history = historyOf(key, isWhole, changes);
          const stored = new ByteWriter();
          for (const entry of snapshot) writeEntry(stored, entry.key, entry.value);
          eachEntry(stored.bytes(), (entry) => history.load(entry));
          history.finishLoad();
          const first = shown(history.value);
          for (const { position, record } of log) history.apply(position, record);
          if (!isWhole) all++;
          if (history.isTied) {
            expect(isWhole).toBe(false);
            continue;
          }
          if (!isWhole) parts++;
          const read = feed.machine.read({ type: "get", database: 0, key: bytesOf(key) });
          const value = read.type === "integer" || read.type === "bytes" ? read.value : null;
          expect(shown(history.value)).toBe(shown(value));
          expect(history.held).toBe(feed.machine.heldOf({ database: 0, key: bytesOf(key) }));
          const values = [first, ...changes.map(({ after }) => shown(after))];
          expect(changes.map(({ before }) => shown(before))).toEqual(values.slice(0, -1));
          expect(values.at(-1)).toBe(shown(value));
        }
      }
    }),
    runs(count),
  );
  // Otherwise the test would say nothing about commands that are left out.
  if (isFullEffort()) expect(parts / all).toBeGreaterThan(leastPart);
});

test("what has drained is a change of its own", () => {
  const [feed, changes] = [new Feed(), [] as KeyChange[]];
  const history = historyOf("b", true, changes);
  history.finishLoad();
  const rules = { rate: { amount: 1, intervalMs: 10 }, maximum: 9 };
  for (const [at, commands] of [[adopting(1, [rules, {}]), add("b", 5)], [add("b", 1)], [], []].entries()) {
    const { position, record } = logged(feed, commands, 1_000_000 + 20 * at);
    history.apply(position, record);
  }
  const lines = changes.map(({ cause, after }) => `${cause.type} ${shown(after)}`);
  expect(lines).toEqual(["add 5", "drain 3", "add 4", "drain 2", "end null"]);
});

test("a script that was loaded before is known", () => {
  const script = modelScripts[0] as (typeof modelScripts)[number];
  const load: Command = { type: "loadScript", database: null, script };
  const call: Command = { type: "runScript", database: 0, keys: [bytesOf("b")], args: [], ...script, source: null };
  const feed = new Feed();
  const history = historyOf("b", false);
  history.finishLoad();
  for (const command of [load, call]) {
    const { position, record } = logged(feed, [command], 1_000_000);
    history.apply(position, record);
  }
  expect(feed.machine.read({ type: "get", database: 0, key: bytesOf("b") })).toEqual({ type: "integer", value: 1 });
  expect(history.value).toBe(1);
});

const add = (key: string, delta: number): Command => ({ type: "add", database: 0, key: bytesOf(key), delta });

/** One line for each change. */
function told(changes: readonly KeyChange[]): string[] {
  return changes.map(({ cause, requests, before, after, held }) => {
    const { type, request, session, holds } = cause;
    const who = [
      ...(request === null ? [] : [`request ${textOf(request)}`]),
      ...(session === null ? [] : [`session ${textOf(session.session)} ${session.number}`]),
      ...holds.map(({ id, owner }) => `hold ${textOf(id)} of ${owner === null ? "-" : textOf(owner)}`),
    ];
    return [`${type} ${shown(before)} -> ${shown(after)}`, `held ${held}`, `${requests}`, ...who].join(", ");
  });
}

test.each([
  ["alone", [settleWith("job", { c: -3, q: 4 })]],
  [
    "over shards, after an attempt that failed",
    [1, 2].flatMap((number) => [
      steps.prepare(number, [settleWith("job", { c: -3, q: 4 })]),
      steps.finish(number, number === 2),
    ]),
  ],
])("shows the end of a grant, and a settlement for a past window: %s", (_, settling) => {
  const feed = new Feed();
  const log = [
    logged(feed, [windowRule("q", 500, {}), grant("c", "g", 9, 1_500), hold("job", 9_000, { c: -4, q: 4 })], 1_000),
    ...settling.map((command) => logged(feed, [command], 1_600)),
  ];
  const [credit = [], quota = []] = ["c", "q"].map((key) => {
    const changes: KeyChange[] = [];
    const history = historyOf(key, true, changes);
    for (const { position, record } of log) history.apply(position, record);
    return changes;
  });
  expect(credit.map(({ cause, after }) => `${cause.type} ${shown(after)}`)).toEqual([
    "grant 9",
    "hold 9",
    "end 4",
    "settle 1",
    "end 0",
  ]);
  expect(quota.filter(({ cause }) => cause.past !== undefined)).toMatchObject([
    { position: feed.position, after: null, cause: { type: "settle", past: { delta: 4, windowEndMs: 1_500 } } },
  ]);
});

test.each([false, true])("shows a stream that crosses the end of a window; over shards: %s", (isSpread) => {
  const feed = new Feed();
  const [part, grow] = [partOf("job", { q: 5 }), growth("job", { q: 9 })];
  const parts = [1, 2].flatMap((number) => [steps.prepare(number, [part]), steps.finish(number, number === 2)]);
  const log = [
    logged(feed, [windowRule("q", 500, { keep: 3 }), hold("job", 2_000, { q: 4 })], 1_000),
    logged(feed, [grow], 1_600),
    ...(isSpread ? parts : [part]).map((command) => logged(feed, [command], 2_100)),
    logged(feed, [growth("job", { q: 11 })], 2_900),
    logged(feed, [], 3_000),
  ];
  const changes: KeyChange[] = [];
  const history = historyOf("q", true, changes);
  for (const { position, record } of log) history.apply(position, record);
  expect(changes.flatMap(({ cause }) => cause.past ?? [])).toEqual([
    { delta: 4, windowEndMs: 1_500 },
    { delta: 1, windowEndMs: 2_000 },
  ]);
});

test("names a stream that expires after it has grown and booked a part", () => {
  const feed = new Feed();
  const commands = [add("c", 20), hold("job", 500, { c: -4 }), growth("job", { c: -9 }), partOf("job", { c: -5 })];
  const log = [...commands.map((command) => logged(feed, [command], 1_000)), logged(feed, [], 1_500)];
  const changes: KeyChange[] = [];
  const history = historyOf("c", true, changes);
  for (const { position, record } of log) history.apply(position, record);
  expect(told(changes).slice(2)).toEqual([
    "grow 20 -> 20, held 9, 1, hold job of -",
    "settle 20 -> 15, held 4, 1, hold job of -",
    "end 15 -> 15, held 0, 1, hold job of -",
  ]);
});

test("says by how much, by how many requests, by which request, session and hold", () => {
  const feed = new Feed();
  const changes: KeyChange[] = [];
  const history = historyOf("{s}tock", false, changes);
  const key = bytesOf("{s}tock");
  const apply = (stampMs: number, ...commands: readonly Command[]): void => {
    const { position, record } = logged(feed, commands, stampMs);
    history.apply(position, record);
  };
  const once = { type: "once", id: bytesOf("order-1"), retentionMs: 1_000, bornAtMs: null } as const;
  const order: Command = { ...once, command: { type: "add", database: 0, key, delta: -1 } };
  const hold = (id: string): Command => ({
    ...{ type: "hold", database: 0, key: bytesOf(id), lifetimeMs: 50, owner: bytesOf("ann"), upTo: false },
    ...{ amounts: [{ key, delta: -3 }], spread: null },
  });
  apply(10, ...Array.from({ length: 50 }, () => add("{s}tock", 1)), add("other", 5));
  apply(11, add("{s}tock", 2), add("{s}tock", 3), add("{s}tock", -1));
  apply(12, order, order);
  apply(13, hold("{s}1"), hold("{s}2"));
  const settled = { key: bytesOf("{s}1"), amounts: null, counters: [], indexes: [], parts: 0 } as const;
  apply(14, { type: "settle", database: 0, ...settled });
  apply(100, add("other", 1));
  const session = { type: "session", session: bytesOf("app"), expiresAtMs: 9_000, number: 4, lowestOpen: 1 } as const;
  apply(101, { ...session, operations: [{ type: "delete", database: 0, keys: [key] }] });
  expect(told(changes)).toEqual([
    "add null -> 50, held 0, 50",
    "add 50 -> 55, held 0, 2",
    "add 55 -> 54, held 0, 1",
    "add 54 -> 53, held 0, 1, request order-1",
    "hold 53 -> 53, held 3, 1, hold {s}1 of ann",
    "hold 53 -> 53, held 6, 1, hold {s}2 of ann",
    "settle 53 -> 50, held 3, 1, hold {s}1 of ann",
    "end 50 -> 50, held 0, 1, hold {s}2 of ann",
    "delete 50 -> null, held 0, 1, session app 4",
  ]);
});

test("a late copy of a batch that the client gave up is not applied, though the batch after it had other keys", () => {
  const feed = new Feed();
  const history = historyOf("a", false);
  const batch = (number: number, lowestOpen: number, key: string): Command => ({
    ...{ type: "session", session: bytesOf("app"), expiresAtMs: 9_000, number, lowestOpen },
    operations: [{ type: "add", database: 0, key: bytesOf(key), delta: 1 }],
  });
  for (const command of [batch(1, 1, "a"), batch(3, 3, "b"), batch(2, 1, "a")]) {
    const { position, record } = logged(feed, [command], 10);
    history.apply(position, record);
  }
  expect(history.value).toBe(1);
});

const script = (source: string, key: string) => ({ type: "runScript", ...scriptOf(source, [key]) }) as const;
// The history of "a" leaves the value of "b" out, so there this script costs nothing.
const costly = script("for i = 1, redis.call('GET', KEYS[1]) or 0 do end", "b");
const increment = script("return redis.call('INCR', KEYS[1])", "a");
const batchOf = (operations: readonly Operation[]): Command => ({
  type: "session",
  session: bytesOf("app"),
  expiresAtMs: 9_000,
  number: 1,
  lowestOpen: 1,
  operations,
});

/** Checks that the history of "a" has the value of a replica after each command. Returns true if one slot sufficed. */
function followsReplica(commands: readonly Command[], level: number): boolean {
  const limits = { requestStepsMax: 10_000, outcomeBytesMax: 5_000 };
  const replica = new CounterMachine(limits);
  const name = { database: 0, key: bytesOf("a") };
  const part = new KeyHistory(new CounterMachine(limits), { name, isWhole: false, take: () => undefined });
  const before = [add("a", 1), add("b", 6_000), steps.set("long", "x".repeat(4_985))];
  for (const [at, command] of [...before, ...commands].entries()) {
    const { record } = buildRecord([command], { number: at + 1, stampMs: 10 });
    record[2] = level;
    for (const each of [replica, part]) each.apply(lsn(at + 1), record);
    if (part.isTied) return false;
    expect(replica.read({ type: "get", ...name })).toEqual({ type: "integer", value: part.value });
  }
  return true;
}

test.each([2, 3])("level %i: an addition in a batch does not depend on the steps of other slots", (level) => {
  expect(followsReplica([batchOf([costly, costly, steps.add("a", 1), steps.get("a")])], level)).toBe(true);
});

test.each([2, 3])("level %i: a call that needs steps or room in a batch with other slots needs them all", (level) => {
  expect(followsReplica([batchOf([costly, costly, increment])], level)).toBe(false);
  expect(followsReplica([batchOf([steps.get("long"), hold("{a}h", 1_000, { a: 1 })])], level)).toBe(false);
  expect(followsReplica([batchOf([steps.add("b", 1), hold("{a}h", 1_000, { a: 1 })])], level)).toBe(true);
  expect(followsReplica([batchOf([increment, increment])], level)).toBe(true);
});

test("batches that are resent or abandoned give the values of a replica", () => {
  const heavy = script("for i = 1, 6000 do end return redis.call('INCR', KEYS[1])", "a");
  const call = fc.constantFrom<Operation>(costly, heavy, steps.add("a", 1), steps.add("b", 1), steps.get("long"));
  let followed = 0;
  fc.assert(
    fc.property(fc.array(call, { maxLength: 5 }), fc.nat(2), fc.constantFrom(2, 3), (calls, resends, level) => {
      const attempts = Array.from({ length: 1 + resends }, () => [batchOf(calls), add("a", 100)]);
      if (followsReplica(attempts.flat(), level)) followed++;
    }),
    runs(100),
  );
  expect(followed).toBeGreaterThan(0);
});

test("a transaction that watches an absent key needs the whole shard, because removals in other slots give it its version", () => {
  const feed = new Feed();
  const others = Array.from({ length: notedKeysMax + 1 }, (_, index) => add(`{other}${index}`, 1));
  const log = [logged(feed, others, 10), logged(feed, [{ type: "flush", database: 0 }], 11)];
  const name = { database: 0, key: bytesOf("a") };
  const watches = [{ ...name, version: versionAt(feed.machine["state"], name) }];
  const operations = [{ type: "add", ...name, delta: 7 }] as const;
  log.push(logged(feed, [{ type: "transaction", watches, conditions: [], atomicity: "each", operations }], 12));
  const [part, whole] = [historyOf("a", false), historyOf("a", true)];
  for (const history of [part, whole]) for (const { position, record } of log) history.apply(position, record);
  expect((part.isTied ? whole : part).value).toBe(7);
});

test("an imported hold in parts needs the whole shard, which joins them", () => {
  const source = new Feed();
  logged(source, [add("a", 10), hold("cart", 60_000, { a: -3 })], 10);
  const slots = ["a", "cart"].map((key) => keySlot(bytesOf(key))).sort((left, right) => left - right);
  const shard = new ClusterExport().open(source.machine, SlotSet.of(slots.map((slot) => [slot, slot] as const)));
  const entries = [...shard.entries()].map(({ entry }) => entry);
  const imports = ["a", "cart"].map((name): Command => {
    const key = bytesOf(name);
    const own = entries.filter((entry) => slotOfEntry(entry) === keySlot(key));
    return { type: "importSlot", database: 0, key, exportedAtMs: 10, partsStayMs: 5_000, entries: own };
  });
  const feed = new Feed(new CounterMachine());
  const log = [...imports, settle("cart")].map((command) => logged(feed, [command], 20));
  const [part, whole] = [historyOf("a", false), historyOf("a", true)];
  for (const history of [part, whole]) for (const { position, record } of log) history.apply(position, record);
  expect((part.isTied ? whole : part).value).toBe(7);
});

test("a change of rules beside a transaction on another slot hides no change", () => {
  const feed = new Feed();
  const log = [
    add("b", 1),
    // The history of "a" leaves this out, so there the transaction is prepared, and the rules wait for its end.
    steps.bound("b", 0, 5),
    steps.prepare(1, [steps.add("b", 9)]),
    windowRule("q", 500, {}),
    add("a", 7),
  ].map((command) => logged(feed, [command], 1_000));
  expect(feed.machine.read({ type: "get", database: 0, key: bytesOf("a") })).toEqual({ type: "integer", value: 7 });
  const [part, whole] = [historyOf("a", false), historyOf("a", true)];
  for (const history of [part, whole]) for (const { position, record } of log) history.apply(position, record);
  expect((part.isTied ? whole : part).value).toBe(7);
});

test("a transaction from before the backup leaves no part of a large set in another slot", () => {
  const feed = new Feed();
  const conditions = { ifAbsent: false, ifPresent: false, ifGreater: false, ifLess: false };
  const addMembers = (from: number, length: number): Operation => {
    const members = Array.from({ length }, (_, at) => ({ score: at, member: bytesOf(`member ${from + at}`) }));
    return {
      type: "addMembers",
      database: 0,
      key: bytesOf("b"),
      of: "zset",
      members,
      conditions,
      countsChanged: false,
    };
  };
  logged(feed, [addMembers(0, 2_000), steps.prepare(1, [addMembers(2_000, 1)])], 1_000);
  const [history, stored] = [historyOf("a", false), new ByteWriter()];
  for (const entry of feed.machine.snapshot()) writeEntry(stored, entry.key, entry.value);
  eachEntry(stored.bytes(), (entry) => history.load(entry));
  history.finishLoad();
  for (const command of [steps.finish(1, true), steps.prepare(2, [addMembers(0, 100)]), add("a", 7)]) {
    const { position, record } = logged(feed, [command], 1_000);
    history.apply(position, record);
  }
  expect([history.isTied, history.value]).toEqual([false, 7]);
});

test("records that are void or come twice change nothing", () => {
  const changes: KeyChange[] = [];
  const history = historyOf("a", false, changes);
  const record = (number: number): Uint8Array => buildRecord([add("a", 1)], { number, stampMs: 10 }).record;
  for (const [at, number] of [1, 1, 3, 2].entries()) history.apply(lsn(at + 1), record(number));
  expect(changes.map(({ position }) => position)).toEqual([1, 4]);
});

test.each([
  [1, false],
  [300, true],
])("a hold that expires with %i holds of other slots needs the whole log: %s", (count, isTied) => {
  const [feed, history] = [new Feed(), historyOf("a", false)];
  history.finishLoad();
  const others = Array.from({ length: count }, (_, at) => hold(`{b}${at}`, 10, { b: 1 }));
  const log = [logged(feed, [...others, hold("{a}cart", 11, { a: 1 })], 1_000), logged(feed, [], 2_000)];
  for (const { position, record } of log) history.apply(position, record);
  expect(history.isTied).toBe(isTied);
});

test.each([
  [null, false],
  [2, true],
])("rules with KEEP %s need the whole log, because keys of other slots can hold them up: %s", (keep, isTied) => {
  const history = historyOf("a", false);
  history.finishLoad();
  const { position, record } = logged(new Feed(), [windowRule("b", 100, { keep })], 1_000);
  history.apply(position, record);
  expect(history.isTied).toBe(isTied);
});

test("each addition of a transaction is a change, also if they cancel out, but not if it is aborted", () => {
  const [feed, changes] = [new Feed(), [] as KeyChange[]];
  const history = historyOf("a", true, changes);
  history.finishLoad();
  const operations = [steps.add("a", -3), steps.add("b", 1), steps.add("a", 3)];
  const ofBranch = (number: number, commit: boolean) => [
    steps.prepare(number, operations),
    steps.finish(number, commit),
  ];
  for (const command of [add("a", 5), ...ofBranch(1, false), ...ofBranch(2, true), steps.decide(3, operations)]) {
    const { position, record } = logged(feed, [command], 1_000);
    history.apply(position, record);
  }
  expect(changes.map(({ after }) => after)).toEqual([5, 2, 5, 2, 5]);
});

test("the counters of plans have a history, with the pass of each change", () => {
  const feed = new Feed();
  const log: Logged[] = [];
  const apply = (command: Command): OutcomeValue => {
    const { record } = buildRecord([command], { number: ++feed.number, stampMs: 1_000 + feed.number });
    const [outcome] = feed.applyBuilt(record);
    log.push({ position: feed.position, record });
    return outcome as OutcomeValue;
  };
  const limit = { meter: "tokens", max: 100 };
  const rules = withPlans([], 0, { default: "free", plans: { free: { used: limit } }, shared: { all: limit } });
  apply({ type: "adoptRules", database: null, list: { version: 1, rules } });
  const tokens = { name: bytesOf("tokens"), known: null, estimate: null, used: null };
  const pass = { database: 0, key: bytesOf("api:{acme}"), id: bytesOf("job"), attributes: [], bornAtMs: null };
  for (const decision of [
    { type: "admit", ...pass, lifetimeMs: 5_000, meters: [{ ...tokens, known: 1, estimate: 10 }] },
    { type: "report", ...pass, lifetimeMs: 5_000, step: "finish", meters: [{ ...tokens, used: 7 }] },
  ] as const) {
    const work = decideShared(decision, { uniqueId: () => bytesOf("ticket"), untilMs: () => 9_000 });
    for (let next = work.next(); next.done !== true;) next = work.next(apply(next.value));
  }
  const told = (key: string): string[] => {
    const changes: KeyChange[] = [];
    const history = historyOf(key, false, changes);
    history.finishLoad();
    for (const { position, record } of log) history.apply(position, record);
    expect(history.isTied).toBe(false);
    return changes.map(
      ({ cause, after }) => `${cause.type} ${cause.holds.map(({ id }) => textOf(id)).join()}: ${shown(after)}`,
    );
  };
  expect(told("api:used:{acme}")).toEqual(["admit api:{acme}:job: 1", "report api:{acme}:job: 8"]);
  expect(told("api:all:{:shared}")).toEqual(["book api:{acme}:job: 1", "book api:{acme}:job: 8"]);
});
