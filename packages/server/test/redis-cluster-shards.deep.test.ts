/**
 * Redis Cluster clients with a cluster of several shards, whose leaders are spread: there are several masters, and each
 * key is reported once.
 */
import { LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { Cluster } from "ioredis";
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
  // While leadership moves, both nodes may leave a shard's keys to the other.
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
