/** Tests EVAL and related commands where Quipu promises more than Redis, or something different. */
import { createHash } from "node:crypto";
import type { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { afterTest, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { shardedReplica } from "@quipu/testkit/fixtures/sharded-replica";
import { describe, expect, test } from "vitest";
import { authorizingHandler } from "../src/users/authorizing-handler.ts";
import { User } from "../src/users/rights.ts";
import { redisReplies } from "./redis-replies.ts";
import { repliesTo } from "./script-runs.ts";
import { SlowClock } from "./slow-clock.ts";

async function open(): Promise<RawClient> {
  const { client } = await openTestServer();
  return client();
}

describe("a script", () => {
  test("that fails changes nothing", async () => {
    const client = await open();
    await client.ask("MSET a 1 b text");
    await client.ask("EXPIREAT a 99999999999");
    const script =
      "redis.call('INCR', KEYS[1]) redis.call('PERSIST', KEYS[1]) redis.call('SET', KEYS[3], 1) redis.call('INCR', KEYS[2])";
    expect(await client.ask(`EVAL "${script}" 3 a b c`)).toContain("-ERR value is not an integer");
    expect(await client.ask(`EVAL "redis.call('DEL', KEYS[1]) error('no')" 1 a`)).toContain("-ERR user_script:1: no");
    expect(await client.ask(`EVAL "redis.call('DEL', KEYS[1]) while true do end" 1 a`)).toContain("too many steps");
    expect(await client.ask("MGET a b c")).toBe("*3\r\n$1\r\n1\r\n$4\r\ntext\r\n$-1\r\n");
    expect(await client.ask("EXPIRETIME a")).toBe(":99999999999\r\n");
  });

  test("that returns an error keeps its changes, as in Redis", async () => {
    const client = await open();
    const script = "redis.call('INCR', KEYS[1]) return redis.error_reply('LIMIT reached')";
    expect(await client.ask(`EVAL "${script}" 1 a`)).toBe("-LIMIT reached\r\n");
    expect(await client.ask("GET a")).toBe("$1\r\n1\r\n");
  });

  test("can go on after an error that it has caught", async () => {
    const client = await open();
    const script =
      "redis.call('SET', KEYS[1], 'x') local e = redis.pcall('INCR', KEYS[1]) redis.call('SET', KEYS[1], 5) return e.err";
    expect(await client.ask(`EVAL "${script}" 1 a`)).toContain("ERR value is not an integer");
    expect(await client.ask("GET a")).toBe("$1\r\n5\r\n");
  });

  test("uses only the keys that it names", async () => {
    const client = await open();
    const refusal = "-ERR Script attempted to access a key that is not in KEYS";
    expect(await client.ask(`EVAL "return redis.call('GET', 'other')" 1 a`)).toContain(refusal);
    expect(await client.ask(`EVAL "return redis.call('MSET', KEYS[1], 1, 'other', 1)" 1 a`)).toContain(refusal);
    expect(await client.ask("EXISTS a other")).toBe(":0\r\n");
  });

  test("obeys bounds and rules", async () => {
    const client = await open();
    await client.ask("SET stock 2");
    await client.ask("Q.BOUND stock MIN 0");
    const take = `EVAL "return redis.call('DECRBY', KEYS[1], ARGV[1])" 1 stock`;
    expect(await client.ask(`${take} 2`)).toBe(":0\r\n");
    expect(await client.ask(`${take} 1`)).toMatch(/^-OUTOFBOUNDS /);
    expect(await client.ask(`EVAL "return redis.call('Q.BOUND', KEYS[1], 'MIN', 'NONE')" 1 stock`)).toContain(
      "not allowed from script",
    );
    expect(await client.ask("GET stock")).toBe("$1\r\n0\r\n");
  });

  test("is applied once under an idempotency key, whatever its reply was", async () => {
    const client = await open();
    const once = `Q.ONCE order-17 EVAL "return {redis.call('INCR', KEYS[1]), redis.status_reply('DONE')}" 1 a`;
    expect(await client.ask(once)).toBe("*2\r\n:1\r\n+DONE\r\n");
    expect(await client.ask(once)).toBe("*2\r\n:1\r\n+DONE\r\n");
    expect(await client.ask("GET a")).toBe("$1\r\n1\r\n");
  });

  test("sees the time of its record, and the same in all its commands", async () => {
    const client = await open();
    const script =
      "redis.call('SET', KEYS[1], 1, 'PX', 5000) local t = redis.call('TIME') return {redis.call('PTTL', KEYS[1]), #t, t[1] + 0 > 1e9}";
    expect(await client.ask(`EVAL "${script}" 1 a`)).toBe("*3\r\n:5000\r\n:2\r\n:1\r\n");
  });

  test("leaves a watched key unchanged if it only reads", async () => {
    const client = await open();
    await client.ask("SET a 1");
    await client.ask("WATCH a");
    await client.ask(`EVAL "return redis.call('GET', KEYS[1])" 1 a`);
    client.lines("MULTI", "INCR a", "EXEC");
    expect(await client.take("+OK\r\n+QUEUED\r\n*1\r\n:2\r\n")).toBe("+OK\r\n+QUEUED\r\n*1\r\n:2\r\n");
    await client.ask("WATCH a");
    await client.ask(`EVAL "return redis.call('INCR', KEYS[1])" 1 a`);
    client.lines("MULTI", "INCR a", "EXEC");
    expect(await client.take("+OK\r\n+QUEUED\r\n*-1\r\n")).toBe("+OK\r\n+QUEUED\r\n*-1\r\n");
  });

  test("takes steps for the keys of its commands, and for what they read and write", async () => {
    const client = await open();
    await client.ask(`EVAL "return redis.call('SET', KEYS[1], string.rep('x', 1e6))" 1 long`);
    for (const script of [
      "for i = 1, 9999 do redis.call('GET', KEYS[1]) end",
      "for i = 1, 9999 do redis.call('APPEND', KEYS[1], 'x') end",
      "local t = {} for i = 1, 5000 do t[i] = KEYS[1] end for i = 1, 9999 do redis.call('EXISTS', unpack(t)) end",
      "for n = 1, 99 do local t = {} for i = 1, 6000 do t[i] = n * 10000 + i end redis.call('HSET', KEYS[2], unpack(t)) end",
    ]) {
      expect(await client.ask(`EVAL "${script}" 2 long {long}hash`), script).toContain("too many steps");
    }
    expect(await client.ask("EXISTS long {long}hash")).toBe(":1\r\n");
  });

  const tooLong = "-ERR The value or reply is longer than the limit.";

  test("gets the usual error for an APPEND beyond the limit, and can catch it", async () => {
    const client = await open();
    await client.ask(`EVAL "return redis.call('SET', KEYS[1], string.rep('x', 2^20))" 1 long`);
    expect(await client.ask("APPEND long x")).toContain(tooLong);
    expect(await client.ask(`EVAL "return redis.call('APPEND', KEYS[1], 'x')" 1 long`)).toContain(tooLong);
    const caught = "redis.pcall('APPEND', KEYS[1], 'x') return redis.call('STRLEN', KEYS[1])";
    expect(await client.ask(`EVAL "${caught}" 1 long`)).toBe(":1048576\r\n");
    const endless = "while true do redis.pcall('APPEND', KEYS[1], 'x') end";
    expect(await client.ask(`EVAL "${endless}" 1 long`)).toContain("too many steps");
  });

  test.each(["EVAL", "EVAL_RO"])("ends with the usual error if a command's reply is too long (%s)", async (name) => {
    const client = await open();
    await client.ask(`EVAL "return redis.call('SET', KEYS[1], string.rep('x', 2^20))" 1 long`);
    const script = "local t = {} for i = 1, 99 do t[i] = KEYS[1] end redis.pcall('MGET', unpack(t)) return 1";
    expect(await client.ask(`${name} "${script}" 1 long`)).toContain(tooLong);
  });

  test("that came by EVAL leaves room for SCRIPT LOAD, and its connection remembers the last ones", async () => {
    const client = await open();
    const sourceOf = (number: number): string => `return ${number} --${"x".repeat(65_000)}`;
    const byHash = (number: number): string => `EVALSHA ${createHash("sha1").update(sourceOf(number)).digest("hex")} 0`;
    // 130 fill the room for EVAL, and the connection remembers 16.
    for (let number = 0; number < 150; number++)
      expect(await client.ask(`EVAL "${sourceOf(number)}" 0`)).toBe(`:${number}\r\n`);
    expect([await client.ask(byHash(0)), await client.ask(byHash(149))]).toEqual([":0\r\n", ":149\r\n"]);
    expect(await client.ask(byHash(131))).toMatch(/^-NOSCRIPT /);
    expect(await client.ask(`SCRIPT LOAD "return 1"`)).toMatch(/^\$40/);
  });

  test("has a limited number of tokens", async () => {
    const client = await open();
    const [most, more] = await repliesTo(
      client,
      ["return", "return 1"].map((end) => `local a; ${"a=1;".repeat(16_383)} ${end}`),
    );
    expect(most).toBe("$-1\r\n");
    expect(more).toContain("the script has more than 65536 tokens");
  });

  test("has a limited length", async () => {
    const client = await open();
    const long = "x".repeat(262_145);
    client.send(`*3\r\n$4\r\nEVAL\r\n$${long.length}\r\n${long}\r\n$1\r\n0\r\n`);
    const refusal = "-ERR the script is longer than 262144 bytes\r\n";
    expect(await client.take(refusal)).toBe(refusal);
  });
});

/** The words of an inline command without escapes. */
function wordsOf(command: string): readonly string[] {
  return (command.match(/"[^"]*"|\S+/g) ?? []).map((word) => word.replaceAll('"', ""));
}

test("the commands of scripts read their words, and answer, as the same commands of clients", async () => {
  const { client } = await openTestServer({}, { clock: new SlowClock() });
  const caller = await client();
  let called = 0;
  for (const [command, expected] of redisReplies.strings) {
    const words = wordsOf(command);
    const names = words.slice(1).map((word) => `"${word}"`);
    const call = `EVAL "return redis.call(unpack(ARGV))" ${names.length} ${names.join(" ")} "${words[0]}" ${names.join(" ")}`;
    const reply = await caller.ask(call);
    if (/not allowed from script|Unknown Redis command|Wrong number of args/.test(reply)) {
      await caller.ask(command);
      continue;
    }
    called++;
    // A script has numbers as doubles.
    if (/^:-?\d{17,}/.test(expected)) continue;
    expect(reply.replace(/ script: [0-9a-f]{40}, on @user_script:1\./, ""), command).toBe(expected);
  }
  expect(called).toBeGreaterThan(120);
});

describe("in a cluster with several shards", () => {
  async function openCluster(): Promise<RawClient> {
    const cluster = await shardedReplica();
    afterTest(() => cluster.close());
    const { client } = await openTestServer({}, { wrap: () => cluster.router as never });
    return client();
  }

  test("the keys of a script may be on any shards", async () => {
    const client = await openCluster();
    const sum = `EVAL "return redis.call('INCR', KEYS[1]) + redis.call('INCR', KEYS[2])" 2`;
    expect(await client.ask(`${sum} a b`)).toBe(":2\r\n");
    expect(await client.ask("EXISTS a b")).toBe(":2\r\n");
    expect(await client.ask(`${sum} {order}a {order}b`)).toBe(":2\r\n");
  });

  test("SCRIPT LOAD makes a script known for all keys", async () => {
    const client = await openCluster();
    const hash = (await client.ask(`SCRIPT LOAD "return redis.call('INCR', KEYS[1])"`)).split("\r\n")[1] ?? "";
    expect(await client.ask(`SCRIPT EXISTS ${hash} ${"0".repeat(40)}`)).toBe("*2\r\n:1\r\n:0\r\n");
    for (let key = 0; key < 20; key++) expect(await client.ask(`EVALSHA ${hash} 1 key${key}`)).toBe(":1\r\n");
    expect(await client.ask(`SCRIPT LOAD "return )"`)).toContain("-ERR Error compiling script");
    expect(await client.ask("SCRIPT FLUSH")).toBe("+OK\r\n");
    for (let key = 0; key < 20; key++) expect(await client.ask(`EVALSHA ${hash} 1 key${key}`)).toMatch(/^-NOSCRIPT /);
    expect(await client.ask(`SCRIPT EXISTS ${hash}`)).toBe("*1\r\n:0\r\n");
  });

  test("a MULTI has scripts on several shards, and each is done whole or not at all", async () => {
    const client = await openCluster();
    const keys = Array.from({ length: 8 }, (_, index) => `key${index}`);
    const fails = `EVAL "redis.call('INCR', KEYS[1]) error('no')" 1 key3`;
    client.lines("MULTI", ...keys.map((key) => `EVAL "return redis.call('INCR', KEYS[1])" 1 ${key}`), fails, "EXEC");
    const reply = await client.takeThrough("on @user_script:1.\r\n");
    expect(reply).toContain(`*9\r\n${":1\r\n".repeat(8)}-ERR user_script:1: no script: `);
    expect(await client.ask(`MGET ${keys.join(" ")}`)).toBe(`*8\r\n${"$1\r\n1\r\n".repeat(8)}`);
  });
});

test("a user runs scripts on keys that the user may change", async () => {
  const user = new User("shop", { read: ["price:"], write: ["stock:"], isAdmin: false }, undefined);
  const { client } = await openTestServer({}, { wrap: (replica) => authorizingHandler(replica, user) as never });
  const caller = await client();
  const get = `"return redis.call('GET', KEYS[1])" 1`;
  expect(await caller.ask(`EVAL "return redis.call('INCR', KEYS[1])" 1 stock:7`)).toBe(":1\r\n");
  expect(await caller.ask(`EVAL ${get} price:7`)).toMatch(/^-NOPERM /);
  expect(await caller.ask(`EVAL_RO ${get} price:7`)).toBe("$-1\r\n");
  expect(await caller.ask(`EVAL_RO ${get} secret`)).toMatch(/^-NOPERM /);
  expect(await caller.ask(`EVAL "return redis.call('GET', 'secret')" 1 stock:7`)).toContain("not in KEYS");
  expect(await caller.ask(`SCRIPT LOAD "return 1"`)).toMatch(/^\$40/);
  expect(await caller.ask("SCRIPT FLUSH")).toMatch(/^-NOPERM /);
});

test.each([[[]], [["price:"]]])(
  "a user who may read %j and change nothing cannot fill the table of scripts",
  async (read) => {
    const user = new User("guest", { read, write: [], isAdmin: false }, undefined);
    const { client } = await openTestServer({}, { wrap: (replica) => authorizingHandler(replica, user) as never });
    const caller = await client();
    for (const words of ['SCRIPT LOAD "return 1"', 'EVAL "return 1" 0', 'Q.ONCE id EVAL "return 1" 0']) {
      expect(await caller.ask(words), words).toMatch(/^-NOPERM /);
    }
    caller.lines("MULTI", 'EVAL "return 1" 0', "EXEC");
    expect(await caller.takeThrough("may not change any keys\r\n")).toContain("-NOPERM ");
    const hash = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
    expect(await (await client()).ask(`SCRIPT EXISTS ${hash}`)).toBe("*1\r\n:0\r\n");
  },
);
