/** Keyspace notifications, as ordinary Redis clients use them. */
import { afterTest, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { until } from "@quipu/testkit/fixtures/until";
import { Redis } from "ioredis";
import { createClient } from "redis";
import { expect, test } from "vitest";

function ioredis(port: number): Redis {
  const client = new Redis({ port, host: "127.0.0.1" });
  afterTest(() => client.disconnect());
  return client;
}

test("ioredis gets the words of Redis for each change", async () => {
  const { port, events } = await openTestServer();
  const [subscriber, client] = [ioredis(port), ioredis(port)];
  const messages: string[] = [];
  subscriber.on("message", (channel: string, message: string) => messages.push(`${channel} ${message}`));
  subscriber.on("pmessage", (_pattern: string, channel: string, message: string) =>
    messages.push(`${channel} ${message}`),
  );
  await client.set("page:1", "1");
  await client.config("SET", "notify-keyspace-events", "KEA");
  expect(await subscriber.psubscribe("__keyspace@0__:page:*")).toBe(1);
  expect(await subscriber.subscribe("__keyevent@0__:expired", "__keyspace@0__:page:1")).toBe(3);
  await client.incr("page:1");
  await client.incr("other");
  await client.hincrby("page:2", "views", 1);
  await client.expire("page:2", 1_000);
  await client.rename("page:1", "page:3");
  await client.del("page:3");
  await client.set("short", "5", "PX", 20);
  await until(() => messages.at(-1)?.endsWith("short") === true);
  expect(messages.toSorted()).toEqual(
    [
      ...["page:1 incrby", "page:1 incrby", "page:2 hincrby", "page:2 expire"],
      ...["page:1 rename_from", "page:1 rename_from", "page:3 rename_to", "page:3 del"],
    ]
      .map((text) => `__keyspace@0__:${text}`)
      .concat("__keyevent@0__:expired short")
      .toSorted(),
  );
  await expect(client.subscribe("__keyspace@0__:".padEnd(300_000, "x"))).rejects.toThrow("at most 65535 bytes");
  await subscriber.punsubscribe("__keyspace@0__:page:*");
  await subscriber.unsubscribe();
  await until(() => events.readers === 0);
  // An ordinary connection again.
  expect(await subscriber.get("other")).toBe("1");
});

test("scripts and options send the words of Redis", async () => {
  const { port } = await openTestServer();
  const [subscriber, client] = [ioredis(port), ioredis(port)];
  const messages: string[] = [];
  subscriber.on("pmessage", (_pattern: string, channel: string, message: string) =>
    messages.push(`${channel.slice("__keyspace@0__:".length)} ${message}`),
  );
  await subscriber.psubscribe("__keyspace@0__:*");
  const script = (text: string, ...keys: string[]): Promise<unknown> => client.eval(text, keys.length, ...keys);
  // As redis-server 7.0.15 says it.
  await script(
    "redis.call('incr', KEYS[1]) redis.call('hincrby', KEYS[2], 'f', 1) redis.call('set', KEYS[3], 'x')",
    "a",
    "h",
    "s",
  );
  await script("redis.call('expire', KEYS[1], 100) redis.call('exists', KEYS[2])", "a", "h");
  await script("redis.call('hdel', KEYS[1], 'f') redis.call('setex', KEYS[2], 100, 'x')", "h", "s");
  await client.set("b", "1", "PX", 100_000);
  await client.setex("c", 100, "1");
  await client.getex("b", "EX", 50);
  await client.getex("b", "PERSIST");
  await client.set("c", "2", "KEEPTTL");
  await client.multi().incr("m").expire("m", 100).publish("m", "no change").exec();
  await client.multi().setnx("m", 1).expire("m", 200).exec();
  await script("redis.call('hincrby', KEYS[1], 'f', 1) redis.call('expire', KEYS[1], 100)", "n");
  await client.incr("last");
  await until(() => messages.at(-1) === "last incrby");
  expect(messages.slice(0, -1)).toEqual([
    ...["a incrby", "h hincrby", "s set", "a expire", "h del", "s set", "s expire"],
    ...["b set", "b expire", "c set", "c expire", "b expire", "b persist", "c set"],
    ...["m incrby", "m expire", "m expire", "n hincrby", "n expire"],
  ]);
});

test.each([2, 3] as const)("node-redis with RESP%i", async (RESP) => {
  const { port, events } = await openTestServer();
  const subscriber = createClient({ url: `redis://127.0.0.1:${port}`, RESP });
  await subscriber.connect();
  const client = ioredis(port);
  const keys: string[] = [];
  await subscriber.pSubscribe("__keyevent@*__:incrby", (key) => keys.push(key));
  for (const key of ["a", "b", "c"]) await client.incr(key);
  await until(() => keys.length === 3);
  expect(keys).toEqual(["a", "b", "c"]);
  subscriber.destroy();
  await until(() => events.readers === 0);
});

test("in RESP2, a client with subscriptions may send only few commands", async () => {
  const { client } = await openTestServer();
  const connection = await client();
  connection.lines("SUBSCRIBE __keyspace@0__:a", "GET a", "PING", "RESET", "GET a");
  const replies = await connection.takeThrough("$-1\r\n");
  expect(replies).toContain("-ERR Can't execute 'get': only (P|S)SUBSCRIBE");
  expect(replies.endsWith("\r\n*2\r\n$4\r\npong\r\n$0\r\n\r\n+RESET\r\n$-1\r\n")).toBe(true);
});

test("a pattern for all databases takes one reader, and gets the changes of each", async () => {
  const { client, events } = await openTestServer();
  const [subscriber, writer] = [await client(), await client()];
  subscriber.lines(`PSUBSCRIBE ${Array.from({ length: 100 }, (_, number) => `*:${number}`).join(" ")}`, "PING ready");
  expect(await subscriber.takeThrough("ready\r\n")).toContain(":100\r\n");
  // The patterns share one more for channels.
  expect(events.readers).toBe(101);
  writer.lines("SET 7 1", "SELECT 15", "SET 7 1");
  const text = await subscriber.takeThrough("__keyspace@15__:7\r\n");
  expect(text.match(/__keyspace@.*/g)).toEqual(["__keyspace@0__:7", "__keyspace@15__:7"]);
});
