/** Scripts whose keys are in several slots give the same replies on one shard and on several. */
import { createHash } from "node:crypto";
import type { Clock } from "@quipu/core";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import type { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { afterTest, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { shardedReplica } from "@quipu/testkit/fixtures/sharded-replica";
import { describe, expect, test } from "vitest";

/** Of five shards, the keys `a` and `b` are on different ones. In `body`, `call` is `redis.call`. */
const sourceOf = (body: string): string => `local call = redis.call ${body}`;
const onBoth = (body: string, name = "EVAL"): string => `${name} "${sourceOf(body)}" 2 a b`;
const count = "call('SET', 'a', (call('GET', 'a') or 0) + 1) return call('INCR', 'b')";

/** Sends the lines at once, and returns their replies on one line, without the lengths of strings. */
async function say(client: RawClient, ...lines: readonly string[]): Promise<string> {
  client.lines(...lines, "ECHO end");
  const replies = (await client.takeThrough("$3\r\nend\r\n")).split("\r\n").slice(0, -2);
  return replies
    .filter((line) => !/^(\$\d+|\+QUEUED)$/.test(line))
    .map((line) => line.split(" ")[0])
    .join(" ");
}

describe.each(["one shard", "several shards"])("%s", (shards) => {
  async function open(clock: Clock = new NodeClock()): Promise<() => Promise<RawClient>> {
    const cluster = shards === "one shard" ? undefined : await shardedReplica(clock);
    afterTest(() => cluster?.close());
    return (await openTestServer({}, cluster === undefined ? { clock } : { wrap: () => cluster.router as never }))
      .client;
  }

  const fill = (fields: number): string =>
    `for i = 1, ${fields} do call('HSET', 'a', string.rep('x', 500) .. i, 1) end`;
  const hash = createHash("sha1").update(sourceOf(count)).digest("hex");

  test.each<readonly [string, readonly string[], string]>([
    ["a failure changes nothing", [onBoth("call('INCR', 'a') call('INCR', 'b') error('no')"), "EXISTS a b"], "-ERR :0"],
    [
      "a returned error undoes nothing",
      [onBoth("call('MSET', 'a', 1, 'b', 2) return {err = 'NO'}"), "MGET a b"],
      "-NO *2 1 2",
    ],
    [
      "a read-only script cannot write",
      ["MSET a 1 b 2", onBoth("return call('MGET', 'a', 'b')", "EVAL_RO"), onBoth(count, "EVAL_RO")],
      "+OK *2 1 2 -ERR",
    ],
    [
      "the hash is enough",
      [`EVALSHA ${hash} 2 a b`, `SCRIPT LOAD "${sourceOf(count)}"`, `EVALSHA ${hash} 3 a b a`],
      `-NOSCRIPT ${hash} :1`,
    ],
    [
      "a retry counts once",
      [`Q.ONCE x ${onBoth(count)}`, onBoth(count), `Q.ONCE x ${onBoth(count)}`, "GET a"],
      ":1 :2 :1 2",
    ],
    [
      "a retry of a read has the first reply",
      ["INCR a", ...["INCR a", "INCR a"].flatMap((line) => [`Q.ONCE x ${onBoth("return call('GET', 'a')")}`, line])],
      ":1 1 :2 1 :3",
    ],
    [
      "rules bound new keys",
      ["Q.RULE SET b MAX 1", onBoth(count), onBoth(count), "MGET a b"],
      "+OK :1 -OUTOFBOUNDS *2 1 1",
    ],
    [
      "held amounts count, and the hold keeps its counter",
      [
        "SET b 0",
        "Q.BOUND b MAX 3",
        "Q.HOLD h 600000 ADD b 2",
        onBoth(count),
        onBoth(count),
        onBoth("call('DEL', 'a', 'b')"),
        "Q.SETTLE h",
      ],
      "+OK *4 $-1 :3 :0 $-1 *1 :2 :1 -OUTOFBOUNDS -HELD *2 SETTLED :3",
    ],
    [
      "a hash is replaced, also while an older one is being deleted",
      [
        "HSET a x 1 y 2",
        "MULTI",
        "DEL a",
        onBoth("call('HINCRBY', 'a', 'x', 5)"),
        onBoth("call('SET', 'b', call('HGET', 'a', 'x')) call('DEL', 'a') call('HSET', 'a', 'y', 7)"),
        "EXEC",
        "HGETALL a",
        "GET b",
      ],
      ":2 +OK *3 :1 $-1 $-1 *2 y 7 5",
    ],
    [
      "a key that is only read keeps its version",
      ["SET a 1", "WATCH a", onBoth("call('SET', 'b', call('GET', 'a'))"), "MULTI", "GET b", "EXEC"],
      "+OK +OK $-1 +OK *1 1",
    ],
    [
      "it sees the commands before it, also those that use time and chance",
      [
        "MULTI",
        "SET a 1 EX 900",
        `EVAL "redis.call('SET', 'b', math.random(99999) + redis.call('TIME')[2])" 1 b`,
        onBoth("call('INCR', 'b') return call('TTL', 'a') > 800"),
        "EXEC",
      ],
      "+OK *3 +OK $-1 :1",
    ],
    [
      "a MULTI may have hundreds on the same keys",
      ["MULTI", ...Array<string>(300).fill(onBoth(`${count} < 0`)), "EXEC", "GET a"],
      `+OK *300 ${"$-1 ".repeat(300)}300`,
    ],
    [
      "the keys have a size limit, before and after",
      [
        onBoth(fill(900)),
        onBoth(fill(1_000)),
        "HLEN a",
        `EVAL "${sourceOf(fill(1_000))}" 2 a {a}b`,
        onBoth("call('DEL', 'a')"),
        "HLEN a",
      ],
      "$-1 -CROSSSLOT :900 $-1 -CROSSSLOT :1000",
    ],
    [
      "a hold protects its counter every time, and no other",
      [
        "SET a 4",
        "Q.HOLD h 600000 ADD a 5",
        ...["a", "a", "b", "a"].map((key) => onBoth(`call('INCR', 'b') return call('DEL', '${key}')`)),
      ],
      "+OK *1 :5 -HELD -HELD :1 -HELD",
    ],
    [
      "no key expires within a MULTI",
      [
        "MULTI",
        "SET a 5 PX 1",
        onBoth("for i = 1, 90000 do end call('SET', 'b', 1, 'PX', 1) return call('INCR', 'a')"),
        "INCR b",
        onBoth("return call('PTTL', 'a')"),
        "EXEC",
      ],
      "+OK *4 +OK :6 :2 :1",
    ],
    [
      "WATCH sees a key that came and went",
      ["WATCH a", onBoth("call('INCR', 'a') call('DEL', 'a')"), "MULTI", "GET b", "EXEC"],
      "+OK $-1 +OK *-1",
    ],
    [
      "holds over shards can depend on it",
      ["MULTI", onBoth("call('HSET', 'a', 'x', 1)"), "Q.HOLD h 600000 ADD a -2", "Q.HOLD h 600000 ADD b 5", "EXEC"],
      "+OK *3 $-1 -WRONGTYPE *1 :5",
    ],
    ["an endless script frees its keys", [onBoth("call('INCR', 'a') while true do end"), "INCR a"], "-ERR :1"],
  ])("%s", async (_, lines, expected) => {
    const client = await (await open())();
    expect(await say(client, ...lines)).toBe(expected);
  });

  test("each script on a key gets a later TIME", async () => {
    // All scripts run in one millisecond.
    const connect = await open(Object.assign(new NodeClock(), { monotonicMs: () => 0 }));
    const clients = await Promise.all(Array.from({ length: 4 }, connect));
    const body = "local t = call('TIME') t = t[1] * 1e6 + t[2] return t > tonumber(call('GETSET', 'a', t) or 0)";
    const lines = Array.from({ length: 30 }, (_, at) => (at % 6 < 3 ? onBoth(body) : `EVAL "${sourceOf(body)}" 1 a`));
    const replies = await Promise.all(clients.map((client) => say(client, ...lines)));
    expect(new Set(replies.join(" ").split(" "))).toEqual(new Set([":1"]));
  });

  test("a script may have 256 KiB", async () => {
    const connect = await open();
    const [client, other] = [await connect(), await connect()];
    const lines = "  if total < 10000 then total = total + 1 end -- a comment\n".repeat(4_400);
    const source = `local total = 0 ${lines} return redis.call('INCRBY', 'a', total)`.padEnd(256 * 1024);
    const byHash = `EVALSHA ${createHash("sha1").update(source).digest("hex")}`;
    const word = `$${source.length}\r\n${source}\r\n`;
    client.send(`*4\r\n$4\r\nEVAL\r\n${word}$1\r\n1\r\n$1\r\na\r\n`);
    expect(await say(client, `${byHash} 2 a b`, "SCRIPT FLUSH")).toBe(":4400 :8800 +OK");
    client.send(`MULTI\r\n*3\r\n$6\r\nSCRIPT\r\n$4\r\nLOAD\r\n${word}`);
    expect(await say(client, `${byHash} 1 a`, "EXEC")).toMatch(/^\+OK \*2 \w{40} :13200$/);
    expect(await say(other, `${byHash} 1 a`, `Q.ONCE id ${byHash} 2 a b`)).toBe(":17600 :22000");
  });

  test("scripts that read and then write lose no addition of others", async () => {
    const connect = await open();
    const clients = await Promise.all(Array.from({ length: 8 }, connect));
    await Promise.all(
      clients.map((client) =>
        say(client, ...Array.from({ length: 20 }, (_, at) => (at % 2 === 0 ? onBoth(count) : "INCR a"))),
      ),
    );
    expect(await say(await connect(), "MGET a b")).toBe("*2 160 80");
  });
});
