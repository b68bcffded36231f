/** EVALSHA and SCRIPT give the same replies on one shard and on several. */
import { createHash } from "node:crypto";
import { type Caller, DelegatingHandler, type HandlerRequest, type RequestHandler } from "@quipu/shard";
import type { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { afterTest, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { shardedReplica } from "@quipu/testkit/fixtures/sharded-replica";
import { describe, expect, test } from "vitest";

const hashOf = (source: string): string => createHash("sha1").update(source).digest("hex");
const increment = "return redis.call('INCR', KEYS[1])";
const byHash = (key: string, source: string = increment): string => `EVALSHA ${hashOf(source)} 1 ${key}`;
const keys = Array.from({ length: 12 }, (_, index) => `key${index}`);
const noScript = "-NOSCRIPT No matching script. Please use EVAL.\r\n";

/** Sends the lines at once, and checks all their replies. */
async function converse(client: RawClient, lines: readonly string[], expected: string): Promise<void> {
  client.lines(...lines, "ECHO end");
  expect(await client.takeThrough("$3\r\nend\r\n")).toBe(`${expected}$3\r\nend\r\n`);
}

async function multi(client: RawClient, lines: readonly string[], expected: string, exec = "EXEC"): Promise<void> {
  await converse(client, ["MULTI", ...lines, exec], `+OK\r\n${"+QUEUED\r\n".repeat(lines.length)}${expected}`);
}

/** Answers like shards without room for the scripts of EVAL. To fill them really takes seconds: see scripts.test.ts. */
class FullServer extends DelegatingHandler {
  override submit(caller: Caller, tag: number, request: HandlerRequest): void {
    const command = request.type === "write" ? request.command : undefined;
    if (command?.type !== "loadScript" || command.script?.isFromEval !== true) super.submit(caller, tag, request);
    else caller.deliver(tag, { type: "error", code: "OVERLOADED" });
  }
}

describe.each(["one shard", "several shards"])("%s", (shards) => {
  async function open(isFull = false): Promise<() => Promise<RawClient>> {
    const cluster = shards === "one shard" ? undefined : await shardedReplica();
    afterTest(() => cluster?.close());
    const wrap = (replica: RequestHandler) =>
      isFull ? new FullServer(cluster?.router ?? replica) : (cluster?.router ?? replica);
    return (await openTestServer({}, { wrap: wrap as never })).client;
  }

  test("a MULTI has at most 16 commands that go to every shard", async () => {
    const client = await (await open())();
    await multi(client, Array<string>(16).fill("SCRIPT FLUSH"), `*16\r\n${"+OK\r\n".repeat(16)}`);
    client.lines("MULTI", ...Array<string>(17).fill("SCRIPT FLUSH"), "EXEC", "ECHO end");
    expect(await client.takeThrough("end\r\n")).toMatch(/-EXECABORT .*at most 16 database-wide commands/);
  });

  test("after EVAL, EVALSHA works for all keys: in the same pipeline, and on other connections", async () => {
    const connect = await open();
    const [client, other] = [await connect(), await connect()];
    const calls = keys.map((key) => byHash(key));
    await converse(client, [`EVAL "${increment}" 1 first`, ...calls], ":1\r\n".repeat(13));
    await converse(other, [`SCRIPT EXISTS ${hashOf(increment)}`, ...calls], `*1\r\n:1\r\n${":2\r\n".repeat(12)}`);
    await converse(client, [`EVAL_RO "return 7" 1 first`, byHash("key1", "return 7")], ":7\r\n:7\r\n");
  });

  test("SCRIPT FLUSH ends that, until the next EVAL", async () => {
    const connect = await open();
    const [client, other] = [await connect(), await connect()];
    const calls = keys.map((key) => byHash(key));
    const evaluate = `EVAL "${increment}" 1 first`;
    await converse(client, [evaluate, ...calls], ":1\r\n".repeat(13));
    await other.ask("SCRIPT FLUSH");
    // So the calls do not carry the text any more.
    await converse(client, [byHash("key1"), evaluate, ...calls], noScript + ":2\r\n".repeat(13));
    const lines = ["SCRIPT FLUSH", byHash("key1"), evaluate, ...calls];
    await converse(client, lines, `+OK\r\n${noScript}${":3\r\n".repeat(13)}`);
  });

  test("if others have filled the cache, EVALSHA works on the connection of the EVAL, within a limit for a MULTI", async () => {
    const connect = await open(true);
    const [client, other] = [await connect(), await connect()];
    const calls = keys.map((key) => byHash(key));
    await converse(client, [`EVAL "${increment}" 1 first`, ...calls], ":1\r\n".repeat(13));
    await multi(client, calls, `*12\r\n${":2\r\n".repeat(12)}`);
    expect(await client.ask(`SCRIPT EXISTS ${hashOf(increment)}`)).toBe("*1\r\n:1\r\n");
    expect(await other.ask(byHash("key1"))).toBe(noScript);
    const long = `${increment} --${"y".repeat(60_000)}`;
    await client.ask(`EVAL "${long}" 1 first`);
    await multi(client, ["INCR sold", ...keys.slice(0, 5).map((key) => byHash(key, long))], noScript);
    await multi(
      client,
      ["INCR sold", ...keys.slice(0, 4).map((key) => byHash(key, long))],
      `*5\r\n:1\r\n${":3\r\n".repeat(4)}`,
    );
  });

  test("a MULTI with an unknown script is refused whole", async () => {
    const client = await (await open())();
    const additions = keys.map((key) => `INCR ${key}`);
    for (const key of keys) await multi(client, [...additions, byHash(key)], noScript);
    await multi(client, ["INCR key1", "EVALSHA nonsense 1 key1"], noScript);
    expect(await client.ask(`EXISTS ${keys.join(" ")}`)).toBe(":0\r\n");
  });

  test("under an idempotency key, EVAL and EVALSHA are the same request, and NOSCRIPT is not its reply", async () => {
    const connect = await open();
    const [client, other] = [await connect(), await connect()];
    const lines = [byHash("a"), `EVAL "${increment}" 1 a`, byHash("a")].map((line) => `Q.ONCE one ${line}`);
    await converse(client, lines, `${noScript}:1\r\n:1\r\n`);
    await other.ask("SCRIPT FLUSH");
    expect(await other.ask(`Q.ONCE one ${byHash("a")}`)).toBe(":1\r\n");
    const first = "*2\r\n:2\r\n:1\r\n";
    await multi(other, [byHash("a"), "INCR b"], noScript, "Q.ONCE two EXEC");
    await multi(other, [`EVAL "${increment}" 1 a`, "INCR b"], first, "Q.ONCE two EXEC");
    await other.ask("SCRIPT FLUSH");
    await multi(other, [byHash("a"), "INCR b"], first, "Q.ONCE two EXEC");
  });

  test("a text that cannot be compiled does not become known", async () => {
    const client = await (await open())();
    expect(await client.ask(`EVAL "return )" 0`)).toContain("-ERR Error compiling script");
    expect(await client.ask(byHash("a", "return )"))).toBe(noScript);
  });

  test("SCRIPT LOAD and SCRIPT EXISTS work in a MULTI, for all connections", async () => {
    const connect = await open();
    const [client, other] = [await connect(), await connect()];
    await multi(client, [`SCRIPT LOAD "return 77"`], `*1\r\n$40\r\n${hashOf("return 77")}\r\n`);
    const exists = `SCRIPT EXISTS ${hashOf(increment)}`;
    const replies = `*6\r\n*1\r\n:0\r\n:1\r\n$40\r\n${hashOf(increment)}\r\n*1\r\n:1\r\n:1\r\n:2\r\n`;
    await multi(client, [exists, "INCR a", `SCRIPT LOAD "${increment}"`, exists, byHash("b"), byHash("a")], replies);
    await converse(
      other,
      keys.map((key) => byHash(key)),
      ":1\r\n".repeat(12),
    );
  });

  test("commands without keys are answered behind one over several shards", async () => {
    const client = await (await open())();
    const lines = ["MSET a 1 b 1 c 1", `EVAL "return 1" 0`, "MULTI", "Q.ONCE empty EXEC", `EVAL_RO "return 2" 0`];
    await converse(client, lines, "+OK\r\n:1\r\n+OK\r\n*0\r\n:2\r\n");
    await multi(client, ["INCR a", "INCR b", `EVAL "return 3" 0`], "*3\r\n:2\r\n:2\r\n:3\r\n");
  });

  test("a batch refuses a command on several slots, and does the others", async () => {
    const client = await (await open())();
    const session = (await client.ask("Q.SESSION")).split("\r\n").find((line) => line.length > 20) ?? "";
    client.lines(`Q.BATCH ${session} 1 1 ADD a 1 *5 MSET a 5 b 5 *5 MSET {t}a 5 {t}b 5`);
    expect(await client.takeThrough("+OK\r\n")).toMatch(/\*3\r\n:1\r\n-CROSSSLOT .*\r\n\+OK\r\n$/);
    expect(await client.ask("EXISTS b {t}b")).toBe(":1\r\n");
  });
});
