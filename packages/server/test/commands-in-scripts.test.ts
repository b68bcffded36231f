/** Scripts can call every Redis command of the command table that names its keys, and all replicas compute the same. */
import { lsn } from "@quipu/core";
import { CounterMachine, RecordBuilder } from "@quipu/state";
import { type CommandArgument, readSyntax } from "@quipu/state/redis";
import { scriptOf, textOf } from "@quipu/state/testing";
import { expect, test } from "vitest";
import { commandTable } from "../src/resp/commands/command-table.ts";

const commands = [...commandTable.entries()]
  .flatMap((entry) => (entry.action.type === "container" ? entry.action.subcommands : [entry]))
  .filter(({ name, keys, flags }) => keys !== undefined && !name.startsWith("q.") && !flags.includes("noscript"));

/** For each type: a command that fills a key, and its words for each item. */
const fillers = [
  ["SET", 0],
  ["HSET", 2],
  ["SADD", 1],
  ["ZADD", 2],
] as const;

/** Runs a command, and fails with its reply, so that the key stays as it was. */
const undoneCall = "error({err = 'DONE ' .. cjson.encode(redis.call(unpack(ARGV)))})";

function wordsOf({ name, type, token, parts, isOptional }: CommandArgument): readonly string[] {
  if (isOptional) return [];
  const before = token === undefined ? [] : [token];
  if (type === "pure-token") return before;
  if (parts.length > 0) return [...before, ...parts.slice(0, type === "oneof" ? 1 : undefined).flatMap(wordsOf)];
  return [...before, type === "key" ? "k" : name === "cursor" ? "0" : "1"];
}

/** Returns a function that logs a script on a replica whose hash tables have this seed, and gives its reply. */
function replica(seed: number): (source: string, key: string, args: readonly string[]) => string {
  const machine = new CounterMachine({ seed });
  let number = 0;
  return (source, key, args) => {
    const builder = new RecordBuilder();
    builder.command({ type: "runScript", ...scriptOf(source, [key], args) });
    machine.beginRecord(lsn(++number), builder.finish({ node: 1, incarnation: 1, number }, 1_000));
    machine.applyNext();
    const { outcome } = machine;
    machine.endRecord();
    return outcome.type === "bytes" ? textOf(outcome.value) : `-${JSON.stringify(outcome)}`;
  };
}

test("every command works on some type of key, with the same reply on two replicas", () => {
  expect(commands.length).toBeGreaterThan(50);
  const [first, second] = [replica(1), replica(2)];
  const keys = fillers.flatMap(([name, words]) =>
    [3, 150].map((count) => {
      const key = `${name}:${count}`;
      const items = Array.from({ length: Math.max(1, count * words) }, (_, at) => String(at));
      for (const run of [first, second])
        expect(run("return redis.call(unpack(ARGV))", key, [name, key, ...items])).toMatch(/^[+:]/);
      return key;
    }),
  );
  const failing = commands.filter(({ name, syntax = "" }) => {
    const words = [...name.split("|"), ...readSyntax(syntax).flatMap(wordsOf)];
    const replies = keys.map((key) => {
      const args = words.map((word) => (word === "k" ? key : word));
      const reply = first(undoneCall, key, args);
      expect(second(undoneCall, key, args), `${name} ${key}`).toBe(reply);
      return reply;
    });
    return !replies.some((reply) => reply.startsWith("-DONE "));
  });
  // Clients get an error for these too.
  expect(failing.map(({ name }) => name)).toEqual(["object|idletime", "object|freq"]);
});

test("the error names an unknown command", () => {
  expect(replica(1)("return redis.pcall('LPUSH', 'k', 1)", "k", [])).toBe(
    "-ERR Unknown Redis command called from script: 'LPUSH'\r\n",
  );
});
