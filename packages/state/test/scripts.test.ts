/** Scripts in the state machine: what is replicated, and the hash that names them. */
import { createHash } from "node:crypto";
import { expect, test } from "vitest";
import { hashText, type ScriptCall } from "@quipu/tables/scripts/script-store";
import { sha1 } from "../src/scripts/sha1.ts";
import { scriptOf } from "../src/testing/scripts.ts";
import { textOf } from "../src/testing/text.ts";
import { Feed } from "./support/harness.ts";
import { MemoryStore, restoreFrom } from "./support/memory-store.ts";

/** Applies one record with these calls of scripts, and returns the integers that they reply. */
function numbersOf(feed: Feed, stampMs: number, ...calls: readonly ScriptCall[]): readonly number[] {
  return feed
    .apply(
      calls.map((call) => ({ type: "runScript", ...call })),
      stampMs,
    )
    .map((outcome) => (outcome.type === "bytes" ? Number(textOf(outcome.value).slice(1)) : NaN));
}

test("TIME counts the scripts of a millisecond in each slot; a checkpoint keeps the count, and the longest script", () => {
  const { hash, source } = scriptOf("redis.call('TIME') return redis.call('TIME')[2] + 0".padEnd(256 * 1024));
  const on = (...keys: string[]): ScriptCall => ({ ...scriptOf("", keys), hash, source: null });
  const [feed, store] = [new Feed(), new MemoryStore()];
  feed.apply([{ type: "loadScript", database: null, script: { hash, source: source as Uint8Array } }], 7);
  expect(numbersOf(feed, 7, on("a"), on("a"), on("b"), on("a", "b"))).toEqual([7_000, 7_001, 7_000, 7_002]);
  // Only this replica runs a read.
  feed.machine.read({ type: "readScript", ...on("b") });
  for (const action of ["freeze", "finish"] as const) store.act(feed.machine, action, 100);
  const restarted = Object.assign(new Feed(restoreFrom(store.entries())), {
    number: feed.number,
    position: feed.position,
  });
  expect(numbersOf(restarted, 7, on("b"))).toEqual([7_003]);
  expect(numbersOf(restarted, 8, on("b"))).toEqual([8_000]);
});

test("scripts in neighbouring records get different random numbers", () => {
  const [feed, calls] = [new Feed(), Array<ScriptCall>(10).fill(scriptOf("return math.random(1e9)"))];
  expect(new Set(calls.flatMap(() => numbersOf(feed, 1, ...calls))).size).toBe(100);
});

test("SHA-1 is that of Node.js, for every length around a block", () => {
  for (let length = 0; length <= 200; length++) {
    const message = Uint8Array.from({ length }, (_, at) => (at * 37 + length) & 0xff);
    expect(hashText(sha1(message)), `${length} bytes`).toBe(createHash("sha1").update(message).digest("hex"));
  }
});
