/**
 * CL.THROTTLE over the Redis protocol: exact when many clients ask at once, and in scripts and transactions. Its rules
 * are tested in packages/state.
 */
import { afterTest, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { Redis } from "ioredis";
import { expect, test } from "vitest";

test("of 200 requests at once over four connections, 31 pass, and each has its own number", async () => {
  const { port } = await openTestServer();
  const clients = Array.from({ length: 4 }, () => new Redis({ port }));
  afterTest(() => clients.forEach((client) => client.disconnect()));
  const take = async (index: number): Promise<readonly number[]> =>
    (await clients[index % 4]?.call("CL.THROTTLE", "user", 30, 1, 3600)) as readonly number[];
  const replies = await Promise.all(Array.from({ length: 200 }, (_, index) => take(index)));
  const passed = replies.filter(([limited]) => limited === 0);
  expect(passed.map(([, , remaining]) => remaining).toSorted((left = 0, right = 0) => left - right)).toEqual(
    Array.from({ length: 31 }, (_, index) => index),
  );
  expect(await clients[0]?.ttl("user")).toBeGreaterThan(30 * 3600);
});

test("in a transaction, once, and in a script; and what it refuses", async () => {
  const client = await (await openTestServer()).client();
  const taken = "*5\r\n:0\r\n:3\r\n:2\r\n:-1\r\n:60\r\n";
  expect(await client.ask("Q.ONCE k CL.THROTTLE a 2 1 60")).toBe(taken);
  expect(await client.ask("Q.ONCE k CL.THROTTLE a 2 1 60")).toBe(taken);
  expect(await client.ask("Q.TRANSACTION *5 CL.THROTTLE b 2 1 60 ADD c 1")).toBe(`*2\r\n${taken}:1\r\n`);
  expect(await client.ask(`EVAL "return redis.call('CL.THROTTLE',KEYS[1],2,1,60,1)" 1 d`)).toBe(taken);
  expect(await client.ask("CL.THROTTLE e 2 1 60 1 1")).toBe(
    "-ERR wrong number of arguments for 'cl.throttle' command\r\n",
  );
  expect(await client.ask("CL.THROTTLE e 2 0 60")).toMatch(/^-ERR count and period must be at least 1/);
  expect(await client.ask("CL.THROTTLE e 2 x 60")).toBe("-ERR value is not an integer or out of range\r\n");
  expect(await client.ask("EXISTS e")).toBe(":0\r\n");
});

test("a limited bucket refuses Q.TRANSACTION, and only replies in MULTI and behind a fence", async () => {
  const client = await (await openTestServer()).client();
  const limited = "*5\r\n:1\r\n:1\r\n:0\r\n";
  await client.ask("CL.THROTTLE a 0 1 3600");
  expect(await client.ask("Q.TRANSACTION ADD n 1 *5 CL.THROTTLE a 0 1 3600")).toMatch(
    /^-OUTOFBOUNDS .* key=a&bound=min&available=0&windowEndMs=\d+&operation=1\r\n/,
  );
  const token = /\d+/.exec(await client.ask("Q.LOCK l 60000"))?.[0];
  expect(await client.ask(`Q.FENCE l ${token} CL.THROTTLE a 0 1 3600`)).toContain(limited);
  client.lines("MULTI", "INCR n", "CL.THROTTLE a 0 1 3600");
  expect(await client.ask("EXEC")).toContain(`:1\r\n${limited}`);
});
