/** PUBLISH and SUBSCRIBE on channels of the application. */
import { KeyEvents } from "@quipu/shard";
import { hasRedis, startRedis } from "@quipu/testkit/fixtures/real-redis";
import { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { afterTest, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { until } from "@quipu/testkit/fixtures/until";
import { Redis } from "ioredis";
import { expect, test, vi } from "vitest";
import { adminSecret, openSecured } from "@quipu/testkit/fixtures/secured-server";

function subscriberOf(port: number, password: string): { readonly redis: Redis; readonly heard: string[] } {
  const redis = new Redis({ port, host: "127.0.0.1", password, enableReadyCheck: false, retryStrategy: () => null });
  afterTest(() => redis.disconnect());
  const heard: string[] = [];
  redis.on("message", (_: string, message: string) => heard.push(message));
  redis.on("pmessage", (_: string, channel: string) => heard.push(channel));
  return { redis, heard };
}

/** Returns all that a publisher and a subscriber receive. */
async function conversation(publisher: RawClient, protocol: number): Promise<readonly string[]> {
  const subscriber = await RawClient.open(publisher.socket.remotePort ?? 0);
  afterTest(() => subscriber.destroy());
  await subscriber.ask(`HELLO ${protocol}`);
  await publisher.ask("PUBLISH a early");
  subscriber.lines("PSUBSCRIBE a* b\\?", "SUBSCRIBE a b a", "SSUBSCRIBE a", "PING ready");
  const texts = [await subscriber.takeThrough("ready\r\n")];
  publisher.lines("PUBSUB CHANNELS a*", "PUBSUB NUMSUB a c", "PUBSUB NUMPAT", "PUBSUB SHARDNUMSUB a b", "SELECT 3");
  publisher.lines("PUBLISH b 1", "PUBLISH a 2", "SPUBLISH a 3", "PUBLISH b? 4", "PUBLISH bb 5", "PUBSUB SHARDCHANNELS");
  publisher.lines("MULTI", "HSET b f 1", "PUBLISH b 6", "PUBLISH ab 7", "PUBLISH b 6", "EXEC");
  texts.push(
    await publisher.ask(`EVAL "redis.call(ARGV[1], KEYS[1], 8) redis.call('publish', 'b', 'last')" 1 a SPUBLISH`),
  );
  texts.push(await subscriber.takeThrough("last\r\n"));
  subscriber.lines("PUBLISH c 9", "UNSUBSCRIBE a c", "SUNSUBSCRIBE", "SUNSUBSCRIBE", "PUNSUBSCRIBE a*", "RESET");
  return [...texts, await subscriber.takeThrough("+RESET\r\n"), await publisher.ask("PUBLISH b 10")];
}

test.skipIf(!hasRedis()).each([2, 3])("RESP%i has the bytes of Redis, in the same order", async (protocol) => {
  const { client } = await openTestServer();
  expect(await conversation(await client(), protocol)).toEqual(await conversation(await startRedis(), protocol));
});

const script = "redis.call('incr', KEYS[1]) return redis.call('publish', ARGV[1], ARGV[2])";

test.each([1, 3])("with %i shards, only what commits is published, and once", async (shards) => {
  const server = await openSecured({ shards });
  const client = await server.client(adminSecret);
  const { redis, heard } = subscriberOf(server.respPort, adminSecret);
  await redis.subscribe("a", "b", "c");
  await client("SET", "text", "x");
  const expected: string[] = [];
  // Each channel is on another shard, so one of them decides, and the others prepare.
  for (const name of ["a", "b", "c"]) {
    await client("EVAL", `redis.call('publish', '${name}', 'failed') error('no')`, "1", "a");
    await client("EVAL", `redis.call('publish', '${name}', 'failed') error('no')`, "2", "a", "b");
    expect(await client("Q.TRANSACTION", "PUBLISH", name, "refused", "INCR", "b", "INCR", "text")).toMatch(/^-/);
    for (let attempt = 0; attempt < 2; attempt++) {
      expect(await client("Q.ONCE", `${name}1`, "PUBLISH", name, "alone")).toBe(1);
      expect(await client("Q.ONCE", `${name}2`, "EVAL", script, "1", "a", name, "script")).toBe(0);
      await client("Q.ONCE", `${name}3`, "EVAL", script, "2", "a", "b", name, "over slots");
      await client("Q.ONCE", `${name}4`, "Q.TRANSACTION", "INCR", "a", "INCR", "b", "PUBLISH", name, "transaction");
    }
    await client("MULTI");
    await client("EVAL", script, "1", name, "a", "multi");
    await client("EVAL", "redis.call('publish', 'a', 'failed') error('no')", "1", name);
    await client("EVAL", script, "2", "c", "b", name, "multi");
    await client("EVAL", "redis.call('publish', 'a', 'multi')", "0");
    await client("EXEC");
    expected.push("alone", "script", "over slots", "transaction", "multi", "multi", "multi");
  }
  await client("PUBLISH", "a", "end");
  await until(() => heard.includes("end"));
  expect(heard).toEqual([...expected, "end"]);
});

test("a user publishes and listens only under its prefixes", async () => {
  const server = await openSecured({ shards: 3 });
  const token = await server.add("shop", { write: ["s:", "s:x"], read: ["r:"] });
  const [admin, shop] = [await server.client(adminSecret), await server.client(token)];
  const { redis, heard } = subscriberOf(server.respPort, token);
  await expect(redis.subscribe("other")).rejects.toThrow("may not subscribe to other");
  await expect(redis.psubscribe("o*")).rejects.toThrow("NOPERM");
  await redis.psubscribe("?:*");
  await subscriberOf(server.respPort, adminSecret).redis.subscribe("other");
  expect([await shop("PUBSUB", "CHANNELS"), await shop("PUBSUB", "NUMSUB", "other")]).toEqual([[], ["other", 0]]);
  expect(await shop("PUBLISH", "r:1", "m")).toMatch(/^-NOPERM.* may not publish on r:1/);
  expect(await shop("EVAL", script, "1", "s:1", "r:1", "m")).toMatch(/^-NOPERM.* may not publish on r:1/);
  expect(await shop("EVAL", script, "2", "s:{a}", "s:{b}", "r:1", "m")).toMatch(/^-NOPERM/);
  expect(await shop("EVAL_RO", "return redis.call('publish', 'r:1', 'm')", "0")).toMatch(/read-only scripts/);
  expect(await admin("EVAL", script, "1", "a", "__keyspace@0__:s:1", "del")).toMatch(/only the server/);
  expect([await admin("PUBLISH", "o:1", "m"), await admin("PUBLISH", "r:2", "m")]).toEqual([0, 1]);
  const once = ["Q.ONCE", "k", "EVAL", script, "1", "s:1", "s:x", "m"] as const;
  expect(await shop(...once)).toBe(0);
  await until(() => heard.length >= 2);
  await server.add("shop", { write: ["s:"] });
  expect(await shop(...once)).toBe(0);
  for (const channel of ["r:3", "s:end"]) await admin("PUBLISH", channel, "m");
  await until(() => heard.includes("s:end"));
  expect(heard).toEqual(["r:2", "s:x", "s:end"]);
});

test("a subscriber that does not read is disconnected, and the size of messages is limited", async () => {
  const { client, events } = await openTestServer();
  const [slow, publisher] = [await client(), await client()];
  slow.lines("SUBSCRIBE a");
  await slow.takeThrough(":1\r\n");
  slow.socket.pause();
  const publish = (count: number, bytes: number): Promise<string> =>
    publisher.ask(
      `EVAL "local m = string.rep('x', ${bytes}) for i = 1, ${count} do redis.call('publish', 'a', m) end" 0`,
    );
  expect(await publish(1, 65_537)).toContain("the message is longer");
  expect(await publish(16, 65_536)).toContain("steps");
  await until(async () => (await publish(8, 65_536)) === "$-1\r\n" && events.readers === 0);
  expect(await publisher.ask("PUBLISH a 1")).toBe(":0\r\n");
});

test("costly patterns get a message, but do not hold up its publisher", async () => {
  const { client } = await openTestServer();
  const [subscriber, publisher] = [await client(), await client()];
  subscriber.lines(`PSUBSCRIBE a*${"a".repeat(200)}b`);
  await subscriber.takeThrough(":1\r\n");
  expect(await publisher.ask(`PUBLISH ${"a".repeat(4_000)}b hello`)).toBe(":0\r\n");
  expect(await subscriber.takeThrough("hello\r\n")).toContain("pmessage");
});

test("subscriptions in one pipeline share their read of all shards, and a later one has its own", async () => {
  const catchUp = vi.spyOn(KeyEvents.prototype, "catchUp");
  afterTest(() => catchUp.mockRestore());
  const subscriber = await (await openTestServer()).client();
  subscriber.lines("SUBSCRIBE a", "SUBSCRIBE b", "SUBSCRIBE c");
  await subscriber.takeThrough(":3\r\n");
  subscriber.lines("SUBSCRIBE d");
  await subscriber.takeThrough(":4\r\n");
  expect(catchUp).toHaveBeenCalledTimes(2);
});

test("CLIENT REPLY OFF does not silence messages", async () => {
  const { client } = await openTestServer();
  const subscriber = await client();
  subscriber.lines("HELLO 3", "SUBSCRIBE a", "CLIENT REPLY OFF", "PUBLISH a own");
  expect(await subscriber.takeThrough("own\r\n")).toContain("message");
});

test.skipIf(!hasRedis()).each([2, 3])(
  "in RESP%i, CLIENT REPLY silences no confirmation, as in Redis",
  async (protocol) => {
    const silenced = async (client: RawClient): Promise<string> => {
      await client.ask(`HELLO ${protocol}`);
      client.lines(
        "CLIENT REPLY SKIP",
        "SUBSCRIBE a",
        "PING",
        "UNSUBSCRIBE",
        "CLIENT REPLY SKIP",
        "UNSUBSCRIBE",
        "PING",
      );
      client.lines("CLIENT REPLY OFF", "SUBSCRIBE a b", "PSUBSCRIBE p*", "SSUBSCRIBE s", "PING", "GET x", "SUBSCRIBE");
      client.lines("UNSUBSCRIBE a", "PUNSUBSCRIBE", "SUNSUBSCRIBE", "UNSUBSCRIBE", "SET x 1", "UNSUBSCRIBE", "PING");
      client.lines("CLIENT REPLY ON", "ECHO last");
      return client.takeThrough("last\r\n");
    };
    expect(await silenced(await (await openTestServer()).client())).toEqual(await silenced(await startRedis()));
  },
);

test("a message comes after the reads that were pending, and before later ones", async () => {
  const { client, tails, setTailKnown } = await openTestServer();
  const [subscriber, publisher] = [await client(), await client()];
  subscriber.lines("HELLO 3", "SUBSCRIBE a", "MSET x early y late");
  await subscriber.takeThrough("+OK\r\n");
  setTailKnown(false);
  tails.hold();
  subscriber.lines("GET x");
  await until(() => tails.waiting > 0);
  await publisher.ask("PUBLISH a news");
  subscriber.lines("GET y");
  await publisher.ask("PING");
  tails.release();
  expect((await subscriber.takeThrough("late\r\n")).match(/early|news|late/g)).toEqual(["early", "news", "late"]);
});
