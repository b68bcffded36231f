/** Redis Cluster clients with default options, which keep their first list of masters while the cluster grows. */
import { LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { Cluster, Redis } from "ioredis";
import { askCluster } from "quipudb/admin/endpoint";
import { createCluster } from "redis";
import { expect, onTestFinished, test } from "vitest";

const directory = temporaryDirectory();
const patiently = { timeout: 60_000, interval: 200 };
const keys = Array.from({ length: 300 }, (_, index) => `key:${index}`);

async function connect(port: number): Promise<Cluster> {
  const client = new Cluster([{ host: "127.0.0.1", port }], { lazyConnect: true });
  onTestFinished(() => client.disconnect());
  await client.connect();
  return client;
}

async function scan(client: Cluster): Promise<readonly string[]> {
  const found: string[] = [];
  for (const master of client.nodes("master")) {
    for await (const page of master.scanStream({ count: 50 })) found.push(...(page as string[]));
  }
  return found;
}

test("idle clients miss no key after a split, and a move to a node that has joined", async () => {
  const extraArguments = ["--log-level", "error"];
  const cluster = await LocalCluster.start({ directory, nodes: 3, extraArguments, startTimeoutMs: patiently.timeout });
  onTestFinished(() => cluster.stop("SIGKILL"));
  const { httpUrl, clusterPort, respPort } = cluster.node("n1").server;
  const ask = async (request: Parameters<typeof askCluster>[1]): Promise<void> => {
    await expect.poll(() => askCluster(httpUrl, request, {}), patiently).toBeDefined();
  };
  await ask({ type: "planner", isPaused: true });
  // The first master must stay one: a replica would cover all keys.
  await ask({ type: "transferLeadership", to: "n1" });
  const plain = new Redis(respPort);
  await plain.mset(keys.flatMap((key) => [key, 1]));
  plain.disconnect();
  const nodeRedis = createCluster({ rootNodes: [{ url: `redis://127.0.0.1:${clusterPort}` }] });
  await nodeRedis.connect();
  onTestFinished(() => nodeRedis.destroy());
  const clients = [await connect(clusterPort)];

  const growTo = async (name: string, shard: number): Promise<void> => {
    await ask({ type: "splitShard", shard: 0, slots: null });
    await ask({ type: "moveShard", shard, to: [name] });
    // A new client sees each key once, although there are older ones.
    const seenAnew = async (): Promise<readonly number[]> => {
      const client = await connect(clusterPort);
      const seen = [client.nodes("master").length, (await scan(client)).length];
      client.disconnect();
      return seen;
    };
    await expect.poll(seenAnew, patiently).toEqual([shard + 1, keys.length]);
    clients.push(await connect(clusterPort));
  };
  await growTo("n2", 1);
  const joiner = await cluster.prepareJoiner();
  await joiner.server.restart();
  await growTo(joiner.name, 2);

  expect(clients.map((client) => client.nodes("master").length)).toEqual([1, 2, 3]);
  for (const client of clients) {
    expect.soft(new Set(await scan(client)).size).toBe(keys.length);
    const sizes = await Promise.all(client.nodes("master").map((master) => master.dbsize()));
    expect.soft(sizes.reduce((sum, size) => sum + size)).toBeGreaterThanOrEqual(keys.length);
  }
  const listed = nodeRedis.masters.map(async (master) => (await nodeRedis.nodeClient(master)).keys("*"));
  expect(new Set((await Promise.all(listed)).flat()).size).toBe(keys.length);
});
