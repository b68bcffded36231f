/** The data that monitoring tools read: CLIENT LIST, INFO, SLOWLOG, LATENCY, OBJECT, with correct numbers. */
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { hasRedis, startRedis } from "@quipu/testkit/fixtures/real-redis";
import type { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { afterTest, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { createClient } from "redis";
import { describe, expect, test } from "vitest";

/** Names of `name=value` or `name:value` fields, in order. */
const namesIn = (text: string, separator: string): readonly string[] =>
  text
    .split(separator === "=" ? " " : "\r\n")
    .flatMap((part) => (part.includes(separator) ? [part.split(separator)[0] as string] : []));

/** Returns a field of INFO as text. */
async function infoField(client: RawClient, section: string, name: string): Promise<string | undefined> {
  const line = (await client.ask(`INFO ${section}`)).split("\r\n").find((each) => each.startsWith(`${name}:`));
  return line?.slice(name.length + 1);
}

async function connected(): Promise<RawClient> {
  const { client } = await openTestServer();
  return await client();
}

describe("CLIENT LIST", () => {
  const fields =
    "id addr laddr fd name age idle flags db sub psub ssub multi qbuf qbuf-free argv-mem multi-mem rbs rbp obl oll omem tot-mem " +
    "events cmd user redir resp";

  test("has all fields of Redis 7.0 in the same order, with correct numbers", async () => {
    const caller = await connected();
    const text = (await caller.ask("CLIENT INFO")).split("\r\n")[1] as string;
    expect(namesIn(text, "=").join(" ")).toContain(fields);
    const value = (name: string): number => Number(new RegExp(` ${name}=(-?\\d+)`).exec(text)?.[1]);
    expect(value("fd")).toBeGreaterThan(2);
    expect(value("qbuf")).toBeGreaterThan(0);
    expect(value("tot-mem")).toBeGreaterThan(value("qbuf"));
  });

  test.skipIf(!hasRedis())("those are the fields (skipped where redis-server 7.0 is not installed)", async () => {
    const redis = await startRedis();
    expect(namesIn((await redis.ask("CLIENT INFO")).split("\r\n")[1] as string, "=").toSorted()).toEqual(
      fields.split(" ").toSorted(),
    );
  });

  test("node-redis can parse all numbers", async () => {
    const { port } = await openTestServer();
    const client = createClient({ socket: { host: "127.0.0.1", port } });
    await client.connect();
    afterTest(() => client.destroy());
    const info = await client.clientInfo();
    expect(Object.entries(info).filter(([, value]) => Number.isNaN(value))).toEqual([]);
  });
});

describe("INFO", () => {
  test("keyspace: number of keys, of expiring keys, and average TTL for each database", async () => {
    const caller = await connected();
    for (const command of [
      "SET a 1 EX 100",
      "SET b 1 EX 300",
      "SET c 1",
      "SELECT 3",
      "SET a 1",
      "SELECT 5",
      "SET a 1 EX 9",
    ]) {
      await caller.ask(command);
    }
    await caller.ask("PERSIST a");
    await caller.ask("SELECT 0");
    const [ofFirst, ...others] = (await caller.ask("INFO keyspace"))
      .split("\r\n")
      .filter((line) => line.startsWith("db"));
    expect(others).toEqual(["db3:keys=1,expires=0,avg_ttl=0", "db5:keys=1,expires=0,avg_ttl=0"]);
    expect(ofFirst).toMatch(/^db0:keys=3,expires=2,avg_ttl=(200000|19\d{4})$/);
    await caller.ask("DEL a b");
    expect(await infoField(caller, "keyspace", "db0")).toBe("keys=1,expires=0,avg_ttl=0");
  });

  test("stats: keyspace hits and misses, on the fast and the normal path", async () => {
    const caller = await connected();
    for (const command of ["SET a 1", "GET a", "GET b", "MGET a b c", "EXISTS a b", "TTL a", "TYPE b", "STRLEN a"]) {
      await caller.ask(command);
    }
    expect(await infoField(caller, "stats", "keyspace_hits")).toBe("5");
    expect(await infoField(caller, "stats", "keyspace_misses")).toBe("5");
    expect(Number(await infoField(caller, "stats", "instantaneous_ops_per_sec"))).toBeGreaterThan(0);
    await caller.ask("CONFIG RESETSTAT");
    expect(await infoField(caller, "stats", "keyspace_hits")).toBe("0");
  });

  test("commandstats: calls, rejected and failed calls, for all sources of errors", async () => {
    const caller = await connected();
    for (const command of ["SET s text", "INCR n", "INCR n", "INCR s", "INCR", "SET s v EX 0", "DECRBY s 1"]) {
      await caller.ask(command);
    }
    caller.lines("MULTI", "INCR n", "EXEC");
    await caller.takeThrough("*1\r\n:3\r\n");
    const usage = async (name: string): Promise<string> =>
      (await infoField(caller, "commandstats", `cmdstat_${name}`))?.replace(/usec=\d+,usec_per_call=[\d.]+,/, "") ?? "";
    expect(await usage("incr")).toBe("calls=4,rejected_calls=1,failed_calls=1");
    expect(await usage("set")).toBe("calls=2,rejected_calls=0,failed_calls=1");
    expect(await usage("decrby")).toBe("calls=1,rejected_calls=0,failed_calls=1");
    expect(await usage("exec")).toBe("calls=1,rejected_calls=0,failed_calls=0");
    expect(await usage("get")).toBe("");
    await caller.ask("CONFIG RESETSTAT");
    expect(await usage("incr")).toBe("");
  });

  test("errorstats: errors by their first word", async () => {
    const caller = await connected();
    for (const command of ["SET a 1", "Q.BOUND a MAX 1", "INCR a", "INCR a", "NOPE", "HELLO 9"])
      await caller.ask(command);
    expect(await infoField(caller, "errorstats", "errorstat_OUTOFBOUNDS")).toBe("count=2");
    expect(await infoField(caller, "errorstats", "errorstat_ERR")).toBe("count=1");
    expect(await infoField(caller, "errorstats", "errorstat_NOPROTO")).toBe("count=1");
  });

  test("each TIME is another one", async () => {
    const caller = await connected();
    const replies = await caller.ask(`MULTI\r\n${"TIME\r\n".repeat(100)}EXEC`);
    expect(new Set(replies.split("*2\r\n").slice(1)).size).toBe(100);
  });

  test("scripts: their number, and their errors", async () => {
    const caller = await connected();
    for (const source of ["return -1", "error()", "return {err = 'MINE'}"]) await caller.ask(`EVAL "${source}" 0`);
    expect(await infoField(caller, "errorstats", "errorstat_ERR")).toBe("count=2");
    expect(await infoField(caller, "memory", "number_of_cached_scripts")).toBe("3");
  });

  test("`INFO all` and `everything` include the statistics of commands, `INFO` does not", async () => {
    const caller = await connected();
    for (const name of ["all", "everything"]) expect(await caller.ask(`INFO ${name}`)).toContain("# Commandstats\r\n");
    expect(await caller.ask("INFO")).not.toContain("# Commandstats");
  });
});

describe("SLOWLOG", () => {
  test("stores the newest commands above the threshold, also frequent ones, and never a token", async () => {
    const caller = await connected();
    await caller.ask("CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 2");
    expect(await caller.ask(`CLIENT SETNAME ${"x".repeat(1_025)}`)).toContain("longer than 1024");
    await caller.ask("CLIENT SETNAME me");
    for (const command of ["AUTH default secret", "INCR a", "GET a"]) await caller.ask(command);
    // The marker after each command is a command too.
    expect(await caller.ask("SLOWLOG LEN")).toBe(":2\r\n");
    caller.lines("CONFIG SET slowlog-max-len 3", "GET a", "SLOWLOG GET 1", "ECHO done");
    const shown = await caller.takeThrough("$4\r\ndone\r\n");
    expect(shown).toMatch(
      /\*1\r\n\*6\r\n:\d+\r\n:\d{10}\r\n:\d+\r\n\*2\r\n\$3\r\nGET\r\n\$1\r\na\r\n\$\d+\r\n127\.0\.0\.1:\d+\r\n\$2\r\nme\r\n/,
    );
    caller.lines("CONFIG SET slowlog-max-len 100", "AUTH default secret", "INCR a", "SLOWLOG GET -1", "ECHO all");
    const all = await caller.takeThrough("$3\r\nall\r\n");
    expect(all).toContain("INCR");
    expect(all).not.toContain("secret");
    await caller.ask("CONFIG SET slowlog-log-slower-than -1");
    await caller.ask("SLOWLOG RESET");
    expect(await caller.ask("SLOWLOG LEN")).toBe(":0\r\n");
  });

  test("stores no rejected commands, because they may contain a token for another server", async () => {
    const caller = await connected();
    await caller.ask("CONFIG SET slowlog-log-slower-than 0");
    caller.lines("CONFIG SET requirepass secret", "Q.ONCE key AUTH secret", "INCR a", "SLOWLOG GET -1", "ECHO all");
    const [, shown] = (await caller.takeThrough("$3\r\nall\r\n")).split(":1\r\n");
    expect(shown).toContain("INCR");
    expect(shown).not.toContain("secret");
  });

  test("stores the beginning of long commands", async () => {
    const caller = await connected();
    await caller.ask("CONFIG SET slowlog-log-slower-than 0");
    const keys = Array.from({ length: 40 }, (_, index) => `k${index}`).join(" ");
    caller.lines(`MGET ${"x".repeat(200)} ${keys}`, "SLOWLOG GET 1", "ECHO done");
    const shown = await caller.takeThrough("$4\r\ndone\r\n");
    expect(shown).toContain(`\r\n${"x".repeat(128)}... (72 more bytes)\r\n`);
    expect(shown).toContain("... (11 more arguments)\r\n");
    expect(shown).not.toContain("k35");
  });
});

describe.skipIf(!hasRedis())("redis-cli (skipped where it is not installed)", () => {
  test.each([
    ["--bigkeys", /Biggest string found '"long"' has 300 bytes/],
    ["--memkeys", /Biggest string found '"long"' has 369 bytes/],
    ["--bigkeys", /Biggest +hash found '"large"' has 1000 fields/],
    ["--memkeys", /Biggest +hash found '"large"' has 7\d{4} bytes/],
  ])("%s finds the largest key", async (option, expected) => {
    const { port, client } = await openTestServer();
    const caller = await client();
    await caller.ask("MSET a 1 b 22");
    await caller.ask(`SET long ${"x".repeat(300)}`);
    await caller.ask("HSET small a 1");
    await caller.ask(`HSET large ${Array.from({ length: 1000 }, (_, index) => `field${index} 1`).join(" ")}`);
    const { stdout } = await promisify(execFile)("redis-cli", ["-p", String(port), option]);
    expect(stdout).toMatch(expected);
  });
});
