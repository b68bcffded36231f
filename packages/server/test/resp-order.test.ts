/** Replies arrive in the order of the commands, whether these wait for the log, for a tail, or not at all. */
import { openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { turns, until } from "@quipu/testkit/fixtures/until";
import { describe, expect, test } from "vitest";

describe("after unfinished writes", () => {
  test("reads return the connection's earlier writes, and local replies wait for their turn", async () => {
    const { client, appends } = await openTestServer();
    const caller = await client();
    appends.hold();
    caller.lines(
      "INCR a",
      "GET a",
      "PING",
      "INCR a",
      "MGET a b",
      "CLIENT GETNAME",
      "DBSIZE",
      "GET a",
      "SET a x",
      "GET a",
    );
    await until(() => appends.waiting > 0);
    await turns(5);
    expect(caller.received).toBe("");
    appends.release();
    const expected =
      ":1\r\n$1\r\n1\r\n+PONG\r\n:2\r\n*2\r\n$1\r\n2\r\n$-1\r\n$-1\r\n:1\r\n$1\r\n2\r\n+OK\r\n$1\r\nx\r\n";
    expect(await caller.take(expected)).toBe(expected);
  });

  test("errors, QUEUED and refused transactions stay in order too", async () => {
    const { client, appends } = await openTestServer();
    const caller = await client();
    appends.hold();
    caller.lines("INCR a", "FOO", "INCR a x", "MULTI", "INCR a", "GET a", "EXEC", "EXEC", "SELECT 1", "INCR a");
    await until(() => appends.waiting > 0);
    appends.release();
    const expected =
      ":1\r\n-ERR unknown command 'FOO', with args beginning with: \r\n" +
      "-ERR wrong number of arguments for 'incr' command\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:2\r\n$1\r\n2\r\n" +
      "-ERR EXEC without MULTI\r\n+OK\r\n:1\r\n";
    expect(await caller.take(expected)).toBe(expected);
  });

  test("commands after an EXEC with a SELECT use the selected database", async () => {
    const { client, appends } = await openTestServer();
    const caller = await client();
    appends.hold();
    caller.lines("SET a 1", "WATCH a", "SET a 2", "MULTI", "SELECT 1", "INCR a", "EXEC", "INCR a");
    caller.lines("MULTI", "SELECT 1", "INCR a", "EXEC", "INCR a", "SELECT 0", "GET a");
    await until(() => appends.waiting > 0);
    appends.release();
    const expected =
      "+OK\r\n+OK\r\n+OK\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n*-1\r\n:3\r\n" +
      "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n:1\r\n:2\r\n+OK\r\n$1\r\n3\r\n";
    expect(await caller.take(expected)).toBe(expected);
  });

  test("HELLO changes the protocol only for later replies", async () => {
    const { client, appends } = await openTestServer();
    const caller = await client();
    appends.hold();
    caller.lines("INCR a", "GET nope", "HELLO 3", "GET nope");
    await until(() => appends.waiting > 0);
    appends.release();
    const reply = await caller.takeThrough("_\r\n");
    expect(reply.startsWith(":1\r\n$-1\r\n%7\r\n")).toBe(true);
  });

  test("WAIT and QUIT reply when all earlier writes are durable", async () => {
    const { client, appends } = await openTestServer();
    const caller = await client();
    appends.hold();
    caller.lines("INCR a", "WAIT 1 0", "INCR a", "QUIT", "PING");
    await until(() => appends.waiting > 0);
    await turns(5);
    expect(caller.received).toBe("");
    appends.release();
    expect(await caller.closed()).toBe(":1\r\n:0\r\n:2\r\n+OK\r\n");
  });

  test("WATCH and EXEC in one chunk: EXEC checks the versions that WATCH saw", async () => {
    const { client, appends } = await openTestServer();
    const [caller, other] = [await client(), await client()];
    appends.hold();
    caller.lines("SET a 1", "WATCH a b", "MULTI", "INCR a", "EXEC", "WATCH a");
    await until(() => appends.waiting > 0);
    appends.release();
    const expected = "+OK\r\n+OK\r\n+OK\r\n+QUEUED\r\n*1\r\n:2\r\n+OK\r\n";
    expect(await caller.take(expected)).toBe(expected);
    expect(await other.ask("INCR a")).toBe(":3\r\n");
    caller.lines("MULTI", "INCR a", "EXEC");
    expect(await caller.take("+OK\r\n+QUEUED\r\n*-1\r\n")).toBe("+OK\r\n+QUEUED\r\n*-1\r\n");
  });
});

/** Counter a is 1, and reads wait for the tail of the log. */
async function withReadsHeld() {
  const { client, tails, setTailKnown } = await openTestServer();
  const caller = await client();
  await caller.ask("SET a 1");
  setTailKnown(false);
  tails.hold();
  return { caller, tails };
}

describe("after waiting reads", () => {
  test("reads wait together; a later write, local reply and error wait for them", async () => {
    const { caller, tails } = await withReadsHeld();
    caller.lines("GET a", "EXISTS a nope", "INCR a", "GET a", "PING", "FOO", "GET a");
    await until(() => tails.waiting > 0);
    await turns(5);
    expect(caller.received).toBe("");
    tails.release();
    const expected =
      "$1\r\n1\r\n:1\r\n:2\r\n$1\r\n2\r\n+PONG\r\n-ERR unknown command 'FOO', with args beginning with: \r\n$1\r\n2\r\n";
    expect(await caller.take(expected)).toBe(expected);
  });

  test("a command that waited is executed once, and the next one is executed too", async () => {
    const { caller, tails } = await withReadsHeld();
    caller.lines("GET a", "PING", "DEL a", "EXISTS a");
    await until(() => tails.waiting > 0);
    await turns(5);
    tails.release();
    const expected = "$1\r\n1\r\n+PONG\r\n:1\r\n:0\r\n";
    expect(await caller.take(expected)).toBe(expected);
  });

  test("a linearizable read returns changes acknowledged to another connection before it started", async () => {
    const { client, setTailKnown } = await openTestServer();
    const [writer, reader] = [await client(), await client()];
    setTailKnown(false);
    for (let count = 1; count <= 50; count++) {
      expect(await writer.ask("INCR a")).toBe(`:${count}\r\n`);
      reader.lines("GET a");
      const expected = `$${String(count).length}\r\n${count}\r\n`;
      expect(await reader.take(expected)).toBe(expected);
    }
  });

  test("a protocol error after them is reported after their replies, and then the connection ends", async () => {
    const { client, tails, setTailKnown } = await openTestServer();
    const caller = await client();
    setTailKnown(false);
    tails.hold();
    caller.send("GET a\r\n*1\r\n!3\r\n");
    await until(() => tails.waiting > 0);
    tails.release();
    expect(await caller.closed()).toBe("$-1\r\n-ERR Protocol error: expected '$', got '!'\r\n");
  });
});

describe("read modes", () => {
  test("stale reads do not wait for the log", async () => {
    const { caller } = await withReadsHeld();
    expect(await caller.ask("Q.READMODE stale")).toBe("+OK\r\n");
    expect(await caller.ask("GET a")).toBe("$1\r\n1\r\n");
  });

  test("session reads wait for the given position, and for everything that the connection has seen", async () => {
    const { client, replica, tails, setTailKnown } = await openTestServer();
    const caller = await client();
    await caller.ask("SET a 1");
    setTailKnown(false);
    tails.hold();
    await caller.ask("Q.READMODE session");
    expect(await caller.ask("GET a")).toBe("$1\r\n1\r\n");
    const ahead = replica.nextPosition + 1;
    await caller.ask(`Q.READMODE session ${ahead}-0`);
    caller.lines("GET a");
    await turns(5);
    expect(caller.received).toBe("");
    const other = await client();
    await other.ask("SET a 2");
    await other.ask("SET a 3");
    expect(await caller.take("$1\r\n3\r\n")).toBe("$1\r\n3\r\n");
  });

  test("a user with prefixes also waits for the tail if the position names an unknown shard", async () => {
    const { client, users, tails, setTailKnown } = await openTestServer({}, { adminSecret: "secret" });
    const token = await users.put("shop", { read: [], write: ["a"], isAdmin: false });
    const caller = await client();
    await caller.ask(`AUTH ${token}`);
    await caller.ask("SET a 1");
    await caller.ask("Q.READMODE session 0:1-0,1:9-0");
    setTailKnown(false);
    tails.hold();
    caller.lines("GET a");
    await turns(5);
    expect(caller.received).toBe("");
    tails.release();
    expect(await caller.take("$1\r\n1\r\n")).toBe("$1\r\n1\r\n");
  });

  test("a position may be that of a cluster that has split and merged for years", async () => {
    const caller = await (await openTestServer()).client();
    expect(await caller.ask(`Q.READMODE session 0:1-0,2000000000:${2 ** 52}-0`)).toBe("+OK\r\n");
    expect(await caller.ask(`Q.READMODE session ${2 ** 53}`)).toMatch(/^-ERR/);
  });

  test("malformed modes are refused", async () => {
    const { client } = await openTestServer();
    const caller = await client();
    expect(await caller.ask("Q.READMODE eventual")).toBe("-ERR syntax error\r\n");
    expect(await caller.ask("Q.READMODE session x")).toBe("-ERR a position must have the form lsn-index\r\n");
  });
});

describe("many connections", () => {
  test("another client waits behind only a window of a long pipeline of idempotency keys", async () => {
    const { client, appends } = await openTestServer();
    const [replaying, other] = [await client(), await client()];
    appends.hold();
    replaying.lines(...Array.from({ length: 2_000 }, (_, index) => `Q.ONCE ${index} INCR n`), "PING");
    await until(() => appends.waiting > 0);
    await turns(5);
    const reply = other.ask("INCRBY n 0");
    await turns(5);
    appends.release();
    expect(await reply).toBe(":1024\r\n");
    expect(await replaying.takeThrough("+PONG\r\n")).toContain(":2000\r\n");
  });

  test("pipelines longer than the limit for pending commands are answered completely and in order", async () => {
    const { client } = await openTestServer({ limits: { pendingCommandsMax: 16 } });
    const clients = await Promise.all(Array.from({ length: 8 }, () => client()));
    const commands = 500;
    const replies = await Promise.all(
      clients.map((caller, number) => {
        caller.lines(...Array.from({ length: commands }, () => `INCR key:${number}`), "PING");
        return caller.takeThrough("+PONG\r\n");
      }),
    );
    const expected = `${Array.from({ length: commands }, (_, index) => `:${index + 1}\r\n`).join("")}+PONG\r\n`;
    for (const reply of replies) expect(reply).toBe(expected);
  });
});
