/**
 * Every resource of a connection is bounded: slow readers, half-open clients, malformed input, queues, keys, an
 * overloaded replica.
 */
import { ClientSlots } from "@quipu/platform/connections/client-slots";
import type { ReplicaHandler } from "@quipu/shard";
import { openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { until } from "@quipu/testkit/fixtures/until";
import { describe, expect, test } from "vitest";
import { changedReplica } from "./changed-replica.ts";

const kibibyte = 1024;

describe("a slow reader", () => {
  test("the server stops reading from it while replies accumulate, and delivers all of them when it reads", async () => {
    const limits = { outputPauseBytes: 64 * kibibyte, outputHeldBytesMax: 64 * kibibyte };
    const { client, server } = await openTestServer({ limits });
    const caller = await client();
    await caller.ask(`SET big ${"x".repeat(32 * kibibyte)}`);
    caller.socket.pause();
    const sentBefore = server.statistics.outputBytes;
    const gets = 400;
    caller.lines(...Array.from({ length: gets }, () => "GET big"), "PING");
    await until(() => server.statistics.commands > 2);
    for (let turn = 0; turn < 200; turn++) await new Promise((resolve) => setImmediate(resolve));
    // Socket buffers hold a few MiB; the rest of the 12.8 MB of replies was not even created.
    const made = server.statistics.outputBytes - sentBefore;
    expect(made).toBeLessThan((gets * 32 * kibibyte) / 2 + 8 * 1024 * kibibyte);
    caller.socket.resume();
    const reply = await caller.takeThrough("+PONG\r\n");
    expect(reply.length).toBe(gets * (32 * kibibyte + "$32768\r\n\r\n".length) + "+PONG\r\n".length);
  });

  test("is disconnected if its pending replies exceed the limit", async () => {
    const { client, server, appends } = await openTestServer({
      limits: { outputPauseBytes: 64 * kibibyte, outputBytesMax: 256 * kibibyte },
    });
    const caller = await client();
    await caller.ask(`SET big ${"x".repeat(512 * kibibyte).slice(0, 60 * kibibyte)}`);
    appends.hold();
    caller.socket.pause();
    // Behind a delayed write, all replies are pending and become due together.
    caller.lines("INCR a", ...Array.from({ length: 600 }, () => "GET big"));
    await until(() => appends.waiting > 0 && server.statistics.commands > 600);
    appends.release();
    await until(() => server.connectionCount === 0);
    expect(server.statistics.slowReadersDisconnected).toBe(1);
  });
});

test("long replies that wait for a write are limited, and arrive in order after it", async () => {
  const { client, server, appends } = await openTestServer({ limits: { outputPauseBytes: 64 * kibibyte } });
  const caller = await client();
  appends.hold();
  const asked = 20;
  caller.lines("INCR a", ...Array.from({ length: asked }, () => "COMMAND DOCS"), "ECHO the-end");
  await until(() => appends.waiting > 0);
  for (let turn = 0; turn < 50; turn++) await new Promise((resolve) => setImmediate(resolve));
  expect(server.statistics.commands).toBeLessThan(10);
  appends.release();
  const replies = await caller.takeThrough("the-end\r\n");
  expect(replies.startsWith(":1\r\n*")).toBe(true);
  expect(replies.split("Return details of all commands")).toHaveLength(asked + 1);
});

test("the commands of a transaction share its steps, and those that need none are still executed", async () => {
  const { client } = await openTestServer();
  const caller = await client();
  for (const prefix of "bcdefghijklm") {
    await caller.ask(`MSET ${Array.from({ length: 5_000 }, (_, at) => `${prefix}${at} 1`).join(" ")}`);
  }
  const replies = await caller.ask(`MULTI\r\n${"KEYS *n*o*n*e*\r\n".repeat(16)}INCR a\r\nEXEC`);
  expect(replies).toMatch(/\*17\r\n(\*0\r\n)+(-ERR The request takes too many steps.*\r\n)+:1\r\n$/);
});

/** A command whose last `count` words are the same. */
function long(start: readonly string[], count: number): string {
  const words = [...start, ...Array<string>(count).fill("a")];
  return `*${words.length}\r\n${words.map((word) => `$${word.length}\r\n${word}\r\n`).join("")}`;
}

test.each([
  { limit: "can have at most 131072 words", start: ["EVAL", "return 0", "0"], max: 131_069 },
  { limit: "can use at most 16384 keys", start: ["EXISTS"], max: 16_384 },
])("a command, or a transaction as a whole, $limit", async ({ limit, start, max }) => {
  const { client } = await openTestServer();
  const caller = await client();
  const refusal = `-ERR a command or transaction ${limit}; send fewer keys at once\r\n`;
  const part = long(start, Math.ceil(max * 0.6));
  caller.send(`${long(start, max + 1)}MULTI\r\n${part}${part}DISCARD\r\n${part}`);
  const replies = `${refusal}+OK\r\n+QUEUED\r\n${refusal}+OK\r\n:0\r\n`;
  expect(await caller.take(replies)).toBe(replies);
});

test("keys and fields also count inside other commands", async () => {
  const { client } = await openTestServer();
  const caller = await client();
  caller.send(`${long(["Q.ONCE", "id", "DEL"], 16_385)}${long(["Q.ONCE", "id", "HDEL", "h"], 16_386)}PING\r\n`);
  expect(await caller.takeThrough("+PONG\r\n")).toMatch(/^-ERR .* 16384 keys.*\r\n-ERR .* 16384 fields/);
});

test("the SCRIPT LOADs of a MULTI may together be as long as one script", async () => {
  const { client } = await openTestServer();
  const caller = await client();
  const load = `SCRIPT LOAD --${"x".repeat(50_000)}\r\n`;
  const replies = await caller.ask(`MULTI\r\n${load.repeat(6)}INCR a\r\nEXEC`);
  expect(replies).toMatch(/\*7\r\n(?:\$40\r\n\w+\r\n){5}-ERR the scripts loaded in one MULTI .*\r\n:1\r\n$/);
});

test("the key of a hash counts once for each field, alone and in a transaction", async () => {
  const { client } = await openTestServer();
  const caller = await client();
  const key = "k".repeat(50_000);
  for (const command of ["HMGET", "HDEL", "HSET", "HMSET", "Q.ONCE id HDEL"]) {
    expect(await caller.ask(`${command} ${key}${" f".repeat(400)}`)).toMatch(
      /^-ERR a request can include at most 16384 fields/,
    );
  }
  const words = ["Q.TRANSACTION", ...[1, 2].flatMap(() => ["*102", "HDEL", key, ...Array<string>(100).fill("f")])];
  caller.send(`*${words.length}\r\n${words.map((word) => `$${word.length}\r\n${word}\r\n`).join("")}PING\r\n`);
  expect(await caller.takeThrough("+PONG\r\n")).toMatch(/^-ERR a request can include at most 16384 fields/);
  const remove = `HDEL ${key}${" f".repeat(150)}\r\n`;
  const replies = await caller.ask(`MULTI\r\n${remove.repeat(3)}DISCARD`);
  expect(replies).toMatch(/^\+OK\r\n(\+QUEUED\r\n){2}-OVERLOADED a transaction can contain at most/);
});

test("patterns that no budget pays for are short", async () => {
  const { client } = await openTestServer();
  const caller = await client();
  for (const command of ["CONFIG GET", "COMMAND LIST FILTERBY PATTERN"]) {
    expect(await caller.ask(`${command} ${"x".repeat(256)}`)).toBe("*0\r\n");
    expect(await caller.ask(`${command} ${"x".repeat(257)}`)).toBe("-ERR the pattern is longer than 256 bytes\r\n");
  }
});

test("a pipeline of scripts reaches the log a few at a time", async () => {
  const { client, server, appends } = await openTestServer();
  const caller = await client();
  appends.hold();
  caller.lines(...Array.from({ length: 300 }, () => `EVAL "return redis.call('INCR', KEYS[1])" 1 a`));
  await until(() => appends.waiting > 0);
  for (let turn = 0; turn < 50; turn++) await new Promise((resolve) => setImmediate(resolve));
  expect(server.statistics.commands).toBe(2);
  appends.release();
  const replies = Array.from({ length: 300 }, (_, index) => `:${index + 1}\r\n`).join("");
  expect(await caller.take(replies)).toBe(replies);
});

test("a reply above 64 MiB is refused before it is created, and the connection stays open", async () => {
  const { client } = await openTestServer();
  const caller = await client();
  await caller.ask(`SET big ${"x".repeat(60 * kibibyte)}`);
  const refused = await caller.ask(`MGET ${"big ".repeat(1_100)}`);
  expect(refused).toMatch(/^-ERR .*longer/);
  expect(refused.length).toBeLessThan(kibibyte);
  expect(await caller.ask("MGET none none")).toBe("*2\r\n$-1\r\n$-1\r\n");
});

describe("clients that disconnect", () => {
  test("a client that closes only its sending side still gets its replies", async () => {
    const { client, appends, server } = await openTestServer();
    const caller = await client();
    appends.hold();
    caller.lines("INCR a", "INCR a");
    caller.end();
    await until(() => appends.waiting > 0);
    appends.release();
    expect(await caller.closed()).toBe(":1\r\n:2\r\n");
    await until(() => server.connectionCount === 0);
  });

  test("a broken connection does not affect others, and its writes are executed", async () => {
    const { client, appends, server } = await openTestServer();
    const [going, staying] = [await client(), await client()];
    appends.hold();
    going.lines("INCR a");
    await until(() => appends.waiting > 0);
    going.destroy();
    staying.lines("INCR a");
    appends.release();
    expect(await staying.take(":2\r\n")).toBe(":2\r\n");
    await until(() => server.connectionCount === 1);
  });

  test("close() answers commands in progress", async () => {
    const { client, server, appends } = await openTestServer({ limits: { closeWaitMs: 10_000 } });
    const caller = await client();
    appends.hold();
    caller.lines("INCR a");
    await until(() => appends.waiting > 0);
    const closed = server.close();
    appends.release();
    expect(await caller.closed()).toBe(":1\r\n");
    await closed;
    expect(server.connectionCount).toBe(0);
  });
});

describe("malformed input", () => {
  test.each([
    ["*1\r\n!1\r\nx\r\n", "-ERR Protocol error: expected '$', got '!'\r\n"],
    ["*x\r\n", "-ERR Protocol error: invalid multibulk length\r\n"],
    ["*1\r\n$-5\r\n", "-ERR Protocol error: invalid bulk length\r\n"],
    ["*1\r\n$999999999999\r\n", "-ERR Protocol error: invalid bulk length\r\n"],
    ["*999999999\r\n", "-ERR Protocol error: invalid multibulk length\r\n"],
    [`SET a "b\r\n`, "-ERR Protocol error: unbalanced quotes in request\r\n"],
  ])("%j gets an error and ends the connection; others continue", async (input, reply) => {
    const { client } = await openTestServer();
    const [broken, sound] = [await client(), await client()];
    broken.send(`PING\r\n${input}PING\r\n`);
    expect(await broken.closed()).toBe(`+PONG\r\n${reply}`);
    expect(await sound.ask("PING")).toBe("+PONG\r\n");
  });

  test("before AUTH, the tight limits of Redis apply", async () => {
    const { client } = await openTestServer({}, { adminSecret: "secret" });
    const stranger = await client();
    stranger.send("*1\r\n$20000\r\n");
    expect(await stranger.closed()).toBe("-ERR Protocol error: unauthenticated bulk length\r\n");
  });
});

describe("named limits", () => {
  test("connections", async () => {
    const { client } = await openTestServer({ clients: { slots: new ClientSlots(2) } });
    const [one, two] = [await client(), await client()];
    await one.ask("PING");
    await two.ask("PING");
    const three = await client();
    expect(await three.closed()).toBe("-ERR max number of clients reached\r\n");
  });

  test("keys and values, on the fast and the normal path", async () => {
    const { client } = await openTestServer();
    const caller = await client();
    const bulk = (text: string): string => `$${text.length}\r\n${text}\r\n`;
    const key = bulk("k".repeat(64 * kibibyte + 1));
    const tooLongKey = "-ERR the key is longer than 65536 bytes\r\n";
    const tooLongValue = "-ERR the value is longer than 1048576 bytes\r\n";
    for (const name of ["INCR", "GET", "DEL", "TTL"]) {
      caller.send(`*2\r\n${bulk(name)}${key}`);
      expect(await caller.take(tooLongKey)).toBe(tooLongKey);
    }
    const value = bulk("v".repeat(1024 * kibibyte + 1));
    caller.send(`*3\r\n${bulk("SET")}${bulk("a")}${value}*4\r\n${bulk("SETEX")}${bulk("a")}${bulk("9")}${value}`);
    expect(await caller.take(tooLongValue + tooLongValue)).toBe(tooLongValue + tooLongValue);
    expect(await caller.ask("DBSIZE")).toBe(":0\r\n");
  });

  test("commands and bytes of a MULTI", async () => {
    const { client } = await openTestServer({ limits: { queuedCommandsMax: 2, queuedBytesMax: 100 } });
    const caller = await client();
    const refusal = "-OVERLOADED a transaction can contain at most 2 commands and 100 bytes\r\n";
    caller.lines("MULTI", "INCR a", "INCR a", "INCR a", "EXEC", "MULTI", `SET a ${"x".repeat(100)}`, "EXEC", "GET a");
    const expected =
      `+OK\r\n+QUEUED\r\n+QUEUED\r\n${refusal}` +
      "-EXECABORT Transaction discarded because of previous errors.\r\n" +
      `+OK\r\n${refusal}-EXECABORT Transaction discarded because of previous errors.\r\n$-1\r\n`;
    expect(await caller.take(expected)).toBe(expected);
  });

  test("watched keys", async () => {
    const { client } = await openTestServer({ limits: { watchedKeysMax: 2 } });
    const caller = await client();
    expect(await caller.ask("WATCH a b c")).toBe("-OVERLOADED a connection can watch at most 2 keys\r\n");
    expect(await caller.ask("WATCH a b")).toBe("+OK\r\n");
    expect(await caller.ask("WATCH c")).toBe("-OVERLOADED a connection can watch at most 2 keys\r\n");
  });
});

describe("an overloaded replica", () => {
  /** The real replica with a switch for overload. */
  function switchable(replica: ReplicaHandler, state: { isOverloaded: boolean }): ReplicaHandler {
    return changedReplica(replica, {
      get overloaded() {
        return state.isOverloaded || replica.overloaded;
      },
    });
  }

  test("writes wait in the socket until it accepts them again; reads continue", async () => {
    const state = { isOverloaded: false };
    const { client, server } = await openTestServer({}, { wrap: (replica) => switchable(replica, state) });
    const [writer, reader] = [await client(), await client()];
    await writer.ask("INCR a");
    state.isOverloaded = true;
    writer.lines("INCR a", "GET a", "INCR a");
    await until(() => server.statistics.overloadWaits === 1);
    expect(await reader.ask("GET a")).toBe("$1\r\n1\r\n");
    expect(writer.received).toBe("");
    state.isOverloaded = false;
    const expected = ":2\r\n$1\r\n2\r\n:3\r\n";
    expect(await writer.take(expected)).toBe(expected);
  });

  test("a script that has waited does not decide the form of later replies", async () => {
    const state = { isOverloaded: false };
    const { client, server } = await openTestServer({}, { wrap: (replica) => switchable(replica, state) });
    const caller = await client();
    await caller.ask("HSET h f 1");
    state.isOverloaded = true;
    caller.lines(`EVAL "return 7" 0`, "WATCH h", "HGETALL h");
    await until(() => server.statistics.overloadWaits === 1);
    state.isOverloaded = false;
    const expected = ":7\r\n+OK\r\n*2\r\n$1\r\nf\r\n$1\r\n1\r\n";
    expect(await caller.take(expected)).toBe(expected);
  });

  test("after a timeout, a write is passed to the replica, which refuses it in order", async () => {
    const { client, replica } = await openTestServer({ limits: { overloadWaitMs: 20 } });
    const caller = await client();
    await caller.ask("INCR a");
    replica.close();
    caller.lines("INCR a", "PING");
    const expected = "-OVERLOADED the server is stopping\r\n+PONG\r\n";
    expect(await caller.take(expected)).toBe(expected);
  });
});
