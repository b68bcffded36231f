/**
 * Group `cluster`: redis-benchmark on the leader and on a follower of our cluster, beside a single redis-server that
 * syncs its AOF on every write. After every run of increments, the counters must have grown by the number of answered
 * requests.
 */
import { Redis } from "ioredis";
import { interleaved } from "../pairs.ts";
import { type QuipuCluster, startCluster } from "../peers/quipu-cluster.ts";
import { startRedisWithReplicas } from "../peers/services.ts";
import { type BenchOptions, heading, row } from "../report.ts";
import { rate } from "./single-servers.ts";

const keysOfRandomLoad = 100_000;
const keysPerRead = 1_000;
/** The number of requests for each pipeline depth, so that one run takes two to four seconds. */
const requestsAt: Readonly<Record<number, number>> = { 1: 100_000, 16: 600_000, 64: 1_500_000 };

interface ServerLoad {
  readonly depth: number;
  /** The number of keys. 1 means redis-benchmark's own key. */
  readonly keys: number;
  readonly target: string;
}

/** One busy key, then 100,000 random ones. There is no target for random keys at depth 1. */
const incrementLoads: readonly ServerLoad[] = [
  { depth: 1, keys: 1, target: "0.35" },
  { depth: 16, keys: 1, target: "0.5" },
  { depth: 64, keys: 1, target: "0.7" },
  { depth: 1, keys: keysOfRandomLoad, target: "–" },
  { depth: 16, keys: keysOfRandomLoad, target: "0.3" },
  { depth: 64, keys: keysOfRandomLoad, target: "0.3" },
];

export async function benchmarkClusterProtocols(options: BenchOptions): Promise<void> {
  const cluster = await startCluster(options.nodes);
  try {
    const redis = await startRedisWithReplicas(0);
    try {
      await throughHandlers(cluster, redis.ports[0] ?? 0, options);
    } finally {
      await redis.stop();
    }
  } finally {
    await cluster.stop();
  }
}

async function throughHandlers(
  cluster: QuipuCluster,
  redisPort: number,
  { pairs, scale }: BenchOptions,
): Promise<void> {
  for (const { name, port } of await servers(cluster)) {
    heading(`${cluster.name}, ${name}: redis-benchmark -c 50`, "single redis, AOF always");
    for (const { depth, keys, target } of incrementLoads) {
      const requests = requestsOf(depth, scale);
      const summary = await interleaved(
        pairs,
        () => countedRate(port, depth, keys, requests),
        () => countedRate(redisPort, depth, keys, requests),
      );
      row(`INCR -P ${depth}, ${keys === 1 ? "one key" : "100,000 keys"}`, summary, target);
    }
    for (const depth of [1, 16, 64]) {
      const load = ["-t", "get", "-c", "50", "-P", String(depth), "-n", String(requestsOf(depth, scale))];
      const summary = await interleaved(
        pairs,
        () => rate(port, load),
        () => rate(redisPort, load),
      );
      row(`GET -P ${depth}, linearizable`, summary, "0.4");
    }
  }
}

async function servers(cluster: QuipuCluster): Promise<readonly { readonly name: string; readonly port: number }[]> {
  const leader = await cluster.leader();
  if (leader === undefined) throw new Error("the nodes do not agree on a leader");
  const [follower] = await cluster.followers();
  const leaderHandler = { name: "through the leader", port: cluster.port(leader) };
  return follower === undefined
    ? [leaderHandler]
    : [leaderHandler, { name: "through a follower", port: cluster.port(follower) }];
}

/** Returns a multiple of the pipeline depth, because redis-benchmark sends only complete pipelines. */
function requestsOf(depth: number, scale: number): number {
  return Math.max(1, Math.round(((requestsAt[depth] ?? 0) * scale) / depth)) * depth;
}

async function countedRate(port: number, depth: number, keys: number, requests: number): Promise<number> {
  const reader = new Redis({ port, host: "127.0.0.1" });
  try {
    const before = await sumOfCounters(reader, keys);
    const common = ["-t", "incr", "-c", "50", "-P", String(depth), "-n", String(requests)];
    const perSecond = await rate(port, keys === 1 ? common : [...common, "-r", String(keys)]);
    const added = (await sumOfCounters(reader, keys)) - before;
    if (added !== BigInt(requests)) {
      throw new Error(`port ${port}, INCR -P ${depth}: ${requests} acknowledged, the counters grew by ${added}`);
    }
    return perSecond;
  } finally {
    reader.disconnect();
  }
}

/** redis-benchmark uses the key `counter:__rand_int__`, and replaces the placeholder only for random keys. */
async function sumOfCounters(reader: Redis, keys: number): Promise<bigint> {
  const names =
    keys === 1
      ? ["counter:__rand_int__"]
      : Array.from({ length: keys }, (_, index) => `counter:${String(index).padStart(12, "0")}`);
  let total = 0n;
  for (let at = 0; at < names.length; at += keysPerRead) {
    for (const value of await reader.mget(...names.slice(at, at + keysPerRead))) total += BigInt(value ?? "0");
  }
  return total;
}
