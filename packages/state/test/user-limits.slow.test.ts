/**
 * No user can take all of a pool of the state, and a user that has exhausted a resource gets no more of it
 * (docs/design/security.md#user-isolation).
 */
import { createHash } from "node:crypto";
import { lsn } from "@quipu/core";
import { effort } from "@quipu/processes/testing";
import { keySlot, SlotSet, slotCount } from "@quipu/routing";
import { fieldName } from "@quipu/tables/common/field-name";
import { defaultLimits } from "@quipu/tables/common/limits";
import type { TransactionOnce } from "@quipu/tables/common/transaction-id";
import { State } from "@quipu/tables/state";
import { describe, expect, test } from "vitest";
import { answerOnce, storeOnce } from "../src/apply/apply-once.ts";
import {
  type Command,
  CounterMachine,
  type MachineLimits,
  type Operation,
  type OutcomeValue,
  ownedId,
  RecordBuilder,
  resourceBits,
  senderOf,
  type StateResource,
  type Usage,
  UsageSearch,
} from "../src/mod.ts";
import { bytesOf } from "./support/arbitraries.ts";
import { epochMs } from "./support/fields.ts";
import { Feed } from "./support/harness.ts";
import { hold as holdOf, release, settle } from "./support/hold-commands.ts";

const at = (key: string) => ({ database: 0, key: bytesOf(key) }) as const;
const add = (key: string): Operation => ({ type: "add", ...at(key), delta: 1 });
const get = (key: string): Operation => ({ type: "get", ...at(key) });

function set(key: string, value: string): Operation {
  const terms = { condition: "always", returnPrevious: false, expiry: { type: "clear" } } as const;
  return { type: "set", ...at(key), value: bytesOf(value), ...terms };
}

function once(owner: string | undefined, id: string, command: Operation): Command {
  return { type: "once", id: ownedId(owner, bytesOf(id)), retentionMs: 60_000, bornAtMs: null, command };
}

function batch(
  owner: string | undefined,
  id: string,
  operation: Operation,
  number = 1,
  expiresAtMs = epochMs + 600_000,
): Command {
  const session = ownedId(owner, bytesOf(id));
  return { type: "session", session, expiresAtMs, number, lowestOpen: number, operations: [operation] };
}

function load(owner: string, text: string): Operation {
  const script = { hash: new Uint8Array(createHash("sha1").update(text).digest()), source: bytesOf(text) };
  return { type: "loadScript", database: null, script, owner };
}

const hold = (id: string, key: string): Operation => holdOf(id, 60_000, { [key]: 1 });

const lock = (name: string): Operation => ({
  type: "lock",
  ...at(name),
  leaseMs: 9_000,
  waitMs: 0,
  permits: 1,
  delayMs: 0,
  owner: null,
});
const codeOf = (outcome: OutcomeValue | undefined): string => (outcome?.type === "error" ? outcome.code : "done");
const feedWith = (limits: Partial<MachineLimits>): Feed => new Feed(new CounterMachine(limits));

/** Returns the number of commands that succeed. The others must be refused as OVERLOADED. */
function countDone(feed: Feed, count: number, command: (index: number) => Command): number {
  const codes = feed
    .apply(
      Array.from({ length: count }, (_, index) => command(index)),
      epochMs,
    )
    .map(codeOf);
  expect(codes.filter((code) => code !== "done" && code !== "OVERLOADED")).toEqual([]);
  return codes.filter((code) => code === "done").length;
}

function usageOf(machine: CounterMachine, name: string, ...prefixes: readonly string[]): Usage {
  const search = new UsageSearch([{ name, prefixes: prefixes.map(bytesOf) }], resourceBits.bytes);
  while (machine.search(search));
  return search.usage[0] as Usage;
}

function reloaded(machine: CounterMachine): CounterMachine {
  const copy = new CounterMachine();
  for (const { key, value } of machine.snapshot()) copy.loadEntry(key, value);
  copy.finishLoad("snapshot");
  expect(copy.stateHash()).toBe(machine.stateHash());
  return copy;
}

describe("a user gets three quarters of what the others leave", () => {
  test("of the sessions", () => {
    const command = (owner: string, n: number): Command => batch(owner, `s${n}`, get("k"));
    const feed = feedWith({ sessionsMax: 400 });
    const got = ["a", "b", "c"].map((owner) => countDone(feed, 500, (n) => command(owner, n)));
    expect(got).toEqual([300, 75, 19]);
    // What was done is still answered.
    expect(countDone(feed, 500, (n) => command("a", n))).toBe(300);
  });

  test("of the room for the replies of sessions", () => {
    const command = (owner: string, n: number): Command => batch(owner, `s${n}`, get("long"));
    const feed = feedWith({ sessionsReplyBytesMax: 400_000 });
    feed.apply([set("long", "x".repeat(10_000))], epochMs);
    expect(["a", "b"].map((owner) => countDone(feed, 50, (n) => command(owner, n)))).toEqual([30, 8]);
  });

  test("of the script cache", () => {
    const feed = new Feed();
    const long = `--${"x".repeat(60_000)}\n`;
    const got = ["a", "b"].map((owner) => countDone(feed, 300, (n) => load(owner, `${long}return '${owner}${n}'`)));
    expect(got).toEqual([210, 53]);
    expect(usageOf(reloaded(feed.machine), "a").scripts).toBe(210);
    feed.apply([{ type: "loadScript", database: null, script: null }], epochMs);
    expect(usageOf(feed.machine, "a").scripts).toBe(0);
  });

  test("but what has no owner may fill the pool", () => {
    expect(countDone(feedWith({ sessionsMax: 400 }), 500, (n) => batch(undefined, `k${n}`, get("k")))).toBe(400);
  });
});

test("an id without an owner never means an entry of a user, and a user's key may be as long as any", () => {
  const feed = new Feed();
  const forged: Command = {
    type: "once",
    id: ownedId(undefined, ownedId("shop", bytesOf("k"))),
    retentionMs: 9,
    bornAtMs: null,
    command: add("n"),
  };
  const longest = "k".repeat(255);
  const outcomes = feed.apply(
    [once("shop", "k", add("n")), forged, once("shop", longest, add("n")), once("shop", `${longest}k`, add("n"))],
    epochMs,
  );
  expect(outcomes.map((each) => (each.type === "integer" ? each.value : codeOf(each)))).toEqual([
    1,
    2,
    3,
    "INVALID_ARGUMENT",
  ]);
});

test("a million clients a day, each with a session of ten minutes, leave most of the sessions free", () => {
  const feed = new Feed();
  const perMinute = Math.ceil(1_000_000 / (24 * 60));
  for (let minute = 0; minute < Math.max(25, effort(24 * 6)); minute++) {
    const nowMs = epochMs + minute * 60_000;
    const clients = Array.from({ length: perMinute }, (_, n) => batch("app", `s${n}`, add("n"), 1, nowMs + 600_000));
    expect(new Set(feed.apply(clients, nowMs).map(codeOf))).toEqual(new Set(["done"]));
  }
  expect(usageOf(feed.machine, "app").sessions).toBe(10 * perMinute);
});

test("ended sessions make room and stay refused, also after a restart", () => {
  const feed = feedWith({ sessionsMax: 8 });
  expect(countDone(feed, 8, (n) => batch("a", `s${n}`, add("n")))).toBe(6);
  feed.apply([batch("b", "s0", add("n")), { type: "endSessions", database: null, owner: "a" }], epochMs);
  for (const machine of [reloaded(feed.machine), feed.machine]) {
    const later = Object.assign(new Feed(machine), { number: feed.number, position: feed.position });
    expect(usageOf(machine, "a")).toMatchObject({ sessions: 0, replyBytes: 0 });
    const commands = [
      batch("a", "s0", add("n")),
      batch("a", "s0", add("n"), 2),
      batch("b", "s0", add("n")),
      batch("a", "new", add("n")),
    ];
    expect(later.apply(commands, epochMs).map(codeOf)).toEqual(["SESSION_EXPIRED", "SESSION_EXPIRED", "done", "done"]);
    expect(machine.read({ type: "get", ...at("n") })).toEqual({ type: "integer", value: 8 });
    later.apply([], epochMs + 600_000);
    expect(machine.statistics.sessions).toBe(0);
  }
});

test("after a split each half counts the idempotency keys that it has, before and after it has swept the others", () => {
  const feed = new Feed();
  const keys = Array.from({ length: 40 }, (_, n) => `a:${n}`);
  feed.apply(
    keys.flatMap((key) => [set(key, "text"), once("a", key, get(key))]),
    epochMs,
  );
  const before = usageOf(feed.machine, "a", "a:");
  const leaving = SlotSet.of([[0, 8_191]]);
  const staying = SlotSet.of([[8_192, slotCount - 1]]);
  feed.apply([{ type: "split", child: 1, epoch: 2, base: lsn(1_000), leaving, staying }], epochMs);
  const stateSplit = feed.machine.stateSplit as NonNullable<CounterMachine["stateSplit"]>;
  while (stateSplit.next(100));
  const left = keys.filter((key) => staying.has(keySlot(bytesOf(key)))).length;
  const expected = { keys: left, idempotencyKeys: left, replyBytes: (before.replyBytes / keys.length) * left };
  expect(feed.machine.hasBacklog).toBe(true);
  expect(usageOf(feed.machine, "a", "a:")).toMatchObject(expected);
  expect(usageOf(reloaded(feed.machine), "a", "a:")).toMatchObject(expected);
  expect(usageOf(feed.machine, "a", "a:")).toMatchObject(expected);
});

test("an ended hold counts for the user who opened it, until it is forgotten", () => {
  const first = new Feed();
  const open = (id: string, key = "{t}n"): Operation => holdOf(`{t}${id}`, 1_000, { [key]: 1 }, { user: "a" });
  first.apply([open("1"), open("2"), open("3"), open("4", "{t}".padEnd(5_000, "x")), hold("h", "n")], epochMs);
  const feed = new Feed(reloaded(first.machine));
  [feed.number, feed.position] = [first.number, first.position];
  feed.apply([settle("{t}1"), release("{t}2"), settle("h")], epochMs);
  expect(usageOf(feed.machine, "a")).toMatchObject({ idempotencyKeys: 2, replyBytes: 0 });
  feed.apply([], epochMs + 1_000);
  expect(usageOf(reloaded(feed.machine), "a").idempotencyKeys).toBe(4);
  expect(usageOf(feed.machine, "a").replyBytes).toBeGreaterThan(5_000);
  expect(feed.apply([settle("{t}4")], epochMs + 60_000).map(codeOf)).toEqual(["done"]);
  feed.apply([], epochMs + defaultLimits.holdRetentionMs + 30_000);
  expect(usageOf(feed.machine, "a")).toMatchObject({ idempotencyKeys: 1, replyBytes: 0 });
});

test("keys, fields, holds and locks count for the prefixes of their names, and once each", () => {
  const feed = new Feed();
  feed.apply(
    [set("a:1", "text"), add("a:b:1"), add("b:1"), add("a"), hold("a:cart", "b:1"), lock("a:job"), lock("b:job")],
    epochMs,
  );
  feed.apply([{ type: "add", ...fieldName(0, bytesOf("a:hash"), bytesOf("f")), delta: 1 }], epochMs);
  expect(usageOf(feed.machine, "a", "a:b:", "a:")).toMatchObject({ keys: 4, holds: 1, locks: 1 });
  expect(usageOf(feed.machine, "b", "b:")).toMatchObject({
    keys: 1,
    bytes: "b:1".length + "b:job".length,
    holds: 0,
    locks: 1,
  });
  expect(usageOf(feed.machine, "all", "")).toMatchObject({ keys: 6, holds: 1, locks: 2 });
});

test("counters that holds may create count as keys", () => {
  const feed = new Feed();
  feed.apply([holdOf("a:cart", 60_000, { "a:1": 1, "a:2": 1 }), hold("a:other", "a:1")], epochMs);
  expect([usageOf(feed.machine, "a", "a:").keys, feed.machine.statistics.takenKeys]).toEqual([3, 3]);
  feed.apply([settle("a:cart"), settle("a:other")], epochMs);
  expect(usageOf(feed.machine, "a", "a:").keys).toBe(2);
});

test.each<[StateResource, Partial<MachineLimits>, (index: number) => Command]>([
  ["sessions", { sessionsMax: 8 }, (n) => batch("a", `s${n}`, get("k"))],
  ["replyBytes", { sessionsReplyBytesMax: 80 }, (n) => batch("a", `s${n}`, get("k"))],
])("the usage tells when a user is refused because of its share of %s: %o", (resource, limits, command) => {
  const feed = feedWith(limits);
  expect(usageOf(feed.machine, "a").usedUpShares).toBe(0);
  expect(countDone(feed, 20, command)).toBeLessThan(20);
  expect(["a", "b"].map((name) => usageOf(feed.machine, name).usedUpShares)).toEqual([resourceBits[resource], 0]);
});

test("transactions over shards that a user begins at once all keep their replies, and take no room from others", () => {
  const state = new State({ ...defaultLimits, storedBytesMax: 2_000 }, 1, undefined);
  const onceOf = (owner: string, n: number): TransactionOnce => ({
    ...{ id: ownedId(owner, bytesOf(`k${n}`)), retentionMs: 60_000, bornAtMs: null },
    ...{ first: at("k"), fingerprint: { low: 1, high: 2 } },
  });
  const begun = Array.from({ length: 30 }, (_, n) => onceOf("a", n));
  expect(begun.filter((each) => answerOnce(state, 0, each) !== null)).toEqual([]);
  const reply = { type: "array", items: [{ type: "bytes", value: new Uint8Array(100) }] } as const;
  for (const each of begun) storeOnce(state, 0, each, reply, false);
  expect(answerOnce(state, 0, onceOf("b", 0))).toBeNull();
  const repeated = begun.map((each) => answerOnce(state, 0, each));
  expect(repeated).toEqual(begun.map(() => reply));
});

describe("the search for usage", () => {
  function addKeys(feed: Feed, from: number, count: number): void {
    feed.apply(
      Array.from({ length: count }, (_, n) => add(`a:${from + n}`)),
      epochMs,
    );
  }
  const users = [{ name: "a", prefixes: [bytesOf("a:")] }];

  test("ends although a user adds more than a slice of keys between any two slices", () => {
    const [feed, search] = [new Feed(), new UsageSearch(users, resourceBits.keys)];
    addKeys(feed, 0, 6_000);
    expect(feed.machine.search(search)).toBe(true);
    addKeys(feed, 6_000, 6_000);
    expect(feed.machine.search(search)).toBe(false);
    expect(search.usage[0]?.keys).toBe(12_000);
  });

  test("counts locks without a look at the keys", () => {
    const [feed, search] = [new Feed(), new UsageSearch(users, resourceBits.locks)];
    addKeys(feed, 0, 6_000);
    feed.apply([lock("a:job")], epochMs);
    expect(feed.machine.search(search)).toBe(false);
    expect(search.usage[0]?.locks).toBe(1);
  });
});

describe("a user that has exhausted a resource", () => {
  /** One record: commands of that user, then those of another one. */
  function recordOf(
    feed: Feed,
    resource: StateResource,
    own: readonly Command[],
    others: readonly Command[] = [],
  ): Uint8Array {
    const builder = new RecordBuilder();
    for (const command of own) builder.command(command, Infinity, senderOf("a", resourceBits[resource]));
    for (const command of others) builder.command(command, Infinity, "b");
    return builder.finish({ node: 7, incarnation: 1, number: ++feed.number }, epochMs);
  }

  test.each<[StateResource, Command, Command]>([
    ["keys", add("new"), add("old")],
    ["keys", hold("h2", "new"), settle("h")],
    ["bytes", set("old", "a longer text"), once("a", "k2", { type: "delete", database: 0, keys: [bytesOf("old")] })],
    ["holds", hold("h2", "old"), hold("h", "promised")],
    ["idempotencyKeys", hold("h2", "old"), settle("h")],
    ["replyBytes", hold("h2", "old"), hold("h", "promised")],
    ["locks", lock("job"), add("new")],
    ["sessions", batch("a", "s2", add("old")), batch("a", "s", add("old"), 2)],
    ["idempotencyKeys", once("a", "k2", add("old")), once("a", "k", add("old"))],
    ["replyBytes", batch("a", "s", add("old"), 2), add("old")],
    ["scripts", load("a", "return 2"), load("a", "return 1")],
  ])("gets no more %s, goes on with what it has, and holds up nobody else", (resource, refused, allowed) => {
    const feed = new Feed();
    feed.apply(
      [once("a", "k", add("old")), batch("a", "s", add("old")), hold("h", "promised"), load("a", "return 1")],
      epochMs,
    );
    const outcomes = feed.applyBuilt(recordOf(feed, resource, [refused, allowed], [refused]));
    expect(outcomes.map(codeOf)).toEqual(["OVERLOADED", "done", "done"]);
  });

  test.each([settle("h"), release("h")])("can $type a hold under one more idempotency key", (end) => {
    const feed = new Feed();
    feed.apply([hold("h", "promised")], epochMs);
    const commands = ["first", "first", "second"].map((id) => once("a", id, end));
    const outcomes = feed.applyBuilt(recordOf(feed, "idempotencyKeys", commands));
    expect(outcomes.map(codeOf)).toEqual(["done", "done", "OVERLOADED"]);
  });

  /** Returns the command that a RENAME from another shard applies here. */
  const arrival = (key: string, value: string): Command => {
    return { type: "putEntry", ...at(key), value: bytesOf(value), expiresAtMs: -1 };
  };
  const longer = (key: string): Command => {
    return { type: "rename", ...at(key), target: bytesOf(key.padEnd(100, "x")), ifAbsent: false };
  };

  test.each<[StateResource, Partial<MachineLimits>, (key: string) => Command]>([
    ["keys", { keysMax: 80 }, (key) => arrival(`new${key}`, "x")],
    ["bytes", { storedBytesMax: 2_000 }, (key) => arrival(`new${key}`, "x".repeat(94))],
    ["bytes", { storedBytesMax: 2_000 }, longer],
  ])("cannot fill the %s of a shard by renaming its keys (%#)", (resource, limits, rename) => {
    const feed = feedWith(limits);
    const keys = Array.from({ length: 50 }, (_, n) => `k${10 + n}`);
    feed.apply(keys.map(add), epochMs);
    const codes = feed
      .applyBuilt(recordOf(feed, resource, keys.map(rename), [set("other", "x".repeat(120))]))
      .map(codeOf);
    expect([codes[0], codes.at(-2), codes.at(-1)]).toEqual(["done", "OVERLOADED", "done"]);
  });

  test("cannot fill a shard by renaming its keys in scripts over shards", () => {
    const feed = feedWith({ keysMax: 80 });
    const arrivalByScript = (): string | undefined => {
      const check = { ...at("new"), script: null, expected: null, outcome: { type: "ok" } } as const;
      const found = feed.machine.read({ type: "compareImage", ...check });
      const image = found.type === "array" ? found.items[1] : undefined;
      const expected = image?.type === "bytes" ? image.value : null;
      const changes = { entries: [], room: { keys: 1, bytes: 0 }, publications: [], timeUs: 0 };
      return feed
        .applyBuilt(recordOf(feed, "keys", [{ type: "swapImage", ...check, expected, ...changes }]))
        .map(codeOf)[0];
    };
    feed.apply(
      Array.from({ length: 69 }, (_, n) => add(`k${n}`)),
      epochMs,
    );
    expect(arrivalByScript()).toBe("done");
    feed.apply([add("k69")], epochMs);
    expect(arrivalByScript()).toBe("OVERLOADED");
  });

  test("gets none either by a command that has waited for a transaction, also across a restart", () => {
    const feed = new Feed();
    const transaction = { primarySlot: 1, node: 1, incarnation: 1, number: 1 };
    const head = { transaction, startedAtMs: epochMs, deadlineMs: epochMs + 5_000 };
    const work = {
      watches: [],
      conditions: [],
      operations: [set("new", "1")],
      indexes: [0],
      atomicity: "all",
    } as const;
    feed.apply(
      [{ type: "prepare", ...head, work, participants: [1, 2], once: null, protocol: "two", remembers: false }],
      epochMs,
    );
    feed.machine.apply(lsn(100), recordOf(feed, "keys", [set("new", "2")]));
    expect(feed.machine.hasWaiting).toBe(true);
    const later = Object.assign(new Feed(reloaded(feed.machine)), { number: feed.number, position: lsn(100) });
    later.apply([{ type: "finish", transaction, deadlineMs: head.deadlineMs, commit: false, decidedAtMs: 0 }], epochMs);
    expect(later.machine.read({ type: "get", ...at("new") })).toEqual({ type: "nil" });
  });
});
