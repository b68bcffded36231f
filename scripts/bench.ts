/**
 * `npm run bench` measures the figures of docs/benchmarks.md. It compares Quipu with Debian's redis-server, etcd and
 * ZooKeeper, in interleaved pairs and with the same tool. Quipu syncs before every reply; a cluster does so on a
 * majority.
 */
import { parseArgs } from "node:util";
import { benchmarkBackup } from "./bench/groups/backup.ts";
import { benchmarkClusterCpu } from "./bench/groups/cluster-cpu.ts";
import { benchmarkClusterProtocols } from "./bench/groups/cluster-protocols.ts";
import { benchmarkClusterFailover } from "./bench/groups/cluster-failover.ts";
import { benchmarkClusterPostgres, benchmarkClusterSdk } from "./bench/groups/cluster-sdk.ts";
import { benchmarkClients, benchmarkLatency } from "./bench/groups/clients.ts";
import { benchmarkOutbox } from "./bench/groups/outbox.ts";
import { benchmarkCpu } from "./bench/groups/cpu.ts";
import { benchmarkEngineSwitch } from "./bench/groups/engine-switch.ts";
import { benchmarkPaxos, benchmarkPostgresql, benchmarkServices } from "./bench/groups/engines.ts";
import { benchmarkForwarding } from "./bench/groups/forwarding.ts";
import { benchmarkGrowth } from "./bench/groups/growth.ts";
import { benchmarkBounds, benchmarkOnce } from "./bench/groups/guarantees.ts";
import { benchmarkHistory } from "./bench/groups/history.ts";
import { benchmarkHolds } from "./bench/groups/holds.ts";
import { benchmarkImport } from "./bench/groups/import.ts";
import { benchmarkScripts } from "./bench/groups/lua-scripts.ts";
import { benchmarkLocks } from "./bench/groups/locks.ts";
import { benchmarkCores } from "./bench/groups/raft.ts";
import { benchmarkJoin } from "./bench/groups/join.ts";
import { benchmarkOpenHolds } from "./bench/groups/open-holds.ts";
import { benchmarkIncrements, benchmarkReads } from "./bench/groups/redis-loads.ts";
import { benchmarkStandbyLag } from "./bench/groups/standby-lag.ts";
import { benchmarkGroups } from "./bench/groups/many-groups.ts";
import { benchmarkScale } from "./bench/groups/scale.ts";
import type { BenchServer, SingleServers } from "./bench/groups/single-servers.ts";
import { benchmarkLargeSplit, benchmarkShardSteps } from "./bench/groups/shard-steps.ts";
import { benchmarkSizes } from "./bench/groups/sizes.ts";
import { benchmarkSteps } from "./bench/groups/steps.ts";
import { benchmarkStart } from "./bench/groups/start.ts";
import { benchmarkTls } from "./bench/groups/tls.ts";
import { benchmarkTransactionCosts } from "./bench/groups/transaction-costs.ts";
import { benchmarkTransfers } from "./bench/groups/transfers.ts";
import { startCluster } from "./bench/peers/quipu-cluster.ts";
import { type Peer, startRedisWithReplicas } from "./bench/peers/services.ts";
import type { BenchOptions } from "./bench/report.ts";

/** The groups that share one server of each kind, so that a long run starts each only once. */
const singleGroups: Readonly<Record<string, (servers: SingleServers) => Promise<void>>> = {
  incr: benchmarkIncrements,
  get: benchmarkReads,
  bounded: benchmarkBounds,
  scripts: benchmarkScripts,
  once: benchmarkOnce,
  clients: benchmarkClients,
  latency: benchmarkLatency,
  cpu: benchmarkCpu,
};

/** The groups that start their own servers. */
const otherGroups: Readonly<Record<string, (options: BenchOptions) => Promise<void> | void>> = {
  sizes: benchmarkSizes,
  start: benchmarkStart,
  tls: benchmarkTls,
  cluster: benchmarkClusterProtocols,
  "cluster-sdk": benchmarkClusterSdk,
  "cluster-postgres": benchmarkClusterPostgres,
  "cluster-cpu": benchmarkClusterCpu,
  "cluster-failover": benchmarkClusterFailover,
  forwarding: benchmarkForwarding,
  "shard-steps": benchmarkShardSteps,
  "large-split": benchmarkLargeSplit,
  growth: benchmarkGrowth,
  join: benchmarkJoin,
  scale: benchmarkScale,
  "engine-paxos": benchmarkPaxos,
  "engine-postgresql": benchmarkPostgresql,
  "engine-services": benchmarkServices,
  "engine-switch": benchmarkEngineSwitch,
  transfers: benchmarkTransfers,
  holds: benchmarkHolds,
  locks: benchmarkLocks,
  "transaction-costs": benchmarkTransactionCosts,
  raft: benchmarkCores,
  groups: benchmarkGroups,
  "open-holds": benchmarkOpenHolds,
  steps: benchmarkSteps,
  backup: benchmarkBackup,
  "standby-lag": benchmarkStandbyLag,
  import: benchmarkImport,
  history: benchmarkHistory,
  outbox: benchmarkOutbox,
};

const allGroups = [...Object.keys(singleGroups), ...Object.keys(otherGroups)];

const help = `Usage: npm run bench -- [--only NAME[,NAME]] [--pairs N] [--scale F] [--nodes N]

  --only   which groups (default: all)
             single process   incr, get, bounded, once, scripts (a rate limiter in Lua), clients, latency, cpu, sizes, start (of the
                              packed server, and sizes of the packages), tls
             cluster             cluster (redis-benchmark through its ports, beside a single redis), cluster-sdk (beside etcd,
                              ZooKeeper, redis with replicas), cluster-postgres (beside a row in PostgreSQL with a
                              synchronous replica), cluster-cpu, cluster-failover (30 kills; --scale 0.1: 3), forwarding
                              (through a node without a replica of the shard), shard-steps (time without a write while
                              a shard is split or moved), growth (a million counters move; a node joins and gets its
                              share), join (memory of a node that joins a cluster with 2,000,000 counters), scale (1, 3
                              and 5 nodes beside what the model of docs/design/scale.md predicts)
             engines          engine-paxos (beside Raft), engine-services (logs on etcd and ZooKeeper beside a lock
                              per key there), engine-postgresql (a log in PostgreSQL beside a row there), engine-switch (100 live switches, time without a write)
             transactions     transfers (beside etcd, PostgreSQL with a synchronous replica, redis' MULTI),
                              transaction-costs (the commit protocols, one shard, a hot counter), holds (hold and
                              settle, beside Lua in redis and statements in PostgreSQL), outbox (how soon
                              counters follow transactions in PostgreSQL)
             locks            lock and unlock, beside etcd's lock service and ZooKeeper's recipe
             copies           backup (create, verify and restore 10 million counters), standby-lag (of a cluster that
                              follows another one), import (a million counters from redis)
             no server        raft, groups (1,000 idle consensus groups on three nodes; twelve busy ones beside one),
                              open-holds (memory of a million holds, additions beside them), history (of one counter,
                              among 100 million additions to others), steps (searches for the requests whose
                              steps take longest, and how long others wait for large ones)
  --pairs  interleaved pairs per figure (default 7)
  --scale  multiplies requests, seconds and repetitions (default 1)
  --nodes  of our cluster: 3, 5, or 1 for a single process in its place (default 3)

Needs Linux' /proc and what scripts/install-peers.sh installs: redis, for cluster-sdk and cluster-cpu etcd and ZooKeeper, for
cluster-postgres, engine-postgresql, transfers and holds PostgreSQL.
`;

function usage(problem: string): never {
  process.stderr.write(`${problem}\n\n${help}`);
  process.exit(2);
}

function readArguments(): BenchOptions & { readonly groups: ReadonlySet<string> } {
  const { values } = parseArgs({
    options: {
      only: { type: "string", default: allGroups.join(",") },
      pairs: { type: "string", default: "7" },
      scale: { type: "string", default: "1" },
      nodes: { type: "string", default: "3" },
      help: { type: "boolean", default: false },
    },
  });
  if (values.help) {
    process.stdout.write(help);
    process.exit(0);
  }
  const groups = new Set(values.only.split(","));
  const strange = [...groups].filter((name) => !allGroups.includes(name));
  if (strange.length > 0) usage(`no such group: ${strange.join(", ")}`);
  const [pairs, scale, nodes] = [Number(values.pairs), Number(values.scale), Number(values.nodes)];
  if (!Number.isSafeInteger(pairs) || pairs < 1) usage("--pairs: a whole number, 1 or more");
  if (!(scale > 0)) usage("--scale: a number above 0");
  if (![1, 3, 5].includes(nodes)) usage("--nodes: 1, 3 or 5");
  return { groups, pairs, scale, nodes };
}

const { groups, ...options } = readArguments();
// Exit normally on a signal, so that the servers that this process started end with it.
for (const signal of ["SIGINT", "SIGTERM"] as const) process.once(signal, () => process.exit(130));

if (Object.keys(singleGroups).some((name) => groups.has(name))) {
  const quipu = await startCluster(1);
  const redis = await startRedisWithReplicas(0);
  const single = (peer: Peer): BenchServer => ({ name: peer.name, port: peer.ports[0] ?? 0, pid: peer.pids()[0] ?? 0 });
  try {
    for (const [name, benchmark] of Object.entries(singleGroups)) {
      if (groups.has(name)) await benchmark({ ...options, quipu: single(quipu), redis: single(redis) });
    }
  } finally {
    await quipu.stop();
    await redis.stop();
  }
}
for (const [name, benchmark] of Object.entries(otherGroups)) {
  if (groups.has(name)) await benchmark(options);
}
