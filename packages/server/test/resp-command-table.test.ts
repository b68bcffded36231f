/** The command table: its rows are consistent, and match those of Redis for commands that Redis has too. */
import { leastWords, readSyntax } from "@quipu/state/redis";
import { hasRedis, startRedis } from "@quipu/testkit/fixtures/real-redis";
import type { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { describe, expect, test } from "vitest";
import type { CommandEntry } from "../src/resp/base/connection-interface.ts";
import { commandTable } from "../src/resp/commands/command-table.ts";

const entries: readonly CommandEntry[] = [...commandTable.entries()].flatMap((entry) =>
  entry.action.type === "container" ? [entry, ...entry.action.subcommands] : [entry],
);

describe("the usage of a command", () => {
  test("is parsed as documented", () => {
    const argument = { isOptional: false, isMultiple: false, parts: [] };
    const nx = { ...argument, name: "nx", type: "pure-token", token: "NX" };
    const xx = { ...argument, name: "xx", type: "pure-token", token: "XX" };
    expect(readSyntax("key [key ...] [NX | XX] [EX seconds]")).toEqual([
      { ...argument, name: "key", type: "key", isMultiple: true },
      { ...argument, name: "nx_xx", type: "oneof", isOptional: true, parts: [nx, xx] },
      { ...argument, name: "seconds", type: "integer", token: "EX", isOptional: true },
    ]);
    expect(() => readSyntax("key [value")).toThrow("no ]");
    expect(() => readSyntax("key ]")).toThrow("a bracket too many");
  });

  test.each(entries.map((entry) => [entry.name, entry] as const))(
    "%s: has as many words as its arity says",
    (name, entry) => {
      if (entry.action.type === "container") return;
      const all = readSyntax(entry.syntax ?? "");
      const nameWords = name.includes("|") ? 2 : 1;
      const isOpen = all.some(({ isOptional, isMultiple }) => isOptional || isMultiple);
      expect(nameWords + leastWords(all)).toBe(Math.abs(entry.arity));
      // Redis declares a variable arity for some commands with a fixed length, and checks it in the command.
      if (entry.arity > 0) expect(isOpen).toBe(false);
    },
  );
});

test("HELP of every container command lists its subcommands", async () => {
  const { client } = await openTestServer();
  const caller = await client();
  for (const { name, action } of commandTable.entries()) {
    if (action.type !== "container") continue;
    const help = await caller.ask(`${name} HELP`);
    expect(help).toMatch(/^\*\d+\r\n\+/);
    for (const subcommand of action.subcommands) {
      expect(help).toMatch(new RegExp(`\\r\\n\\+${subcommand.name.slice(name.length + 1).toUpperCase()}[ \\r]`));
    }
  }
});

describe.skipIf(!hasRedis())("COMMAND INFO (skipped where redis-server 7.0 is not installed)", () => {
  /** Intended differences: see docs/reference/resp.md. Notes on keys and tips are left out. */
  const differing = ["hello", "auth", "client|reply", "publish", "spublish", "pubsub|help"];

  async function info(client: RawClient, name: string): Promise<string> {
    const reply = await client.ask(`COMMAND INFO ${name}`);
    // Subcommands are queried by their own names; Quipu has fewer of them.
    return reply.replace(/\$5\r\nnotes\r\n\$\d+\r\n[^\r]*\r\n/, "");
  }

  /** Name, arity, flags, keys and categories, with sets in alphabetical order. */
  function rowOf(reply: string): readonly string[] {
    const lines = reply.split("\r\n");
    const isFlag = (line: string): boolean => line.startsWith("+");
    return [
      ...lines.slice(0, 5),
      ...lines.filter(isFlag).toSorted(),
      ...lines.filter((line) => /^:-?\d+$/.test(line)).slice(0, 4),
    ];
  }

  test("matches Redis for every common command", async () => {
    const redis = await startRedis();
    const { client } = await openTestServer();
    const ours = await client();
    let compared = 0;
    for (const { name, action } of entries) {
      const expected = await info(redis, name);
      if (expected === "*1\r\n*-1\r\n" || expected === "*1\r\n$-1\r\n" || differing.includes(name)) continue;
      if (action.type === "container") continue;
      compared += 1;
      expect(rowOf(await info(ours, name))).toEqual(rowOf(expected));
    }
    expect(compared).toBeGreaterThan(90);
  });

  test.each([
    ["dangerous", "flushall flushdb keys info client|kill client|list"],
    ["keyspace", "dbsize del keys flushall"],
    ["connection", "ping command client|id"],
  ])("the category %s contains the same commands as in Redis", async (category, names) => {
    const { client } = await openTestServer();
    const list = await (await client()).ask(`COMMAND LIST FILTERBY ACLCAT ${category}`);
    for (const name of names.split(" ")) expect(list).toContain(`\r\n${name}\r\n`);
  });
});
