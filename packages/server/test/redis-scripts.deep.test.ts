/** Scripts get the same replies from Quipu and from a real Redis, byte for byte. */
import { readFileSync } from "node:fs";
import { SeededRandom } from "@quipu/core";
import { luaSnippets, printable, showing } from "@quipu/testkit/fixtures/lua-snippets";
import { hasRedis, startRedis } from "@quipu/testkit/fixtures/real-redis";
import { openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { describe, expect, test } from "vitest";
import { RandomLibraryCalls } from "./random-library-calls.ts";
import { RandomScripts } from "./random-scripts.ts";
import { repliesTo } from "./script-runs.ts";
import { SlowClock } from "./slow-clock.ts";

/** For another series: `SEED=7 SCRIPTS=20000`. */
const seed = Number(process.env["SEED"] ?? 1);
const scriptsCount = Number(process.env["SCRIPTS"] ?? 4_000);

/**
 * The cases that cannot be equal, recognized by the reply of Redis. docs/reference/resp.md lists the differences that
 * RandomScripts avoids.
 */
const knownDifferences: readonly { readonly reason: string; readonly reply: RegExp }[] = [
  { reason: "JavaScript does not show the sign of NaN, which Lua writes", reply: /nan|NAN/ },
  { reason: "Quipu names the command", reply: /Unknown Redis command/i },
  {
    reason: "fields are counters, so HINCRBY fails with the text of INCRBY",
    reply: /ERR hash value is not an integer/,
  },
];

describe.skipIf(!hasRedis())("scripts (skipped where redis-server 7.0 is not installed)", () => {
  test.each([
    ["scripts", RandomScripts, scriptsCount],
    ["calls of cjson, struct and bit", RandomLibraryCalls, scriptsCount / 4],
  ])("random %s answer as in Redis", async (_, Writer, count) => {
    const writer = new Writer(new SeededRandom(seed));
    const scripts = Array.from({ length: count }, (_, at) => {
      return at % 3 === 0 ? writer.script() : showing(writer.script());
    });
    const { client } = await openTestServer({}, { clock: new SlowClock() });
    const ours = await repliesTo(await client(), scripts);
    const theirs = await repliesTo(await startRedis(), scripts);
    const different = scripts
      .map((script, at) => ({ script, quipu: ours[at], redis: theirs[at] ?? "none" }))
      .filter(({ quipu, redis }) => quipu !== redis && !knownDifferences.some(({ reply }) => reply.test(redis)))
      .sort((a, b) => a.script.length - b.script.length);
    expect(different.slice(0, 20)).toEqual([]);
    // Otherwise the scripts would test little more than error messages.
    expect(theirs.filter((reply) => !reply.startsWith("-")).length).toBeGreaterThan(count / 2);
  });

  test("the table of lua-in-redis.txt matches a real Redis", async () => {
    const table = new URL("../../lua/testdata/lua-in-redis.txt", import.meta.url);
    const snippets = luaSnippets(readFileSync(table, "latin1"));
    const replies = await repliesTo(
      await startRedis(),
      snippets.map(({ source }) => showing(source)),
    );
    const texts = replies.map((reply) => printable(reply.replace(/^\$\d+\r\n/, "").replace(/\r\n$/, "")));
    expect(snippets.map(({ source }, at) => ({ source, reply: texts[at] }))).toEqual(snippets);
  });
});
