/**
 * Unmodified Redis Cluster clients with a cluster of three real processes. They discover every node from one, continue
 * after the leader dies, and get host names, as with `--bind 0.0.0.0`.
 */
import { execFile, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import path from "node:path";
import { promisify } from "node:util";
import { LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { Cluster, Redis } from "ioredis";
import { createCluster } from "redis";
import { afterAll, beforeAll, describe, expect, test } from "vitest";

const run = promisify(execFile);
const token = "a-token-that-nobody-guesses";
const directory = temporaryDirectory();
/** Far longer than a failover takes, even on a busy machine. */
const timeoutMs = 60_000;
let cluster: LocalCluster;

beforeAll(async () => {
  cluster = await LocalCluster.start({
    directory,
    nodes: 3,
    addressSeenBy: (_viewer, _target, port) => `localhost:${port}`,
    extraArguments: ["--bind", "0.0.0.0", "--insecure", "--log-level", "error"],
    environment: { QUIPU_ADMIN_SECRET: token },
    startTimeoutMs: timeoutMs,
  });
}, 2 * timeoutMs);

afterAll(async () => {
  await cluster.stop("SIGKILL");
});

function portOf(name: string): number {
  return cluster.node(name).server.clusterPort;
}

function nodeAt(port: number | undefined): LocalNode {
  const node = cluster.nodes.find(({ server }) => server.clusterPort === port);
  if (node === undefined) throw new Error(`no node of the cluster listens on ${port}`);
  return node;
}

/** Kills the master that the client uses, and continues to count. Repeats failed calls, as an application would. */
async function countThroughDeath(master: LocalNode, increment: () => Promise<unknown>): Promise<void> {
  await master.server.stop("SIGKILL");
  await expect.poll(() => increment().then(() => "counted"), { timeout: timeoutMs, interval: 50 }).toBe("counted");
  for (let count = 0; count < 20; count++) await increment();
  await master.server.restart();
}

test("ioredis Cluster: discovery, pipelines, every node, death of the leader", { timeout: 3 * timeoutMs }, async () => {
  const options = { redisOptions: { password: token }, slotsRefreshTimeout: 10_000 };
  const redisCluster = new Cluster([{ host: "127.0.0.1", port: portOf("n2") }], options);
  redisCluster.on("error", () => {});
  const keys = Array.from({ length: 50 }, (_, index) => `io:${index}`);
  expect(await Promise.all(keys.map((key) => redisCluster.incr(key)))).toEqual(keys.map(() => 1));
  const pipeline = redisCluster.pipeline();
  for (const key of keys) pipeline.incr(key);
  expect(await pipeline.exec()).toEqual(keys.map(() => [null, 2]));
  await expect.poll(() => redisCluster.nodes("all").length).toBe(3);
  for (const node of redisCluster.nodes("all")) {
    expect(node.options.host).toBe("localhost");
    expect(await node.get("io:7")).toBe("2");
  }
  const [master] = redisCluster.nodes("master");
  await countThroughDeath(nodeAt(master?.options.port), () => redisCluster.incr("io:died"));
  redisCluster.disconnect();
});

test(
  "node-redis createCluster: discovery, both protocols, death of the leader",
  { timeout: 3 * timeoutMs },
  async () => {
    for (const RESP of [2, 3] as const) {
      const redisCluster = createCluster({
        RESP,
        rootNodes: cluster.nodes.map(({ server }) => ({ url: `redis://127.0.0.1:${server.clusterPort}` })),
        defaults: { password: token },
        useReplicas: true,
        topologyRefreshOnReconnectionAttemptStrategy: 300,
      });
      redisCluster.on("error", () => {});
      await redisCluster.connect();
      const keys = Array.from({ length: 50 }, (_, index) => `nr${RESP}:${index}`);
      expect(await Promise.all(keys.map((key) => redisCluster.incr(key)))).toEqual(keys.map(() => 1));
      expect(await Promise.all(keys.map((key) => redisCluster.get(key)))).toEqual(keys.map(() => "1"));
      expect([redisCluster.masters.length, redisCluster.replicas.length]).toEqual([1, 2]);
      expect(await redisCluster.multi().incr("{nr}a").incr("{nr}b").exec()).toEqual([RESP - 1, RESP - 1]);
      if (RESP === 3) {
        await countThroughDeath(nodeAt(redisCluster.masters[0]?.port), () => redisCluster.incr("nr:died"));
      }
      redisCluster.destroy();
    }
  },
);

test("one address through `quipu gateway`: death of the node behind it", { timeout: 3 * timeoutMs }, async () => {
  const quipu = path.resolve(import.meta.dirname, "../../server/bin/quipu");
  const words = ["gateway", "--endpoint", cluster.node("n1").server.httpUrl, "--resp-port", "0", "--http-port", "0"];
  const gateway = spawn(quipu, [...words, "--log-level", "error"], {
    stdio: ["ignore", "pipe", "inherit"],
    env: { ...process.env, QUIPU_TOKEN: token },
  });
  const exited = once(gateway, "exit");
  try {
    const [line] = (await once(gateway.stdout, "data")) as [Buffer];
    const [, respPort, httpPort, nodes] =
      /RESP \S+:(\d+), HTTP \S+:(\d+), nodes (.*), balancer power-of-two-choices/.exec(line.toString()) ?? [];
    expect(nodes).toBe("n1, n2, n3");
    const redis = new Redis({ host: "127.0.0.1", port: Number(respPort), password: token, retryStrategy: () => 50 });
    redis.on("error", () => {});
    const url = `http://127.0.0.1:${httpPort}/v1/counters/gw:http`;
    const headers = { authorization: `Bearer ${token}`, "content-type": "application/json", "idempotency-key": "once" };
    const add = (): Promise<Response> => fetch(`${url}:add`, { method: "POST", headers, body: '{"delta":"5"}' });
    expect((await add()).status).toBe(200);
    expect(await redis.incr("gw:resp")).toBe(1);
    const [, port] = /tcp_port:(\d+)/.exec(await redis.info("server")) ?? [];
    const behind = cluster.nodes.find(({ server }) => server.respPort === Number(port)) as LocalNode;
    await countThroughDeath(behind, () => redis.incr("gw:resp"));
    expect((await add()).status).toBe(200);
    expect(await (await fetch(url, { headers })).json()).toMatchObject({ value: "5" });
    redis.disconnect();
  } finally {
    gateway.kill("SIGTERM");
  }
  expect(await exited).toEqual([0, null]);
});

/** In CI, a missing client is a failure. */
function canRun(program: string, ...words: readonly string[]): boolean {
  if (process.env["CI"] !== undefined) return true;
  try {
    execFileSync(program, words, { stdio: "ignore" });
    return true;
  } catch {
    return false;
  }
}

test.skipIf(!canRun("redis-cli", "--version"))("redis-cli -c (skipped where it is not installed)", async () => {
  const cli = async (...words: readonly string[]): Promise<string> => {
    const connection = ["-c", "-p", String(portOf("n3")), "-a", token, "--no-auth-warning"];
    return (await run("redis-cli", [...connection, ...words])).stdout;
  };
  expect(await cli("INCR", "cli:1")).toBe("1\n");
  expect(await cli("MGET", "cli:1", "cli:2")).toBe("1\n\n");
  const target = `127.0.0.1:${portOf("n1")}`;
  const { stdout } = await run("redis-cli", ["-a", token, "--no-auth-warning", "--cluster", "check", target]);
  expect(stdout).toContain("[OK] All nodes agree about slots configuration.");
  expect(stdout).toContain("[OK] All 16384 slots covered.");
});

const python = "/usr/bin/python3";

describe.skipIf(!canRun(python, "-c", "import redis.cluster"))(
  "redis-py (skipped where python3-redis is not installed)",
  () => {
    test("RedisCluster: discovery, pipelines, commands to all masters", async () => {
      const script = `
import json, sys
from redis.cluster import RedisCluster
cluster = RedisCluster(host="127.0.0.1", port=int(sys.argv[1]), password=sys.argv[2], decode_responses=True)
keys = ["py:%d" % each for each in range(50)]
pipeline = cluster.pipeline()
for key in keys: pipeline.incr(key)
print(json.dumps({
  "counted": pipeline.execute(),
  "values": cluster.mget_nonatomic(keys),
  "nodes": len(cluster.get_nodes()),
  "found": len(list(cluster.scan_iter(match="py:*"))),
  "isWhole": cluster.dbsize() == len(cluster.keys("*")),
}))`;
      const { stdout } = await run(python, ["-c", script, String(portOf("n2")), token]);
      expect(JSON.parse(stdout)).toEqual({
        counted: Array.from({ length: 50 }, () => 1),
        values: Array.from({ length: 50 }, () => "1"),
        nodes: 3,
        found: 50,
        isWhole: true,
      });
    });
  },
);
