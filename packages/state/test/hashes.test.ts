/**
 * Tests hashes: large ones are removed in steps, rules apply to their fields, and scripts may delete and create one
 * under the same key.
 */
import { keySlot, slotCount, tagOfSlot, slot } from "@quipu/routing";
import { replyText } from "@quipu/state/testing";
import { fieldName, fieldNameBytes } from "@quipu/tables/common/field-name";
import { expect, test } from "vitest";
import { CounterMachine } from "../src/machine/machine.ts";
import type { Command } from "../src/record/command.ts";
import { sha1 } from "../src/scripts/sha1.ts";
import { bytesOf } from "./support/arbitraries.ts";
import { Feed } from "./support/harness.ts";

const add = (key: string, field: string, delta = 1): Command => ({
  type: "add",
  ...fieldName(0, bytesOf(key), bytesOf(field)),
  delta,
});
const count = (key: string) => ({ type: "countFields", database: 0, key: bytesOf(key) }) as const;
const remove = (key: string): Command => ({ type: "delete", database: 0, keys: [bytesOf(key)] });

test("a field is in the slot of its hash, whatever braces their names have", () => {
  for (let number = 0; number < slotCount; number++) {
    const key = bytesOf(tagOfSlot(slot(number)));
    expect(keySlot(fieldName(0, key, bytesOf("}{x}")).key)).toBe(number);
  }
  for (const key of ["", "{", "}", "{}", "a}b", "{a}b", "{}{a}", "x".repeat(300)]) {
    expect(keySlot(fieldName(3, bytesOf(key), bytesOf("f")).key)).toBe(keySlot(bytesOf(key)));
  }
});

test("a deleted hash goes in steps of one record, and clients see nothing of that", () => {
  const feed = new Feed(new CounterMachine({ expiriesPerRecordMax: 100 }));
  const { machine } = feed;
  const fields = 1_000;
  feed.apply(
    Array.from({ length: fields }, (_, at) => add("h", `f${at}`)),
    10,
  );
  expect(machine.read(count("h"))).toEqual({ type: "integer", value: fields });
  // The first field of the new hash is one that the old one still has.
  const replies = feed.apply([remove("h"), add("h", "f7", 5), count("h") as unknown as Command], 11).map(replyText);
  expect(replies).toEqual(["i:1", "i:5", "i:1"]);
  let left = machine.statistics.keys;
  expect(left).toBeGreaterThan(fields - 150);
  let records = 0;
  for (; machine.nextDueMs <= 11; records++) {
    feed.apply([], 11);
    const now = machine.statistics.keys;
    expect(left - now).toBeLessThanOrEqual(201);
    left = now;
  }
  expect(records).toBeGreaterThan(3);
  // The hash and its field.
  expect(left).toBe(2);
  expect(replyText(machine.read({ type: "fields", database: 0, key: bytesOf("h"), what: "all" }))).toBe("[b:f7,i:5]");
});

test("a hash with too many fields for one reply is read in pages", () => {
  const feed = new Feed(new CounterMachine({ hashFieldsReadMax: 600 }));
  const addFrom = (start: number, end: number): Command[] =>
    Array.from({ length: end - start }, (_, at) => add("h", `f${start + at}`));
  feed.apply(addFrom(0, 600), 10);
  const read = (what: "all" | "names" | "values") =>
    ({ type: "fields", database: 0, key: bytesOf("h"), what }) as const;
  expect(feed.machine.read(read("names"))).toMatchObject({ type: "array", items: { length: 600 } });
  feed.apply(addFrom(600, 1_000), 11);
  const refusal = {
    type: "error",
    code: "VALUE_TOO_LARGE",
    detail: { type: "largeHash", key: bytesOf("h"), max: 600 },
  };
  for (const what of ["all", "names", "values"] as const) expect(feed.machine.read(read(what))).toEqual(refusal);
  expect(feed.apply([read("all") as unknown as Command], 12)).toEqual([refusal]);
  const found = new Set<string>();
  let cursor = 0;
  do {
    const scan = { database: 0, key: bytesOf("h"), cursor, count: 10, pattern: null, withValues: false } as const;
    const page = feed.machine.read({ type: "scanFields", ...scan });
    const [next, fields] = page.type === "array" ? page.items : [];
    if (fields?.type !== "array") throw new Error(replyText(page));
    for (const field of fields.items) found.add(replyText(field));
    cursor = next?.type === "integer" ? Number(next.value) : 0;
  } while (cursor !== 0);
  expect(found.size).toBe(1_000);
});

test("the rule of a hash bounds each of its fields", () => {
  const feed = new Feed();
  const rule = { database: 0, prefix: bytesOf("seats:"), minimum: 0, maximum: 3 };
  feed.apply([{ type: "adoptRules", database: null, list: { version: 1, rules: [rule] } }], 10);
  const replies = feed.apply(
    [add("seats:a", "x", 3), add("seats:a", "y", 2), add("seats:a", "x"), add("seats", "x", 9)],
    11,
  );
  expect(replies.map(replyText)).toEqual(["i:3", "i:2", "e:OUT_OF_BOUNDS", "i:9"]);
});

test("a script that deletes a hash and creates it again: a restored machine has the same fields", () => {
  const feed = new Feed(new CounterMachine({ expiriesPerRecordMax: 1 }));
  const source = bytesOf(
    "redis.call('HSET', KEYS[1], 'b', 2) redis.call('DEL', KEYS[1]) redis.call('HSET', KEYS[1], 'c', 3) " +
      "redis.call('DEL', KEYS[1]) redis.call('HINCRBY', KEYS[1], 'd', 4) return redis.call('HGETALL', KEYS[1])",
  );
  feed.apply([add("h", "a"), add("h", "a2"), add("h", "a3")], 10);
  const script = {
    type: "runScript",
    database: 0,
    keys: [bytesOf("h")],
    hash: sha1(source),
    source,
    args: [],
  } as const;
  const [reply] = feed.apply([script], 11);
  expect(replyText(reply as NonNullable<typeof reply>)).toContain("d");
  const restored = new CounterMachine({ expiriesPerRecordMax: 1 });
  for (const { key, value } of feed.machine.snapshot()) restored.loadEntry(key.slice(), value.slice());
  restored.finishLoad("snapshot");
  const all = { type: "fields", database: 0, key: bytesOf("h"), what: "all" } as const;
  for (const machine of [feed.machine, restored]) expect(replyText(machine.read(all))).toBe("[b:d,i:4]");
  expect(restored.stateHash()).toBe(feed.machine.stateHash());
});

test("a hash with the longest possible key is deleted, and its leftover is stored and loaded", () => {
  const feed = new Feed(new CounterMachine({ expiriesPerRecordMax: 0 }));
  const key = "k".repeat(65_535 - fieldNameBytes - 1);
  expect(feed.apply([add(key, "f"), add(key, "g"), add(key, "too")], 10).map(replyText)).toEqual([
    "i:1",
    "i:1",
    "e:KEY_TOO_LARGE",
  ]);
  expect(feed.apply([remove(key)], 11).map(replyText)).toEqual(["i:1"]);
  const copy = new CounterMachine();
  for (const entry of feed.machine.snapshot()) copy.loadEntry(entry.key, entry.value);
  copy.finishLoad();
  expect(copy.statistics.keys).toBe(3);
  expect(copy.stateHash()).toBe(feed.machine.stateHash());
});
