/**
 * Groups `cluster-sdk` and `cluster-postgres`: the SDK on a cluster beside etcd, ZooKeeper and redis with replicas, and
 * beside PostgreSQL, each through one Node.js process. The runs are interleaved, only one of the other services runs at
 * a time, and all counters are checked after every run.
 */
import { type ClientLoad, runLoad } from "../load-report.ts";
import { interleaved, spread } from "../pairs.ts";
import { startCluster } from "../peers/quipu-cluster.ts";
import {
  type Peer,
  startEtcd,
  startRedisWithReplicas,
  startZooKeeper,
  startPostgresWithReplica,
} from "../peers/services.ts";
import { type BenchOptions, heading, print, row, withRange } from "../report.ts";
import type { ClientKind } from "../clients/open-client.ts";

interface Contest {
  readonly client: ClientKind;
  readonly how: string;
  readonly callers: number;
  readonly keys: number;
  readonly target: string;
}

interface Rival {
  readonly start: () => Promise<Peer>;
  /** The client of the single caller. */
  readonly alone: ClientKind;
  readonly contests: readonly Contest[];
}

const secondsPerRun = 3;

const rivals: readonly Rival[] = [
  {
    start: startEtcd,
    alone: "etcd-lock",
    contests: [
      { client: "etcd-lock", how: "lock per key", callers: 64, keys: 1, target: "≥ 40" },
      { client: "etcd-lock", how: "lock per key", callers: 1024, keys: 1, target: "≥ 100" },
      // Not with 1,024 callers: at about six increments per second they would need minutes.
      { client: "etcd-retry", how: "compare-and-set retry", callers: 64, keys: 1, target: "–" },
    ],
  },
  {
    start: startZooKeeper,
    alone: "zookeeper-lock",
    contests: [
      { client: "zookeeper-lock", how: "lock per key", callers: 64, keys: 1, target: "–" },
      { client: "zookeeper-lock", how: "lock per key", callers: 64, keys: 1000, target: "≥ 15" },
    ],
  },
  {
    start: () => startRedisWithReplicas(2),
    alone: "redis-wait",
    contests: [
      { client: "redis-wait", how: "WAIT 1 per call", callers: 64, keys: 1, target: "≥ 1.0" },
      { client: "redis-wait", how: "WAIT 1 per call", callers: 1024, keys: 1, target: "≥ 1.0" },
      { client: "redis-wait-batch", how: "one WAIT 1 per batch", callers: 64, keys: 1, target: "≥ 0.7" },
      { client: "redis-wait-batch", how: "one WAIT 1 per batch", callers: 1024, keys: 1, target: "≥ 0.7" },
    ],
  },
];

const postgres: Rival = {
  start: startPostgresWithReplica,
  alone: "postgres",
  contests: [
    { client: "postgres", how: "one row", callers: 64, keys: 1, target: "≥ 5" },
    { client: "postgres", how: "one row each", callers: 64, keys: 1000, target: "≥ 1.0" },
  ],
};

export async function benchmarkClusterSdk(options: BenchOptions): Promise<void> {
  await contendWith(rivals, options);
}

export async function benchmarkClusterPostgres(options: BenchOptions): Promise<void> {
  await contendWith([postgres], options);
}

async function contendWith(others: readonly Rival[], options: BenchOptions): Promise<void> {
  const cluster = await startCluster(options.nodes);
  const aloneRows: string[] = [];
  try {
    heading(`SDK on ${cluster.name}, closed loop, one client process`, "other system");
    aloneRows.push(await aloneRow(cluster, "sdk", "< 1", options));
    for (const rival of others) {
      const peer = await rival.start();
      try {
        for (const contest of rival.contests) await contend(cluster, peer, contest, options);
        aloneRows.push(await aloneRow(peer, rival.alone, "–", options));
      } finally {
        await peer.stop();
      }
    }
  } finally {
    await cluster.stop();
  }
  print("\n### One caller, one call at a time\n\n| store | client | p50 ms | p99 ms | target p50 |");
  print(`|---|---|--:|--:|--:|\n${aloneRows.join("\n")}`);
}

async function contend(cluster: Peer, peer: Peer, contest: Contest, { pairs, scale }: BenchOptions): Promise<void> {
  const { client, how, callers, keys, target } = contest;
  const perSecond = async (kind: ClientKind, { ports }: Peer): Promise<number> => {
    const load: ClientLoad = { client: kind, ports, callers, keys, choice: "zipf", seconds: secondsPerRun * scale };
    return (await runLoad(load)).requestsPerSecond;
  };
  const summary = await interleaved(
    pairs,
    () => perSecond("sdk", cluster),
    () => perSecond(client, peer),
  );
  const counters = keys === 1 ? "one counter" : `${keys.toLocaleString("en")} zipfian counters`;
  row(`${peer.name}, ${how}; ${callers.toLocaleString("en")} callers, ${counters}`, summary, target);
}

async function aloneRow(peer: Peer, client: ClientKind, target: string, options: BenchOptions): Promise<string> {
  const p50Ms: number[] = [];
  const p99Ms: number[] = [];
  for (let pair = 0; pair <= options.pairs; pair++) {
    const load = { client, ports: peer.ports, callers: 1, keys: 1, seconds: secondsPerRun * options.scale };
    const report = await runLoad(load);
    if (pair === 0) continue; // Warm-up of the servers.
    p50Ms.push(report.p50Ms);
    p99Ms.push(report.p99Ms);
  }
  return `| ${peer.name} | ${client} | ${withRange(spread(p50Ms), 3)} | ${spread(p99Ms).median.toFixed(3)} | ${target} |`;
}
