/** `Q.RULE` over the Redis protocol, on one shard and on several. */
import { SeededRandom } from "@quipu/core";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { silentLog } from "@quipu/platform/process/log";
import { type RequestHandler, submit } from "@quipu/shard";
import { systemDatabase } from "@quipu/state";
import { memoryReplica } from "../src/embedded/memory-replica.ts";
import { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { afterTest, knownUsers, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { shardedReplica } from "@quipu/testkit/fixtures/sharded-replica";
import { turns, until } from "@quipu/testkit/fixtures/until";
import { describe, expect, test } from "vitest";
import { startRespServer } from "../src/resp/resp-server.ts";
import { keepRules } from "../src/rules/keep-rules.ts";

type Open = () => Promise<{ readonly replica: RequestHandler; close(): void }>;

const servers: Readonly<Record<string, Open>> = {
  "one shard": async () => {
    const replica = await memoryReplica();
    return { replica, close: () => replica.close() };
  },
  "five shards": async () => {
    const { router, close } = await shardedReplica();
    return { replica: router, close };
  },
};

async function openClient(open: Open, adminSecret?: string): Promise<{ client: RawClient; port: number }> {
  const { replica, close } = await open();
  const users = knownUsers(replica, adminSecret);
  const clock = new NodeClock();
  const options = { allowFlush: true, version: "1.0.0", limits: { closeWaitMs: 100 } };
  const random = new SeededRandom(1);
  const server = await startRespServer({
    replica,
    users,
    clock,
    random,
    bind: "127.0.0.1",
    port: 0,
    options,
    log: silentLog,
  });
  const client = await RawClient.open(server.port);
  afterTest(async () => {
    client.destroy();
    await server.close();
    close();
  });
  return { client, port: server.port };
}

const outOfBounds = /^-OUTOFBOUNDS /;

describe.each(Object.entries(servers))("%s", (_, open) => {
  test("no command takes stock below zero after Q.RULE SET stock: MIN 0", async () => {
    const { client } = await openClient(open);
    await client.ask("MSET stock:1 1 stock:2 2 elsewhere -9");
    expect(await client.ask("Q.RULE SET stock: MIN 0")).toBe("+OK\r\n");
    const attempts = [
      "DECRBY stock:1 2",
      "DECR stock:new",
      "SET stock:1 -1",
      "GETSET stock:1 -1",
      "SETNX stock:new -1",
      "MSET stock:1 5 stock:new -1",
      "INCREX stock:1 BYINT -2",
      "INCRBYFLOAT stock:1 -2",
      "RENAME elsewhere stock:1",
      "Q.CAS stock:1 1 -1",
      "Q.ONCE id-1 DECRBY stock:1 2",
      "Q.ONCE id-2 DECRBY stock:new 2",
      "Q.TRANSACTION ADD stock:1 -1 ADD stock:new -1",
    ];
    for (const attempt of attempts)
      expect([attempt, await client.ask(attempt)]).toEqual([attempt, expect.stringMatching(outOfBounds)]);
    await client.ask("DEL stock:1");
    expect(await client.ask("DECR stock:1")).toMatch(outOfBounds);
    client.lines("MULTI", "DECR stock:2", "DECR stock:new", "EXEC");
    expect(await client.takeThrough("&available=")).toMatch(/\*2\r\n:1\r\n-OUTOFBOUNDS/);
  });

  test("a rule that counters break is refused with their names, or leaves them where they are", async () => {
    const { client } = await openClient(open);
    await client.ask("MSET stock:1 -1 stock:2 -2 stock:3 3 other -4");
    expect(await client.ask("Q.RULE SET stock: MIN 0")).toMatch(
      /^-OUTOFBOUNDS 2 counters break the rule: stock:\d \(-\d\), stock:\d \(-\d\); /,
    );
    expect(await client.ask("DECR stock:9")).toBe(":-1\r\n");
    expect(await client.ask("Q.RULE SET stock: MIN 0 FORCE")).toBe("+OK\r\n");
    expect(await client.ask("DECR stock:1")).toMatch(outOfBounds);
    expect(await client.ask("INCR stock:1")).toBe(":0\r\n");
  });

  test("a rule that open holds will break is refused, and settling stays in the bounds", async () => {
    const { client } = await openClient(open);
    await client.ask("SET a:1 5");
    await client.ask("Q.HOLD h1 60000 ADD a:1 -3");
    for (const rule of ["MIN 4", "ONLYUP"])
      expect(await client.ask(`Q.RULE SET a: ${rule}`)).toMatch(
        /^-OUTOFBOUNDS 1 counter breaks the rule: a:1 \(5, -3 held\); /,
      );
    expect(await client.ask("Q.RULE SET a: MIN 2")).toBe("+OK\r\n");
    expect(await client.ask("Q.SETTLE h1")).toBe("*2\r\n$7\r\nSETTLED\r\n:2\r\n");
  });

  test("SET changes what it names, LIST and SHOW tell, DEL removes", async () => {
    const { client } = await openClient(open);
    for (const command of ["stock: MIN 0", "stock:vip: MAX 9", "stock:vip: MIN NONE"]) {
      expect(await client.ask(`Q.RULE SET ${command}`)).toBe("+OK\r\n");
    }
    expect(await client.ask("Q.RULE LIST stock:v")).toBe("*1\r\n*2\r\n$10\r\nstock:vip:\r\n$14\r\nMIN NONE MAX 9\r\n");
    expect(await client.ask("Q.RULE SHOW stock:1")).toBe("*1\r\n*3\r\n$3\r\nMIN\r\n$1\r\n0\r\n$6\r\nstock:\r\n");
    await client.ask("DECR stock:vip:1");
    // Without it the shorter prefix holds again, which this counter breaks.
    expect(await client.ask("Q.RULE DEL stock:vip:")).toMatch(/^-OUTOFBOUNDS 1 counter breaks .*stock:vip:1 \(-1\)/);
    expect(await client.ask("Q.RULE DEL stock:vip: FORCE")).toBe(":1\r\n");
    expect(await client.ask("Q.RULE DEL stock:vip:")).toBe(":0\r\n");
    expect(await client.ask("Q.RULE LIST")).toBe("*1\r\n*2\r\n$6\r\nstock:\r\n$5\r\nMIN 0\r\n");
    await client.ask("SELECT 1");
    expect(await client.ask("Q.RULE LIST")).toBe("*0\r\n");
    expect(await client.ask("DECR stock:1")).toBe(":-1\r\n");
  });

  test("a window without a time zone keeps that of the rule", async () => {
    const { client } = await openClient(open);
    const list = (rule: string): string => `*1\r\n*2\r\n$1\r\na\r\n$${rule.length}\r\n${rule}\r\n`;
    await client.ask("Q.RULE SET a EVERY day ZONE Asia/Kolkata");
    await client.ask("Q.RULE SET a EVERY month");
    expect(await client.ask("Q.RULE LIST")).toBe(list("EVERY month ZONE Asia/Kolkata"));
    await client.ask("Q.RULE SET a EVERY month ZONE UTC");
    expect(await client.ask("Q.RULE LIST")).toBe(list("EVERY month"));
  });

  test("WARN takes a limit at either end, a part of the maximum, or NONE", async () => {
    const { client } = await openClient(open);
    const list = (rule: string): string => `*1\r\n*2\r\n$1\r\na\r\n$${rule.length}\r\n${rule}\r\n`;
    await client.ask("Q.RULE SET a MIN 0 WARN BELOW 10");
    expect(await client.ask("Q.RULE SET a warn above 90%")).toBe("+OK\r\n");
    expect(await client.ask("Q.RULE LIST")).toBe(list("MIN 0 WARN BELOW 10 WARN ABOVE 90%"));
    expect(await client.ask("Q.RULE SHOW a1")).toBe(
      "*3\r\n*3\r\n$3\r\nMIN\r\n$1\r\n0\r\n$1\r\na\r\n" +
        "*3\r\n$10\r\nWARN BELOW\r\n$2\r\n10\r\n$1\r\na\r\n*3\r\n$10\r\nWARN ABOVE\r\n$3\r\n90%\r\n$1\r\na\r\n",
    );
    await client.ask("Q.RULE SET a WARN BELOW NONE");
    expect(await client.ask("Q.RULE LIST")).toBe(list("MIN 0 WARN BELOW NONE WARN ABOVE 90%"));
    await client.ask("Q.RULE SET a WARN NONE");
    expect(await client.ask("Q.RULE LIST")).toBe(list("MIN 0 WARN NONE"));
    expect(await client.ask("Q.RULE SET a WARN 10")).toBe(
      "-ERR WARN takes BELOW or ABOVE and a limit, or NONE, not 10\r\n",
    );
    const notALimit = /^-ERR ABOVE takes an integer, or 1% to 100% of the maximum, not/;
    for (const limit of ["x", "0%", "101%", "1.5%"]) {
      expect(await client.ask(`Q.RULE SET a WARN ABOVE ${limit}`)).toMatch(notALimit);
    }
    expect(await client.ask("Q.RULE SET a WARN BELOW 1 WARN BELOW 2")).toBe("-ERR a WARN limit is given twice\r\n");
  });

  test("what cannot be a rule is refused", async () => {
    const { client } = await openClient(open);
    expect(await client.ask("Q.RULE SET a MIN 5 MAX 4")).toMatch(
      /^-ERR MIN would be greater than MAX for keys that start with a\r/,
    );
    expect(await client.ask("Q.RULE SET a MIN x")).toMatch(/^-ERR value is not an integer/);
    expect(await client.ask("Q.RULE SET a MIN 1 MIN 2")).toBe("-ERR MIN is given twice\r\n");
    expect(await client.ask("Q.RULE SET a FORCE force")).toMatch(/^-ERR FORCE is not a property of a rule/);
    expect(await client.ask("Q.RULE SET a MN 0")).toMatch(
      /^-ERR MN is not a property of a rule; expected \[MIN minimum\]/,
    );
    expect(await client.ask("Q.RULE SET a ZONE UTC")).toMatch(/^-ERR ZONE must come after EVERY/);
    expect(await client.ask("Q.RULE SET stock:* MIN 0")).toBe("-ERR stock:* is not a prefix: write it without *\r\n");
    expect(await client.ask("Q.RULE LIST")).toBe("*0\r\n");
  });

  test("idempotency keys are remembered as long as clients retry", async () => {
    const { client } = await openClient(open);
    for (const given of ["7", "0", "600000", "7ms", "9m", "367d", "1w"])
      expect(await client.ask(`Q.RULE SET r: RETENTION ${given}`)).toMatch(/^-ERR RETENTION takes a duration from 10m/);
    for (const given of ["7", "0", "60000", "59s"])
      expect(await client.ask(`Q.RULE SET r: REFUSALS ${given}`)).toMatch(/^-ERR REFUSALS takes a duration from 1m/);
    expect(await client.ask("Q.RULE SET r: RETENTION 600s REFUSALS 60s")).toBe("+OK\r\n");
    expect(await client.ask("Q.RULE LIST")).toContain("RETENTION 10m REFUSALS 1m");
  });

  test("commands behind a change in the same pipeline wait for it", async () => {
    const { client } = await openClient(open);
    client.lines("INCR a", "Q.RULE SET a MAX 1", "INCR a", "PING");
    expect(await client.takeThrough("+PONG\r\n")).toMatch(/^:1\r\n\+OK\r\n-OUTOFBOUNDS .*\r\n\+PONG\r\n$/);
  });

  test("a quota ends at midnight in its zone, also for counters that were there before", async () => {
    const { client } = await openClient(open);
    await client.ask("MSET api:1 5 api:2 6 other 7");
    expect(await client.ask("Q.RULE SET api: MAX 10 EVERY day ZONE Asia/Kolkata")).toBe("+OK\r\n");
    await client.ask("INCR api:3");
    const end = await client.ask("PEXPIRETIME api:3");
    for (const key of ["api:1", "api:2"]) expect(await client.ask(`PEXPIRETIME ${key}`)).toBe(end);
    const time = new Date(Number(end.slice(1))).toLocaleTimeString("en-GB", { timeZone: "Asia/Kolkata" });
    expect(time).toBe("00:00:00");
    expect(await client.ask("TTL other")).toBe(":-1\r\n");
    expect(await client.ask("Q.RULE SHOW api:1")).toMatch(/EVERY\r\n\$21\r\nday ZONE Asia\/Kolkata\r\n/);
    // The windows are settled, so they can be changed.
    expect(await client.ask("Q.RULE SET api: EVERY NONE")).toBe("+OK\r\n");
    expect(await client.ask("Q.RULE SET api: EVERY day ZONE Mars/Base")).toMatch(/^-ERR Mars\/Base is not a time zone/);
  });

  test("invoice numbers whose rule loses its windows go on for good", async () => {
    const { client } = await openClient(open);
    await client.ask("Q.RULE SET inv: ONLYUP EVERY 1h");
    await client.ask("INCRBY inv:1 100");
    expect(await client.ask("Q.RULE SET inv: EVERY NONE")).toBe("+OK\r\n");
    expect([await client.ask("PTTL inv:1"), await client.ask("INCR inv:1")]).toEqual([":-1\r\n", ":101\r\n"]);
  });

  test("a flush deletes counters that may only grow, and leaves their rule", async () => {
    const { client } = await openClient(open);
    await client.ask("Q.RULE SET inv: ONLYUP");
    await client.ask("INCRBY inv:1 100");
    expect([await client.ask("DEL inv:1"), await client.ask("FLUSHDB")]).toEqual([
      expect.stringMatching(/^-ONLYUP/),
      "+OK\r\n",
    ]);
    expect([await client.ask("INCR inv:1"), await client.ask("DECR inv:1")]).toEqual([
      ":1\r\n",
      expect.stringMatching(/^-ONLYUP/),
    ]);
  });

  test("changes at the same time all count", async () => {
    const { client, port } = await openClient(open);
    const others = await Promise.all(Array.from({ length: 4 }, () => RawClient.open(port)));
    afterTest(() => others.forEach((other) => other.destroy()));
    const replies = await Promise.all(others.map((other, number) => other.ask(`Q.RULE SET ${number}: MIN 0`)));
    expect(replies).toEqual(others.map(() => "+OK\r\n"));
    expect(await client.ask("Q.RULE LIST")).toMatch(/^\*4\r\n/);
  });
});

test("only admins change rules; who reads a prefix sees its rules", async () => {
  const { users, client } = await openTestServer({}, { adminSecret: "secret" });
  const token = await users.put("shop", { read: [], write: ["stock:"], isAdmin: false });
  const admin = await client();
  await admin.ask("AUTH admin secret");
  expect(await admin.ask("Q.RULE SET stock: MIN 0")).toBe("+OK\r\n");
  const shop = await client();
  await shop.ask(`AUTH shop ${token}`);
  expect(await shop.ask("Q.RULE SET stock: MIN -9")).toMatch(/^-NOPERM/);
  expect(await shop.ask("Q.RULE DEL stock:")).toMatch(/^-NOPERM/);
  expect(await shop.ask("Q.RULE LIST stock:")).toMatch(/^\*1/);
  expect(await shop.ask("Q.RULE LIST")).toMatch(/^-NOPERM/);
  expect(await shop.ask("Q.RULE SHOW stock:1")).toMatch(/^\*1/);
  expect(await shop.ask("Q.RULE SHOW other")).toMatch(/^-NOPERM/);
});

test("a change whose node stopped before all shards had it is completed by another node", async () => {
  const { router, close } = await shardedReplica();
  afterTest(close);
  const versions = (): number[] => router.machines.map(({ rules }) => rules.list.version);
  const list = { version: 1, rules: [{ database: 0, prefix: Uint8Array.of(97), minimum: 0 }] };
  await submit(router, { type: "adoptRules", database: systemDatabase, list });
  const timers: (() => void)[] = [];
  const setTimer = (ms: number, callback: () => void): (() => void) => {
    if (ms <= 1_000) timers.push(callback);
    return () => undefined;
  };
  afterTest(keepRules({ replica: router, clock: { monotonicMs: () => 0, setTimer } }));
  // The first look only finds out, because the change may be in progress.
  timers.shift()?.();
  await turns(2);
  expect(versions()).toEqual([1, 0, 0, 0, 0]);
  timers.shift()?.();
  await until(() => versions().every((version) => version === 1));
});
