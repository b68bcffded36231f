/**
 * Packages from npm that were written for Redis run unchanged, with exact counts when many requests come at once
 * (docs/guides/packages.md).
 */
import fastifyRateLimit from "@fastify/rate-limit";
import KeyvRedis from "@keyv/redis";
import fastify from "fastify";
import Redlock from "redlock";
import { ThrottlerStorageRedisService } from "@nest-lab/throttler-storage-redis";
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { openSecuredShards } from "@quipu/testkit/fixtures/sharded-server";
import { RedisStore as SessionStore } from "connect-redis";
import { Redis } from "ioredis";
import { RedisStore as RateLimitStore } from "rate-limit-redis";
import { type RateLimiterRes, RateLimiterRedis } from "rate-limiter-flexible";
import { createClient } from "redis";
import { Mutex } from "redis-semaphore";
import { expect, test } from "vitest";

/** The prefixes of the keys that the packages use. They run as a user that has no others, on several shards. */
const prefixes = ["rlflx:", "rl:", "fastify-rate-limit-", "{customer:", "{job}", "mutex:", "sess:", "cache:"];

/** Several connections, as of several servers of an application. */
async function open(
  count: number = 3,
): Promise<{ readonly url: string; readonly admin: Redis; readonly clients: readonly Redis[] }> {
  const { port, token, adminToken } = await openSecuredShards(prefixes);
  const url = `redis://shop:${token}@127.0.0.1:${port}`;
  const clients = Array.from({ length: count }, () => new Redis(url));
  afterTest(() => clients.forEach((client) => client.disconnect()));
  const admin = new Redis({ port, password: adminToken, lazyConnect: true });
  afterTest(() => admin.disconnect());
  return { url, admin, clients };
}

async function openNodeRedis(url: string) {
  const client = createClient({ url });
  await client.connect();
  afterTest(() => client.destroy());
  return client;
}

/** Calls `run` for all numbers below `count` at once. */
function atOnce<Result>(count: number, run: (index: number) => Promise<Result>): Promise<readonly Result[]> {
  return Promise.all(Array.from({ length: count }, (_, index) => run(index)));
}

const upTo = (count: number): readonly number[] => Array.from({ length: count }, (_, index) => index + 1);
const ascending = (numbers: readonly number[]): readonly number[] => numbers.toSorted((left, right) => left - right);

test("rate-limiter-flexible: of 100 requests at once, 30 pass", async () => {
  const { url, clients } = await open();
  const options = { points: 30, duration: 60 };
  const limiters = clients.map((storeClient) => new RateLimiterRedis({ ...options, storeClient }));
  limiters.push(new RateLimiterRedis({ ...options, storeClient: await openNodeRedis(url), useRedisPackage: true }));
  const consume = async (index: number): Promise<number> => {
    const result = await limiters[index % limiters.length]
      ?.consume("customer")
      .catch((refusal: RateLimiterRes) => refusal);
    return result?.consumedPoints ?? 0;
  };
  expect(ascending(await atOnce(100, consume))).toEqual(upTo(100));
  const [first] = limiters;
  expect((await first?.get("customer"))?.consumedPoints).toBe(100);
  await expect(first?.consume("customer")).rejects.toMatchObject({ remainingPoints: 0 });
  await first?.delete("customer");
  expect(await first?.consume("customer")).toMatchObject({ consumedPoints: 1, remainingPoints: 29 });
  await first?.block("other", 10);
  await expect(first?.consume("other")).rejects.toMatchObject({ remainingPoints: 0 });
});

test("rate-limit-redis (express-rate-limit): each of 100 requests at once has its own number", async () => {
  const { clients, admin } = await open();
  const stores = clients.map(
    (client) =>
      new RateLimitStore({
        sendCommand: (command: string, ...args: string[]) => client.call(command, ...args) as Promise<number>,
      }),
  );
  // Only the window is used.
  await Promise.all(stores.map((store) => store.init({ windowMs: 60_000 } as Parameters<typeof store.init>[0])));
  const hits = await atOnce(100, async (index) => (await stores[index % 3]?.increment("customer"))?.totalHits ?? 0);
  expect(ascending(hits)).toEqual(upTo(100));
  await stores[0]?.decrement("customer");
  expect((await stores[1]?.get("customer"))?.totalHits).toBe(99);
  await admin.script("FLUSH");
  expect((await stores[2]?.increment("customer"))?.totalHits).toBe(100);
});

test("@fastify/rate-limit: of 60 requests at once, 20 pass", async () => {
  const { clients } = await open();
  const servers = await Promise.all(
    clients.map(async (redis) => {
      const server = fastify();
      afterTest(() => server.close());
      await server.register(fastifyRateLimit, { max: 20, timeWindow: 60_000, redis });
      server.get("/", () => "ok");
      return server;
    }),
  );
  const statuses = await atOnce(60, async (index) => (await servers[index % 3]?.inject("/"))?.statusCode);
  expect(statuses.filter((status) => status === 200)).toHaveLength(20);
  expect(statuses.filter((status) => status === 429)).toHaveLength(40);
});

test("@nestjs/throttler with its Redis storage: of 60 requests at once, 20 pass", async () => {
  const { clients } = await open();
  const storages = clients.map((client) => new ThrottlerStorageRedisService(client));
  const records = await atOnce(60, (index) =>
    (storages[index % 3] as ThrottlerStorageRedisService).increment("customer", 60_000, 20, 60_000, "default"),
  );
  expect(records.filter(({ isBlocked }) => !isBlocked).map(({ totalHits }) => totalHits)).toHaveLength(20);
  expect(ascending(records.map(({ totalHits }) => totalHits))).toEqual(upTo(60));
});

/** Adds 1 to a number that only the owner of the lock may change, and loses additions if there are two owners. */
class Shared {
  value = 0;
  async add(): Promise<void> {
    const before = this.value;
    await new Promise((resolve) => setImmediate(resolve));
    this.value = before + 1;
  }
}

test("redlock: one owner at a time", async () => {
  const { clients } = await open();
  const options = { retryCount: 10_000, retryDelay: 1, retryJitter: 1 };
  const locks = clients.map((client) => new Redlock([client], options));
  const shared = new Shared();
  await atOnce(30, async (index) => {
    const lock = await (locks[index % 3] as Redlock).lock("{job}", 60_000);
    await shared.add();
    await lock.extend(60_000);
    await lock.unlock();
  });
  expect(shared.value).toBe(30);
  expect(await clients[0]?.exists("{job}")).toBe(0);
});

test("redis-semaphore: its Mutex has one owner at a time", async () => {
  const { clients } = await open();
  const shared = new Shared();
  await atOnce(30, async (index) => {
    const options = { retryInterval: 1, acquireTimeout: 60_000, lockTimeout: 60_000, refreshInterval: 5 };
    const mutex = new Mutex(clients[index % 3] as Redis, "job", options);
    await mutex.acquire();
    await shared.add();
    await mutex.release();
  });
  expect(shared.value).toBe(30);
  expect(await clients[0]?.exists("mutex:job")).toBe(0);
});

test("connect-redis keeps sessions", async () => {
  const { url } = await open(0);
  const store = new SessionStore({ client: await openNodeRedis(url) });
  const session = { cookie: { originalMaxAge: 60_000 }, user: "ada" } as unknown as Parameters<typeof store.set>[1];
  await atOnce(20, (index) => store.set(`id${index}`, session) as Promise<void>);
  expect(await store.get("id7")).toMatchObject({ user: "ada" });
  expect(await store.length()).toBe(20);
  await store.destroy("id7");
  await store.touch("id8", session);
  expect(await store.get("id7")).toBeNull();
  expect(await store.all()).toHaveLength(19);
  await store.clear();
  expect(await store.length()).toBe(0);
});

test("@keyv/redis keeps values", async () => {
  const { url } = await open(0);
  const store = new KeyvRedis({ url }, { namespace: "cache" });
  afterTest(() => store.disconnect());
  await atOnce(20, (index) => store.set(`key${index}`, `{"value":${index}}`, 60_000));
  expect(await store.get("key7")).toBe('{"value":7}');
  expect(await store.getMany(["key1", "none"])).toEqual(['{"value":1}', undefined]);
  expect(await store.delete("key7")).toBe(true);
  expect(await store.has("key7")).toBe(false);
  await store.clear();
  expect(await store.has("key1")).toBe(false);
});
