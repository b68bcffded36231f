/** A server was off over the end of a month. Until it trusts its clock, no reply depends on whether that clock is right. */
import { describe, expect, test } from "vitest";
import { MemoryNode } from "./fuzz/memory-node.ts";
import { shown } from "./fuzz/reply.ts";

const stopMs = Date.parse("2027-01-31T23:55:00Z");
const minuteMs = 60_000;
const [midnightMs, downMs] = [stopMs + 5 * minuteMs, 10 * minuteMs];
const refused = "does not trust its clock yet";

// Of four shards, `b` is on the first and `a` on the last.
const before = [
  "Q.RULE SET use: MAX 1000 EVERY month",
  "Q.RULE SET year: MAX 1000 EVERY year",
  "Q.RULE SET seats MIN 0",
  "Q.ONCE january INCRBY use:old 900",
  "HINCRBY use:hash f 900",
  "SET short 5 EX 60",
  "SET long 5 EX 86400",
  "SET a 1",
  "SET b 1",
  `Q.GRANT credit trial 100 EXPIRES ${midnightMs}`,
  "SET seats 1",
  "Q.HOLD cart 60000 ADD seats -1",
];

const dependent = [
  "Q.RULE SET use: MAX 800 EVERY month",
  "INCRBY use:new 1000",
  "INCRBY use:old 500",
  "GET use:old",
  "HINCRBY use:hash f 500",
  "HGETALL use:hash",
  "Q.ONCE retry INCRBY use:once 7",
  "Q.HOLD job 60000 ADD use:job 5",
  "GET short",
  "MGET a b short",
  "SET short 6 NX",
  "KEYS sh*",
  "TTL long",
  "EXPIRE long 10",
  "SET lease 1 PX 5000",
  `SET offer 1 PXAT ${midnightMs}`,
  "CL.THROTTLE limiter 5 1 60",
  "DECRBY credit 10",
  `Q.GRANT other late 100 EXPIRES ${midnightMs}`,
  "DECR seats",
  "Q.SETTLE cart",
  "Q.RULE SET b EVERY day",
  "MULTI;INCR a;INCR b;INCR use:multi;EXEC",
  "MULTI;INCR a;INCR b;EXPIRE b 10;Q.ONCE multi EXEC",
  "MULTI;INCR b;EVAL redis.call('TIME') 1 a;Q.ONCE one-slot EXEC",
  "MULTI;INCR b;EVAL redis.call('TIME') 2 a b;Q.ONCE two-slots EXEC",
  "Q.ONCE both Q.TRANSACTION ADD a 1 ADD b 1 ADD use:both 1",
  "Q.TRANSACTION PROTOCOL 3PC ADD a 1 ADD b 1 ADD use:three 1",
  "EVAL redis.call('INCR',KEYS[1])return(redis.pcall('TIME')) 1 a",
  "EVAL redis.call('INCR',KEYS[1])return(redis.pcall('EXPIRE',KEYS[2],10)) 2 a b",
  "Q.ONCE script EVAL return(redis.call('INCR',KEYS[2])) 2 b use:script",
];

const independent = {
  "INCR plain": "1",
  "INCR long": "6",
  "INCR year:new": "1",
  "Q.ONCE january INCRBY use:old 900": "900",
  "Q.TRANSACTION ADD {a}1 1 ADD {b}1 1": "[1, 1]",
  "EVAL return(redis.call('INCR',KEYS[2])) 2 {a}2 {b}2": "1",
  "Q.LOCK use:job 1000": "1",
  "INCR window;EXPIRE window 3600": "1",
  "Q.RULE SET stock: MIN 0": "+OK",
};

// The user `shop` may write keys that begin with `a`, `h`, `job` or `cart`, and read those that begin with `b`.
const beforeShop = ["Q.RULE SET a:use: MAX 1000 EVERY month", "SET b:short 5 EX 60", "SET a 1"];

const dependentOfShop = [
  "INCR a:use:new",
  "GET b:short",
  "KEYS b:*",
  "Q.ONCE retry INCRBY a:use:once 7",
  "Q.HOLD job 60000 ADD a:use:job 5",
  "MULTI;INCR a;INCR h;GET b:short;Q.ONCE multi EXEC",
  "Q.ONCE both Q.TRANSACTION ADD a 1 ADD h 1 ADD a:use:both 1",
  "Q.ONCE script EVAL return(redis.call('INCR',KEYS[2])) 2 h a:use:script",
];

describe.each([1, 4])("with %i shards", (shards) => {
  async function restarted(probationMs: number, setup = before) {
    const node = new MemoryNode({ shards, nowMs: stopMs, requestBytesMax: 2_000, thrown: [], failpoint: undefined });
    const ask = async (text: string, user: "admin" | "shop" = "admin"): Promise<string | undefined> => {
      const lines = text.split(";").map((line) => line.split(" "));
      return (await node.send(user, lines))?.map(shown).at(-1);
    };
    await node.start();
    for (const line of setup) expect(await ask(line), line).not.toMatch(/^-/);
    await node.start(downMs, probationMs);
    return { node, ask };
  }

  test("what depends on the time is refused without a trace, and later answered as by a server that trusts its clock", async () => {
    const { node, ask } = await restarted(minuteMs);
    expect(await node.split("use:new")).toBe(true);
    for (const line of dependent) expect.soft(await ask(line), line).toMatch(new RegExp(`^-OVERLOADED .*${refused}`));
    const trusting = await restarted(0);
    const laterMs = stopMs + downMs + 2 * minuteMs;
    for (const each of [node, trusting.node]) await each.sleepUntil(laterMs);
    for (const line of [...dependent, "MGET a b use:new"])
      expect.soft(await ask(line), line).toBe(await trusting.ask(line));
  });

  test("the same holds for a user with prefixes, who learns nothing about the keys of others", async () => {
    const setup = [...before, ...beforeShop];
    const [{ node, ask }, trusting] = [await restarted(minuteMs, setup), await restarted(0, setup)];
    for (const line of dependentOfShop) expect.soft(await ask(line, "shop"), line).toContain(refused);
    for (const line of ["GET short", "INCR use:old", "Q.TRANSACTION ADD a 1 ADD use:old 1"])
      expect.soft(await ask(line, "shop"), line).toMatch(/^-NOPERM/);
    for (const each of [ask, trusting.ask]) expect(await each("Q.TRANSACTION ADD a 1 ADD h 1", "shop")).toBe("[2, 1]");
    for (const each of [node, trusting.node]) await each.sleepUntil(stopMs + downMs + 2 * minuteMs);
    for (const line of [...dependentOfShop, "MGET a h"]) {
      const reply = await ask(line, "shop");
      expect.soft(reply, line).not.toMatch(/^-/);
      expect.soft(reply, line).toBe(await trusting.ask(line, "shop"));
    }
  });

  test("a transaction is refused whole, whichever of its shards is in doubt, and blocks no key", async () => {
    const { node, ask } = await restarted(minuteMs);
    expect(node.shardOf("a") !== node.shardOf("b")).toBe(shards > 1);
    await ask("MSET {a}n 0 {b}n 0");
    for (const protocol of ["2PC", "3PC"]) {
      for (const tag of ["{a}", "{b}"]) {
        for (const part of [`ADD use:${tag} 1`, `GET use:${tag}`]) {
          const line = `Q.TRANSACTION PROTOCOL ${protocol} ADD {a}n 1 ${part} ADD {b}n 1`;
          expect.soft(await ask(line), line).toContain(refused);
        }
      }
    }
    expect(await ask("Q.TRANSACTION ADD {a}n 1 ADD {b}n 1")).toBe("[1, 1]");
  });

  test("a hold that is opened meanwhile is not as old as the last stop", async () => {
    const { node, ask } = await restarted(minuteMs);
    await ask("Q.HOLD fresh 3600000 ADD a -1");
    await node.sleepUntil(node.nowMs + 2 * minuteMs);
    expect(await ask("Q.HOLDS OLDER 60000")).toContain("fresh");
    expect(await ask("Q.HOLDS OLDER 300000")).toBe("[]");
  });

  test("everything else goes on", async () => {
    const { ask } = await restarted(minuteMs);
    const replies: Record<string, unknown> = {};
    for (const line of Object.keys(independent)) replies[line] = await ask(line);
    expect(replies).toEqual(independent);
  });
});

test("an idle shard answers reads by the current time, not by that of its last record", async () => {
  const node = new MemoryNode({ shards: 1, nowMs: stopMs, requestBytesMax: 2_000, thrown: [], failpoint: undefined });
  const ask = async (line: string): Promise<string | undefined> =>
    (await node.send("admin", [line.split(" ")]))?.map(shown).at(-1);
  await node.start();
  await ask("Q.RULE SET use: MAX 1000 EVERY month");
  await ask("Q.HOLD cart 86400000 ADD seats -1");
  await node.sleepUntil(stopMs + downMs);
  expect.soft(await ask("Q.INFO use:new")).toContain(String(Date.parse("2027-03-01")));
  expect.soft(await ask("Q.HOLDS OLDER 300000")).toContain("cart");
});
