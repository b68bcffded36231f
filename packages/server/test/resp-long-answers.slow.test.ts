/** Commands with expensive replies: other clients are served in the meantime, and each reply has a size limit. */
import { openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { until } from "@quipu/testkit/fixtures/until";
import { describe, expect, test } from "vitest";

const command = (...words: readonly string[]): string =>
  `*${words.length}\r\n${words.map((word) => `$${word.length}\r\n${word}\r\n`).join("")}`;

describe("EXEC with many commands that need no log", () => {
  test("lets other connections have their turns", async () => {
    const { client, server } = await openTestServer();
    const [greedy, modest] = [await client(), await client()];
    const { row } = server.statistics.byCommand;
    const asked = 3_000;
    const answered = (): number => row.call(server.statistics.byCommand, "command|list").calls;
    greedy.lines(
      "WATCH a",
      "MULTI",
      ...Array.from({ length: asked }, () => "COMMAND LIST FILTERBY PATTERN none*"),
      "INCR a",
      "EXEC",
      "PING",
    );
    await until(() => answered() > 0);
    expect(await modest.ask("PING")).toBe("+PONG\r\n");
    expect(answered()).toBeLessThan(asked);
    expect(await greedy.takeThrough(":1\r\n+PONG\r\n")).toContain(`*${asked + 1}\r\n`);
    expect(answered()).toBe(asked);
  });

  test("is still one transaction: SELECT, WATCH and changes work as usual", async () => {
    const { client } = await openTestServer();
    const [caller, other] = [await client(), await client()];
    const docs = "COMMAND DOCS\r\n".repeat(50);
    await caller.ask("WATCH a");
    await other.ask("INCR a");
    // Redis, too, checks the versions before it executes the UNWATCH.
    expect(await caller.ask(`MULTI\r\nUNWATCH\r\nSELECT 1\r\n${docs}SET a 5\r\nEXEC`)).toContain("*-1\r\n");
    expect(await caller.ask("GET a")).toBe("$1\r\n1\r\n");
    expect(await caller.ask(`MULTI\r\nSELECT 1\r\n${docs}SET a 5\r\nEXEC`)).toContain("*52\r\n+OK\r\n");
    expect(await caller.ask("GET a")).toBe("$1\r\n5\r\n");
    expect(await other.ask("GET a")).toBe("$1\r\n1\r\n");
  });

  test("limits the length of its replies, and executes everything else", async () => {
    const { client } = await openTestServer({ limits: { transactionRepliesBytesMax: 10_000 } });
    const caller = await client();
    const long = "x".repeat(4_000);
    const replies = await caller.ask(`MULTI\r\n${`ECHO ${long}\r\n`.repeat(3)}SELECT 1\r\nINCR a\r\nEXEC`);
    expect(replies.split(long)).toHaveLength(3);
    expect(replies).toMatch(/-OVERLOADED server information is limited to 10000 bytes [^\r]*\r\n\+OK\r\n:1\r\n$/);
  });
});

test.each([
  ["COMMAND", "DOCS"],
  ["COMMAND", "INFO"],
  ["CONFIG", "GET"],
  ["LATENCY", "HISTOGRAM"],
  ["LATENCY", "RESET"],
  ["CLIENT", "KILL"],
  ["INFO"],
])("%s %s accepts a limited number of names", async (...words) => {
  const { client } = await openTestServer();
  const caller = await client();
  caller.send(command(...words, ...Array.from({ length: 1_000 }, () => "set")) + command("PING"));
  expect(await caller.takeThrough("+PONG\r\n")).toMatch(/^-OVERLOADED [^\r]* at most \d+ [^\r]*\r\n\+PONG\r\n$/);
});

test("SCAN visits a limited number of keys for any COUNT, also within one hash slot", async () => {
  const { client } = await openTestServer();
  const caller = await client();
  const keys = 25_000;
  for (let from = 0; from < keys; from += 5_000) {
    await caller.ask(`MSET ${Array.from({ length: 5_000 }, (_, index) => `{t}${from + index} 1`).join(" ")}`);
  }
  const pages: number[] = [];
  let cursor = "0";
  do {
    const reply = await caller.ask(`SCAN ${cursor} COUNT 100000`);
    cursor = reply.split("\r\n")[2] as string;
    pages.push(reply.split("{t}").length - 1);
  } while (cursor !== "0");
  expect(Math.max(...pages)).toBeLessThanOrEqual(10_000);
  expect(pages.reduce((sum, page) => sum + page, 0)).toBe(keys);
});
