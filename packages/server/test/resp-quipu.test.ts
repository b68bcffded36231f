/** Quipu's own commands over RESP: Q.ONCE, Q.BOUND, Q.SESSION, Q.BATCH; INCREX; AUTH; CLIENT. */
import { effort } from "@quipu/processes/testing";
import { encodeCommand } from "@quipu/protocol";
import type { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { until } from "@quipu/testkit/fixtures/until";
import fc from "fast-check";
import { describe, expect, test } from "vitest";
import { Fifo } from "../src/common/fifo.ts";
import { timeOfUuid7 } from "../src/common/idempotency-key.ts";
import { hotCommand, hotNone } from "../src/resp/hot-path.ts";

async function connected(): Promise<RawClient> {
  const { client } = await openTestServer();
  return client();
}

describe("Q.ONCE", () => {
  test("executes a command once, on the fast and the normal path, and repeats the first reply", async () => {
    const caller = await connected();
    expect(await caller.ask("Q.ONCE k1 INCR a")).toBe(":1\r\n");
    expect(await caller.ask("q.once k1 incr a")).toBe(":1\r\n");
    expect(await caller.ask("Q.ONCE k1 INCRBY a 1")).toBe(":1\r\n");
    expect(await caller.ask("Q.ONCE k2 SET b x GET")).toBe("$-1\r\n");
    expect(await caller.ask("Q.ONCE k2 SET b x GET")).toBe("$-1\r\n");
    expect(await caller.ask("MGET a b")).toBe("*2\r\n$1\r\n1\r\n$1\r\nx\r\n");
  });

  test("refuses a different command with the same key in the same slot", async () => {
    const caller = await connected();
    await caller.ask("Q.ONCE k INCR a");
    expect(await caller.ask("Q.ONCE k INCRBY a 5")).toMatch(/^-IDEMPOTENCYMISMATCH /);
  });

  test("refuses a negative time", async () => {
    const caller = await connected();
    expect(await caller.ask("Q.ONCE k AT -1 INCR a")).toMatch(/^-ERR the time of an idempotency key /);
    expect(await caller.ask("GET a")).toBe("$-1\r\n");
  });

  test("stores errors too", async () => {
    const caller = await connected();
    await caller.ask("SET a text");
    const refusal = "-ERR value is not an integer or out of range\r\n";
    expect(await caller.ask("Q.ONCE k INCR a")).toBe(refusal);
    await caller.ask("SET a 1");
    expect(await caller.ask("Q.ONCE k INCR a")).toBe(refusal);
  });

  test("EXEC refers to the open MULTI", async () => {
    const caller = await connected();
    for (let attempt = 1; attempt <= 2; attempt++) {
      caller.lines("MULTI", "INCR a", "PING", "GET a", "Q.ONCE k EXEC");
      const expected = "+OK\r\n+QUEUED\r\n+QUEUED\r\n+QUEUED\r\n*3\r\n:1\r\n+PONG\r\n$1\r\n1\r\n";
      expect(await caller.take(expected)).toBe(expected);
    }
    expect(await caller.ask("GET a")).toBe("$1\r\n1\r\n");
    expect(await caller.ask("Q.ONCE k EXEC")).toBe("-ERR EXEC without MULTI\r\n");
  });

  test("refuses requests with a time older than the retention: AT and UUIDv7", async () => {
    const caller = await connected();
    expect(await caller.ask("Q.ONCE k AT 1000 INCR a")).toMatch(/^-IDEMPOTENCYEXPIRED /);
    expect(await caller.ask("Q.ONCE 00000000-0001-7000-8000-000000000001 INCR a")).toMatch(/^-IDEMPOTENCYEXPIRED /);
    expect(await caller.ask(`Q.ONCE k AT ${Date.now()} INCR a`)).toBe(":1\r\n");
  });

  test("FOR shortens the retention, down to ten minutes", async () => {
    const caller = await connected();
    const anHourAgo = Date.now() - 3_600_000;
    expect(await caller.ask(`Q.ONCE k AT ${anHourAgo} FOR 600000 INCR a`)).toMatch(/^-IDEMPOTENCYEXPIRED /);
    for (const terms of ["FOR 600000", "FOR 600000", ""])
      expect(await caller.ask(`Q.ONCE k ${terms} INCR a`)).toBe(":1\r\n");
    for (const ms of [599_999, 86_400_001])
      expect(await caller.ask(`Q.ONCE l FOR ${ms} INCR a`)).toBe(
        "-ERR FOR must be from 600000 to 86400000 milliseconds\r\n",
      );
    expect(await caller.ask("COMMAND GETKEYS Q.ONCE id AT 5 FOR 600000 INCR a")).toBe("*1\r\n$1\r\na\r\n");
  });

  test("refuses unsupported commands with a reason", async () => {
    const caller = await connected();
    expect(await caller.ask("Q.ONCE k PING")).toBe("-ERR Q.ONCE cannot run 'ping'\r\n");
    expect(await caller.ask("Q.ONCE k INCR")).toBe("-ERR wrong number of arguments for 'incr' command\r\n");
    expect(await caller.ask("Q.ONCE k FOO")).toBe("-ERR unknown command 'FOO', with args beginning with: \r\n");
    expect(await caller.ask("Q.ONCE k AT x INCR a")).toBe("-ERR value is not an integer or out of range\r\n");
    caller.lines("MULTI", "Q.ONCE k INCR a", "EXEC");
    const expected =
      "+OK\r\n-ERR Q.ONCE inside MULTI accepts only EXEC\r\n" +
      "-EXECABORT Transaction discarded because of previous errors.\r\n";
    expect(await caller.take(expected)).toBe(expected);
  });

  test("COMMAND GETKEYS finds its keys", async () => {
    const caller = await connected();
    expect(await caller.ask("COMMAND GETKEYS Q.ONCE id AT 5 MSET a 1 b 2")).toBe("*2\r\n$1\r\na\r\n$1\r\nb\r\n");
    expect(await caller.ask("COMMAND GETKEYS Q.BATCH s 1 1 ADD a 1 GET b CAS c ~ 1")).toBe(
      "*3\r\n$1\r\na\r\n$1\r\nb\r\n$1\r\nc\r\n",
    );
  });
});

describe("Q.BOUND and INCREX", () => {
  test("bounds apply to every command that adds", async () => {
    const caller = await connected();
    expect(await caller.ask("Q.BOUND a MIN 0 MAX 2")).toBe("*4\r\n:0\r\n:2\r\n:0\r\n$-1\r\n");
    caller.lines("INCR a", "INCR a", "INCR a", "GET a");
    expect(await caller.takeThrough("$1\r\n2\r\n")).toMatch(/^:1\r\n:2\r\n-OUTOFBOUNDS [^\r]*\r\n\$1\r\n2\r\n$/);
    expect(await caller.ask("Q.BOUND a MAX 1")).toBe("*4\r\n:0\r\n:1\r\n:2\r\n$-1\r\n");
    expect(await caller.ask("Q.BOUND a MIN NONE MAX NONE")).toBe("*4\r\n$-1\r\n$-1\r\n:2\r\n$-1\r\n");
    expect(await caller.ask("Q.BOUND a MIN 5 MAX 1")).toMatch(/^-ERR the minimum 5 would be above the maximum 1/);
    expect(await caller.ask("Q.BOUND a MIN")).toBe("-ERR syntax error\r\n");
  });

  test("INCREX as in Redis 8.8", async () => {
    const caller = await connected();
    expect(await caller.ask("INCREX a")).toBe("*2\r\n:1\r\n:1\r\n");
    expect(await caller.ask("INCREX a BYINT 10 UBOUND 5")).toBe("*2\r\n:1\r\n:0\r\n");
    expect(await caller.ask("INCREX a BYINT 10 UBOUND 5 SATURATE EX 100")).toBe("*2\r\n:5\r\n:4\r\n");
    expect(await caller.ask("TTL a")).toBe(":100\r\n");
    expect(await caller.ask("INCREX a BYFLOAT 0.5")).toBe("*2\r\n$3\r\n5.5\r\n$3\r\n0.5\r\n");
    expect(await caller.ask("INCREX a ENX")).toBe("-ERR ENX flag requires an expiration\r\n");
    expect(await caller.ask("INCREX a BYINT 1 BYFLOAT 1")).toBe("-ERR syntax error\r\n");
    // A pattern that backtracks would take many minutes to refuse this.
    caller.send(`*4\r\n$6\r\nINCREX\r\n$1\r\na\r\n$7\r\nBYFLOAT\r\n$1000001\r\n${"1".repeat(1_000_000)}x\r\n`);
    expect(await caller.takeThrough("\r\n")).toBe("-ERR value is not a valid float\r\n");
    await caller.ask("HELLO 3");
    expect(await caller.ask("INCREX a BYFLOAT 0.5")).toBe("*2\r\n,6\r\n,0.5\r\n");
  });
});

test("DELEX deletes a key if it has the given value, or if it has another one", async () => {
  const caller = await connected();
  await caller.ask("MSET lock token n 12");
  for (const [command, reply] of [
    ["DELEX lock IFEQ other", 0],
    ["DELEX lock IFNE token", 0],
    ["DELEX lock IFEQ token", 1],
    ["DELEX lock IFNE token", 0],
    ["DELEX n ifeq 012", 0],
    ["DELEX n IFNE 13", 1],
  ] as const) {
    expect(await caller.ask(command)).toBe(`:${reply}\r\n`);
  }
  await caller.ask("SET n 1");
  expect(await caller.ask("DELEX n IFDEQ 0123456789abcdef")).toBe("-ERR syntax error\r\n");
  expect(await caller.ask("DELEX n")).toBe(":1\r\n");
});

describe("Q.SESSION and Q.BATCH", () => {
  async function session(caller: RawClient, lifetimeMs?: number): Promise<string> {
    const reply = await caller.ask(`Q.SESSION${lifetimeMs === undefined ? "" : ` ${lifetimeMs}`}`);
    const match = /^\*2\r\n\$45\r\n([0-9a-f]{12})-[0-9a-f]{32}\r\n:(\d+)\r\n$/.exec(reply);
    expect(match).not.toBeNull();
    expect(Number.parseInt(match?.[1] ?? "", 16)).toBe(Number(match?.[2]));
    return reply.slice(reply.indexOf("\r\n$45\r\n") + 7, reply.indexOf("\r\n:"));
  }

  test("a repetition that differs from the first batch is refused, and changes nothing", async () => {
    const caller = await connected();
    const id = await session(caller);
    await caller.ask(`Q.BATCH ${id} 1 1 ADD a 1 ADD b 1`);
    for (const other of ["ADD a 1 ADD b 1 ADD c 1", "ADD a 1", "ADD a 1 ADD c 1", "ADD a 1 GET b"]) {
      expect(await caller.ask(`Q.BATCH ${id} 1 1 ${other}`)).toMatch(/^-IDEMPOTENCYMISMATCH /);
    }
    expect(await caller.ask("MGET a b c")).toBe("*3\r\n$1\r\n1\r\n$1\r\n1\r\n$-1\r\n");
  });

  test("a batch has one reply per operation, and a repetition gets the same replies", async () => {
    const caller = await connected();
    const id = await session(caller);
    const batch = "ADD a 5 GET a SET b x GET b ADD b 1 CAS a 5 7 CAS a 5 8 CAS n ~ 3 *2 DEL b GET b";
    const first = await caller.ask(`Q.BATCH ${id} 1 1 ${batch}`);
    expect(first).toMatch(
      new RegExp(
        String.raw`^\*3\r\n\$\d+\r\n\d+-\d+\r\n:0\r\n\*10\r\n:5\r\n\$1\r\n5\r\n\+OK\r\n\$1\r\nx\r\n` +
          String.raw`-ERR value is not an integer or out of range\r\n\*2\r\n:1\r\n:7\r\n\*2\r\n:0\r\n:7\r\n` +
          String.raw`\*2\r\n:1\r\n:3\r\n:1\r\n\$-1\r\n$`,
      ),
    );
    const again = await caller.ask(`Q.BATCH ${id} 1 1 ${batch}`);
    expect(again).toBe(first.replace("\r\n:0\r\n*10", "\r\n:1\r\n*10"));
    expect(await caller.ask("GET a")).toBe("$1\r\n7\r\n");
  });

  test("the first word identifies errors of the whole batch", async () => {
    const caller = await connected();
    const id = await session(caller);
    await caller.ask(`Q.BATCH ${id} 1 1 ADD a 1`);
    await caller.ask(`Q.BATCH ${id} 2 2 ADD a 1`);
    expect(await caller.ask(`Q.BATCH ${id} 1 1 ADD a 1`)).toMatch(/^-SESSIONNUMBER /);
    const expired = `000000000001-${"0".repeat(32)}`;
    expect(await caller.ask(`Q.BATCH ${expired} 1 1 ADD a 1`)).toMatch(/^-SESSIONEXPIRED /);
    expect(await caller.ask("Q.BATCH nonsense 1 1 ADD a 1")).toBe("-ERR this is not a session id from Q.SESSION\r\n");
    expect(await caller.ask(`Q.BATCH ${id} 1 2 ADD a 1`)).toMatch(/^-ERR the numbers of a batch/);
    expect(await caller.ask(`Q.BATCH ${id} 3 3 ADD a`)).toMatch(/^-ERR operation 0 of the batch/);
    expect(await caller.ask(`Q.BATCH ${id} 3 3 ADD a 1 MUL b 2`)).toMatch(/^-ERR operation 1 of the batch/);
    expect(await caller.ask(`Q.BATCH ${id} 3 3 ADD a x`)).toBe("-ERR value is not an integer or out of range\r\n");
    expect(await caller.ask(`Q.BATCH ${id} 3 3`)).toBe("-ERR wrong number of arguments for 'q.batch' command\r\n");
    expect(await caller.ask("Q.SESSION 0")).toMatch(/^-ERR the session lifetime must be/);
    expect(await caller.ask("GET a")).toBe("$1\r\n2\r\n");
  });

  test("a batch is limited to 1,024 operations", async () => {
    const caller = await connected();
    const id = await session(caller, 60_000);
    const adds = (count: number): string[] => Array.from({ length: count }, (_, key) => ["ADD", `k${key}`, "1"]).flat();
    const send = (words: string[]): void => caller.send(Buffer.from(encodeCommand(words)).toString("latin1"));
    send(["Q.BATCH", id, "1", "1", ...adds(1024)]);
    const reply = await caller.takeThrough(`*1024\r\n${":1\r\n".repeat(1024)}`);
    expect(reply.startsWith("*3\r\n")).toBe(true);
    send(["Q.BATCH", id, "2", "1", ...adds(1025)]);
    expect(await caller.takeThrough("\r\n")).toBe("-ERR a batch can contain at most 1024 operations\r\n");
  });
});

describe("authentication", () => {
  test("before authentication, only AUTH, HELLO, RESET and QUIT work", async () => {
    const { client } = await openTestServer({}, { adminSecret: "secret" });
    const caller = await client();
    const refused = "-NOAUTH Authentication required.\r\n";
    caller.lines(
      "INCR a",
      "GET a",
      "PING",
      "Q.BATCH x 1 1 GET a",
      "MULTI",
      "HELLO 3",
      "AUTH wrong",
      "AUTH secret",
      "INCR a",
    );
    const expected =
      refused.repeat(5) +
      "-NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> " +
      "<pass> option can be used to authenticate the client and select the RESP protocol version at the same time\r\n" +
      "-WRONGPASS invalid username-password pair or user is disabled.\r\n+OK\r\n:1\r\n";
    expect(await caller.take(expected)).toBe(expected);
    caller.lines("RESET", "GET a", "HELLO 2 AUTH default secret", "GET a");
    const reply = await caller.takeThrough("$1\r\n1\r\n");
    expect(reply.startsWith(`+RESET\r\n${refused}*14\r\n`)).toBe(true);
  });
});

describe("CLIENT", () => {
  test("KILL by id and by address, LIST by id", async () => {
    const { client, server } = await openTestServer();
    const [killer, one, two] = [await client(), await client(), await client()];
    const id = (await one.ask("CLIENT ID")).slice(1, -2);
    expect(await killer.ask(`CLIENT LIST ID ${id}`)).toMatch(new RegExp(`^\\$\\d+\r\nid=${id} addr=127.0.0.1:`));
    expect(await killer.ask(`CLIENT KILL ID ${id}`)).toBe(":1\r\n");
    await one.closed();
    const address = /addr=(\S+)/.exec(await two.ask("CLIENT INFO"))?.[1] ?? "";
    expect(await killer.ask(`CLIENT KILL ${address}`)).toBe("+OK\r\n");
    await two.closed();
    await until(() => server.connectionCount === 1);
    killer.lines("CLIENT KILL TYPE normal SKIPME no");
    expect(await killer.closed()).toBe(":1\r\n");
  });

  test("a REPLY SKIP whose own reply is skipped still applies to the next command, as in Redis", async () => {
    const caller = await connected();
    caller.lines("CLIENT REPLY SKIP", "CLIENT REPLY SKIP", "INCR a", "INCR a", "PING");
    expect(await caller.take(":2\r\n+PONG\r\n")).toBe(":2\r\n+PONG\r\n");
  });

  test("RESET ends REPLY OFF and is answered, as in Redis; SKIP suppresses that reply too", async () => {
    const caller = await connected();
    caller.lines("CLIENT REPLY OFF", "INCR a", "RESET", "INCR a", "CLIENT REPLY SKIP", "RESET", "PING");
    expect(await caller.take("+RESET\r\n:2\r\n+PONG\r\n")).toBe("+RESET\r\n:2\r\n+PONG\r\n");
  });

  test("REPLY OFF and SKIP suppress all kinds of replies, but commands still take effect", async () => {
    const caller = await connected();
    caller.lines(
      "CLIENT REPLY SKIP",
      "INCR a",
      "INCR a",
      "CLIENT REPLY OFF",
      "INCR a",
      "GET a",
      "PING",
      "WATCH a",
      "FOO",
    );
    caller.lines("MULTI", "INCR a", "EXEC", "CLIENT REPLY ON", "GET a");
    expect(await caller.take(":2\r\n+OK\r\n$1\r\n4\r\n")).toBe(":2\r\n+OK\r\n$1\r\n4\r\n");
  });
});

describe("the command table", () => {
  const promised =
    "ping echo hello auth quit reset select info time command command|count command|docs command|info command|list " +
    "command|getkeys config|get config|set config|resetstat client|id client|info client|list client|getname " +
    "client|setname client|setinfo client|no-evict client|reply client|kill dbsize flushdb flushall wait get set setnx " +
    "setex psetex getset getdel getex mget mset msetnx incr decr incrby decrby incrbyfloat increx del unlink exists " +
    "type touch expire pexpire expireat pexpireat ttl pttl expiretime pexpiretime persist keys scan randomkey multi " +
    "exec discard watch unwatch q.bound q.once q.readmode q.session q.cluster q.batch";

  test("contains all documented commands, and COMMAND, INFO and DOCS describe them", async () => {
    const caller = await connected();
    const list = await caller.ask("COMMAND LIST");
    for (const name of promised.split(" ")) expect(list).toContain(`\r\n${name}\r\n`);
    const count = (await caller.ask("COMMAND COUNT")).slice(1, -2);
    expect(await caller.ask("COMMAND")).toMatch(new RegExp(`^\\*${count}\r\n\\*10\r\n`));
    expect(await caller.ask("COMMAND INFO")).toMatch(new RegExp(`^\\*${count}\r\n`));
    expect(await caller.ask("COMMAND DOCS")).toMatch(new RegExp(`^\\*${2 * Number(count)}\r\n`));
  });
});

describe("FLUSHALL", () => {
  test("is refused unless allowed", async () => {
    const { client } = await openTestServer({ allowFlush: false });
    const caller = await client();
    await caller.ask("SET a 1");
    expect(await caller.ask("FLUSHALL")).toMatch(/^-NOPERM FLUSHALL is disabled/);
    expect(await caller.ask("FLUSHDB")).toMatch(/^-NOPERM FLUSHDB is disabled/);
    expect(await caller.ask("DBSIZE")).toBe(":1\r\n");
  });
});

describe("INFO", () => {
  test("has the sections and fields that tools need", async () => {
    const caller = await connected();
    await caller.ask("SET a 1 EX 100");
    const text = await caller.ask("INFO");
    for (const line of [
      "# Server",
      "redis_version:7.0.15",
      "quipu_version:1.0.0",
      "# Clients",
      "connected_clients:1",
      "# Memory",
      "# Persistence",
      "loading:0",
      "# Stats",
      "# Replication",
      "role:master",
      "# Cluster",
      "cluster_enabled:0",
      "# Keyspace",
    ]) {
      expect(text).toContain(`${line}\r\n`);
    }
    expect(text).toMatch(/db0:keys=1,expires=1,avg_ttl=(100000|99\d{3})\r\n/);
  });
});

describe("helper functions", () => {
  test("frequent commands are recognized in upper and lower case, and other words are not", () => {
    const hot = ["get", "set", "incr", "decr", "ping", "incrby", "q.once", "q.batch"];
    const bytes = (text: string): Uint8Array => Uint8Array.from(text, (character) => character.charCodeAt(0));
    const known = (text: string): boolean => hotCommand(bytes(text), 0, text.length) !== hotNone;
    for (const name of hot) expect([known(name), known(name.toUpperCase())]).toEqual([true, true]);
    fc.assert(
      fc.property(fc.constantFrom(...hot), fc.nat(6), fc.integer({ min: 0, max: 255 }), (name, place, byte) => {
        const changed = [...name];
        changed[place % name.length] = String.fromCharCode(byte);
        const text = changed.join("");
        return known(text) === hot.includes(text.toLowerCase());
      }),
      { numRuns: effort(2_000), seed: 1 },
    );
  });

  test("the time of a UUIDv7 (RFC 9562, appendix A.6)", () => {
    const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
    expect(timeOfUuid7(bytes("017F22E2-79B0-7CC3-98C4-DC0C0C07398F"), 0, 36)).toBe(1_645_557_742_000);
    expect(timeOfUuid7(bytes("017F22E2-79B0-4CC3-98C4-DC0C0C07398F"), 0, 36)).toBeNull();
    expect(timeOfUuid7(bytes("017F22E2079B0-7CC3-98C4-DC0C0C07398F"), 0, 36)).toBeNull();
    expect(timeOfUuid7(bytes("order-4711"), 0, 10)).toBeNull();
  });

  test("Fifo behaves like push, shift and pop of an array", () => {
    fc.assert(
      fc.property(fc.array(fc.constantFrom("push", "push", "shift", "pop"), { maxLength: 5_000 }), (steps) => {
        const fifo = new Fifo<number>();
        const model: number[] = [];
        return steps.every((step, value) => {
          if (step === "push") {
            fifo.push(value);
            model.push(value);
            return fifo.length === model.length;
          }
          return step === "shift" ? fifo.shift() === model.shift() : fifo.pop() === model.pop();
        });
      }),
      { numRuns: effort(50), seed: 1 },
    );
  });
});
