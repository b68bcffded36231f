/**
 * Redis Cluster clients with a cluster of several shards, whose leaders are spread: there are several masters, and each
 * key is reported once.
 */
import { LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { Cluster, Redis } from "ioredis";
import { askCluster } from "quipudb/admin/endpoint";
import { createCluster } from "redis";
import { afterAll, beforeAll, expect, test } from "vitest";

const directory = temporaryDirectory();
const timeoutMs = 60_000;
const shardCount = 6;
let cluster: LocalCluster;

beforeAll(async () => {
  cluster = await LocalCluster.start({
    directory,
    nodes: 3,
    extraArguments: ["--shards", String(shardCount), "--log-level", "error"],
    startTimeoutMs: timeoutMs,
  });
}, 2 * timeoutMs);

afterAll(async () => {
  await cluster.stop("SIGKILL");
});

const keys = Array.from({ length: 300 }, (_, index) => `key:${index}`);

/** Leadership is spread soon after the start, and after a node returns. */
async function untilSpread(redisCluster: Cluster): Promise<void> {
  const masters = async (): Promise<number> => {
    const slots = (await redisCluster.nodes("all")[0]?.cluster("SLOTS")) ?? [];
    return new Set(slots.map(([, , master]) => master?.[1])).size;
  };
  await expect.poll(masters, { timeout: timeoutMs, interval: 200 }).toBe(3);
  redisCluster.refreshSlotsCache();
  await expect.poll(() => redisCluster.nodes("master").length, { timeout: timeoutMs }).toBe(3);
}

test("several masters together report each key once", { timeout: 4 * timeoutMs }, async () => {
  const redisCluster = new Cluster([{ host: "127.0.0.1", port: cluster.node("n3").server.clusterPort }], {
    slotsRefreshTimeout: 10_000,
    slotsRefreshInterval: 500,
  });
  redisCluster.on("error", () => {});
  await untilSpread(redisCluster);
  expect(await Promise.all(keys.map((key) => redisCluster.incr(key)))).toEqual(keys.map(() => 1));
  const masters = redisCluster.nodes("master");
  // While leadership moves, both nodes may report a shard's keys.
  const sum = async (): Promise<number> =>
    (await Promise.all(masters.map((master) => master.dbsize()))).reduce((total, size) => total + size, 0);
  await expect.poll(sum, { timeout: timeoutMs, interval: 200 }).toBe(keys.length);
  const told = async (): Promise<readonly string[]> =>
    (await Promise.all(masters.map((master) => master.keys("*")))).flat().toSorted();
  await expect.poll(told, { timeout: timeoutMs, interval: 200 }).toEqual(keys.toSorted());
  const scanned = async (): Promise<readonly string[]> => {
    const found: string[] = [];
    for (const master of masters) {
      for await (const page of master.scanStream({ count: 50 })) found.push(...(page as string[]));
    }
    return found.toSorted();
  };
  await expect.poll(scanned, { timeout: timeoutMs, interval: 200 }).toEqual(keys.toSorted());
  const other = createCluster({ rootNodes: [{ url: `redis://127.0.0.1:${cluster.node("n1").server.clusterPort}` }] });
  other.on("error", () => {});
  await other.connect();
  expect(other.masters.length).toBe(3);
  expect(await Promise.all(keys.map((key) => other.get(key)))).toEqual(keys.map(() => "1"));
  other.destroy();
  // With one master less, its slots belong to the others, and nothing is lost.
  const victim = cluster.node("n2");
  await victim.server.stop("SIGKILL");
  await expect
    .poll(() => Promise.all(keys.map((key) => redisCluster.get(key))).catch(String), {
      timeout: timeoutMs,
      interval: 100,
    })
    .toEqual(keys.map(() => "1"));
  await expect.poll(() => redisCluster.nodes("master").length, { timeout: timeoutMs }).toBe(2);
  await victim.server.restart();
  await untilSpread(redisCluster);
  redisCluster.disconnect();
});

test(
  "a scan of each master misses no key while shards are split and go to one that is done",
  { timeout: 4 * timeoutMs },
  async () => {
    const { server } = cluster.node("n1");
    const redisCluster = new Cluster([{ host: "127.0.0.1", port: server.clusterPort }], {
      slotsRefreshTimeout: 10_000,
    });
    await untilSpread(redisCluster);
    await Promise.all(keys.map((key) => redisCluster.set(key, 1)));
    const [first, second, third] = cluster.nodes.map((node) => new Redis(node.server.clusterPort)) as [
      Redis,
      Redis,
      Redis,
    ];
    const found = new Set<string>();
    const page = async (master: Redis, cursor: string): Promise<string> => {
      const [next, names] = await master.scan(cursor, "COUNT", 5);
      for (const name of names) found.add(name);
      return next;
    };
    const finish = async (master: Redis, cursor: string): Promise<void> => {
      const next = await page(master, cursor);
      if (next !== "0") await finish(master, next);
    };
    const shards = async () => (await cluster.status())?.cluster?.shards ?? [];
    // Each node must stay a master when it loses a shard: a replica would cover all keys.
    const leaders = async (): Promise<string> =>
      (await shards())
        .map(({ leader }) => leader ?? "")
        .toSorted()
        .join();
    await expect.poll(leaders, { timeout: timeoutMs }).toBe("n1,n1,n2,n2,n3,n3");
    await askCluster(server.httpUrl, { type: "planner", isPaused: true }, {});
    await finish(first, "0");
    const cursor = await page(second, "0");
    for (const name of ["n2", "n3"]) {
      const shard = (await shards()).findLast(({ leader }) => leader === name)?.shard ?? 0;
      await askCluster(server.httpUrl, { type: "splitShard", shard, slots: null }, {});
      // The shard can move a moment after its split.
      await expect
        .poll(() => askCluster(server.httpUrl, { type: "moveShard", shard, to: ["n1"] }, {}), { timeout: timeoutMs })
        .toBeDefined();
    }
    await finish(second, cursor);
    await finish(third, "0");
    expect([...found].toSorted()).toEqual(keys.toSorted());
    // Lists of other things are not divided, because clients ask only one node for them.
    const names = keys.slice(0, 20);
    for (const name of names) await first.call("Q.LOCK", name, 60_000);
    expect(await second.call("Q.LOCKS")).toHaveLength(names.length);
    // A subscriber hears of every key, also on a node that lacks some shards.
    const heard: string[] = [];
    third.on("message", (_: string, key: string) => heard.push(key));
    await third.subscribe("__keyevent@0__:incrby");
    await Promise.all(keys.map((key) => first.incr(key)));
    await expect.poll(() => heard.toSorted(), { timeout: timeoutMs }).toEqual(keys.toSorted());
    // And it gets what scripts publish on any shard, through another node.
    await third.subscribe("news");
    heard.length = 0;
    // The cluster port would answer MOVED as soon as the new master of a shard has been stable for five seconds.
    const plain = new Redis(cluster.node("n2").server.respPort);
    await Promise.all(keys.map((key) => plain.eval("redis.call('PUBLISH', 'news', KEYS[1])", 1, key)));
    await redisCluster.publish("news", "plain");
    await expect.poll(() => heard.toSorted(), { timeout: timeoutMs }).toEqual([...keys, "plain"].toSorted());
    for (const client of [first, second, third, plain, redisCluster]) client.disconnect();
  },
);
