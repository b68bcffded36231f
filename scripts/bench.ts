/**
 * `npm run bench` measures the figures of docs/benchmarks.md. It compares Quipu with Debian's redis-server, etcd and
 * ZooKeeper, in interleaved pairs and with the same tool. Quipu syncs before every reply; a cluster does so on a
 * majority.
 */
import { benchmarkBudgetsMemory } from "./bench/groups/budgets-memory.ts";
import path from "node:path";
import { parseArgs } from "node:util";
import { benchmarkClusterCpu } from "./bench/groups/cluster-cpu.ts";
import { benchmarkClusterProtocols } from "./bench/groups/cluster-protocols.ts";
import { benchmarkClusterFailover } from "./bench/groups/cluster-failover.ts";
import { benchmarkClusterPostgres, benchmarkClusterSdk } from "./bench/groups/cluster-sdk.ts";
import { benchmarkClients, benchmarkLatency } from "./bench/groups/clients.ts";
import { benchmarkIdle, benchmarkOrdinary, benchmarkSlowDisk } from "./bench/groups/ordinary.ts";
import { benchmarkOutbox } from "./bench/groups/outbox.ts";
import { benchmarkCpu } from "./bench/groups/cpu.ts";
import { benchmarkEngineSwitch } from "./bench/groups/engine-switch.ts";
import { benchmarkPaxos, benchmarkServices } from "./bench/groups/engines.ts";
import { benchmarkDatastore, benchmarkDatastoreNodes, benchmarkDatastoreStart } from "./bench/groups/datastore.ts";
import { benchmarkLargePlans, benchmarkPlans, benchmarkSharedLimit } from "./bench/groups/plans.ts";
import { benchmarkForwarding } from "./bench/groups/forwarding.ts";
import { benchmarkFullCluster, benchmarkFullDatastore } from "./bench/groups/full-cluster.ts";
import { benchmarkDatastoreGrowth, benchmarkGrowth } from "./bench/groups/growth.ts";
import { benchmarkBounds, benchmarkOnce } from "./bench/groups/guarantees.ts";
import { benchmarkHandOvers } from "./bench/groups/hand-overs.ts";
import { benchmarkHistory } from "./bench/groups/history.ts";
import { benchmarkHolds } from "./bench/groups/holds.ts";
import { benchmarkHttp, benchmarkHttpNodes } from "./bench/groups/http.ts";
import { benchmarkImport } from "./bench/groups/import.ts";
import { benchmarkScripts, benchmarkSortedSets } from "./bench/groups/lua-scripts.ts";
import { benchmarkInterfaces } from "./bench/groups/interfaces.ts";
import { benchmarkContendedLeases, benchmarkLeases } from "./bench/groups/leases.ts";
import { benchmarkMiddleware } from "./bench/groups/middleware.ts";
import { benchmarkPython } from "./bench/groups/python.ts";
import { benchmarkLocks } from "./bench/groups/locks.ts";
import { benchmarkCores } from "./bench/groups/raft.ts";
import { benchmarkLargeState, benchmarkManyRetries } from "./bench/groups/large-state.ts";
import { benchmarkLargeMerge } from "./bench/groups/large-merge.ts";
import { benchmarkMoves } from "./bench/groups/moves.ts";
import { benchmarkOpenHolds } from "./bench/groups/open-holds.ts";
import { benchmarkIncrements, benchmarkReads } from "./bench/groups/redis-loads.ts";
import { benchmarkStandbyLag } from "./bench/groups/standby-lag.ts";
import { benchmarkGroups } from "./bench/groups/many-groups.ts";
import { benchmarkSickNodes, sickRows } from "./bench/groups/sick-nodes.ts";
import type { BenchServer, SingleServers } from "./bench/groups/single-servers.ts";
import { benchmarkLargeSplit, benchmarkShardSteps } from "./bench/groups/shard-steps.ts";
import { benchmarkSimulatedScale } from "./bench/groups/simulated-scale.ts";
import { benchmarkSteps } from "./bench/groups/steps.ts";
import { benchmarkStart } from "./bench/groups/start.ts";
import { benchmarkTls } from "./bench/groups/tls.ts";
import { benchmarkTransactionCosts } from "./bench/groups/transaction-costs.ts";
import { benchmarkBudgetEnds, benchmarkBudgets, benchmarkSpreadHolds } from "./bench/groups/budgets.ts";
import { benchmarkOtherTransfers, benchmarkPayments, benchmarkTransfers } from "./bench/groups/transfers.ts";
import { startCluster } from "./bench/peers/quipu-cluster.ts";
import { type Peer, startRedisWithReplicas } from "./bench/peers/services.ts";
import { pageGroups, refusalOfPage, staleGroups, untilQuiet, writeSection } from "./bench/page.ts";
import type { BenchOptions } from "./bench/report.ts";
import { faults } from "./bench/sick/faults.ts";
import { systems as sickSystems } from "./bench/sick/systems.ts";
import { testedCommit } from "./soak/record.ts";

type Benchmark = (options: BenchOptions) => Promise<void> | void;

/** Each group of measurements, with its description. */
const groups = {
  incr: [besideRedis(benchmarkIncrements), "INCR on a single server vs. Redis"],
  get: [besideRedis(benchmarkReads), "GET on a single server vs. Redis"],
  bounded: [besideRedis(benchmarkBounds), "the cost of bounds"],
  once: [besideRedis(benchmarkOnce), "the cost of idempotency keys"],
  scripts: [besideRedis(benchmarkScripts), "rate limiters in Lua vs. Redis"],
  "sorted-sets": [besideRedis(benchmarkSortedSets), "memory of small sorted sets vs. Redis"],
  clients: [besideRedis(benchmarkClients), "ioredis and the SDK"],
  latency: [besideRedis(benchmarkLatency), "one caller of a single server"],
  cpu: [besideRedis(benchmarkCpu), "CPU time of a single server per increment"],
  "large-state": [
    benchmarkLargeState,
    "ten million counters: memory, latency, backup, start and a new replica vs. Redis",
  ],
  "many-retries": [benchmarkManyRetries, "fifty million idempotency keys: memory, rate and start"],
  start: [benchmarkStart, "start of the packed server, and sizes of the packages"],
  http: [benchmarkHttp, "additions, decisions and forward-auth over HTTP vs. bare Node.js"],
  "http-nodes": [benchmarkHttpNodes, "forward-auth on any node vs. on the leader of the customer's shard"],
  tls: [benchmarkTls, "INCR over TLS vs. Redis"],
  cluster: [benchmarkClusterProtocols, "redis-benchmark on a cluster vs. a single Redis"],
  "cluster-sdk": [benchmarkClusterSdk, "the SDK on a cluster vs. etcd, ZooKeeper and Redis with replicas"],
  "cluster-postgres": [benchmarkClusterPostgres, "the SDK on a cluster vs. rows in PostgreSQL"],
  "cluster-cpu": [benchmarkClusterCpu, "CPU time of a cluster per increment"],
  ordinary: [benchmarkOrdinary, "three nodes at 5, 200 and 2,000 adds a second vs. bare Node.js; also on PostgreSQL"],
  "ordinary-idle": [benchmarkIdle, "three idle nodes vs. etcd"],
  "ordinary-slow-disk": [benchmarkSlowDisk, "three nodes with slow syncs vs. bare Node.js (needs a C compiler)"],
  "cluster-failover": [benchmarkClusterFailover, "time without a write when a node is killed"],
  "sick-nodes": [benchmarkSickNodes, "a hung, slow or full disk, a starved process and a bad link vs. etcd"],
  "hand-overs": [benchmarkHandOvers, "changes of leader in a healthy cluster at full load"],
  forwarding: [benchmarkForwarding, "increments through a node without a replica of the shard"],
  "shard-steps": [benchmarkShardSteps, "time without a write while a shard is split or moved"],
  "large-split": [benchmarkLargeSplit, "the split of a shard with two million counters"],
  "large-merge": [benchmarkLargeMerge, "the merge of two shards with a million counters each"],
  growth: [benchmarkGrowth, "three nodes grow to nine under load; nine nodes vs. three separate clusters"],
  "growth-datastore": [benchmarkDatastoreGrowth, "the same on PostgreSQL"],
  scale: [benchmarkSimulatedScale, "the work of each node in simulated clusters of 3 to 100 nodes"],
  "full-cluster": [benchmarkFullCluster, "keys and memory of three full nodes that become six, and then nine"],
  "full-datastore": [benchmarkFullDatastore, "the same on PostgreSQL"],
  moves: [benchmarkMoves, "a million counters move; a node joins and gets its share"],
  "engine-paxos": [benchmarkPaxos, "Multi-Paxos vs. Raft"],
  datastore: [benchmarkDatastore, "a cluster on PostgreSQL vs. plain SQL"],
  "datastore-nodes": [benchmarkDatastoreNodes, "commits and statements of its nodes, and their replacement"],
  "datastore-start": [benchmarkDatastoreStart, "its start on an empty disk with ten million counters vs. Redis"],
  "engine-services": [benchmarkServices, "logs in etcd and ZooKeeper vs. a lock per key there"],
  "engine-switch": [benchmarkEngineSwitch, "time without a write while the log switches its engine"],
  plans: [benchmarkPlans, "decisions under five limits vs. Lua in Redis and a function in PostgreSQL"],
  "plans-shared": [benchmarkSharedLimit, "decisions with a limit that all customers share vs. without"],
  "plans-large": [benchmarkLargePlans, "changing a plan of a million customers, and the memory of each"],
  leases: [benchmarkLeases, "local decisions vs. rate-limiter-flexible on Redis, and vs. without leases"],
  "leases-contended": [benchmarkContendedLeases, "eight clients with leases on one limit, also with faults"],
  python: [benchmarkPython, "the Python client, blocking and with asyncio, vs. redis-py on Redis"],
  middleware: [benchmarkMiddleware, "Express with five limits vs. rate-limiter-flexible on Redis (needs wrk)"],
  interfaces: [benchmarkInterfaces, "each HTTP route, the command line, open() and Python, at ten times the size"],
  budgets: [benchmarkBudgets, "jobs against credit and three limits vs. Lua in Redis"],
  "budgets-spread": [benchmarkSpreadHolds, "jobs over shards and with a shared limit vs. jobs on one hash tag"],
  "budgets-ends": [benchmarkBudgetEnds, "the wait while a million windows or grants end"],
  transfers: [benchmarkTransfers, "transactions vs. PostgreSQL"],
  payments: [benchmarkPayments, "transfers with idempotency keys, refusals and busy accounts vs. PostgreSQL"],
  "transfers-others": [benchmarkOtherTransfers, "transactions vs. etcd and Redis' MULTI"],
  holds: [benchmarkHolds, "hold and settle vs. Lua in Redis and statements in PostgreSQL"],
  locks: [benchmarkLocks, "lock and unlock vs. etcd's lock service and ZooKeeper's recipe"],
  "transaction-costs": [benchmarkTransactionCosts, "the commit protocols, one shard, and a hot counter"],
  raft: [benchmarkCores, "the consensus cores alone, in memory"],
  groups: [benchmarkGroups, "1,000 idle consensus groups; twelve busy ones vs. one"],
  "budgets-memory": [
    benchmarkBudgetsMemory,
    "memory of the limit, the period and the closed windows of each of a million customers",
  ],
  "open-holds": [benchmarkOpenHolds, "memory of a million holds, and increments while they are open"],
  steps: [benchmarkSteps, "how long other clients wait for the largest requests"],
  "standby-lag": [benchmarkStandbyLag, "the lag of a standby cluster"],
  import: [benchmarkImport, "a million counters from Redis"],
  history: [benchmarkHistory, "the history of one counter, among 100 million additions"],
  outbox: [benchmarkOutbox, "how soon counters follow transactions in PostgreSQL"],
} satisfies Record<string, readonly [Benchmark, string]>;

type GroupName = keyof typeof groups;

const described = Object.entries(groups).map(([name, [, what]]) => [name, what] as const);

const help = `Usage: npm run bench -- [--only NAME[,NAME]] [--write] [OPTIONS]

  --only   which groups (default: all)
${described.map(([name, what]) => `             ${name.padEnd(19)} ${what}`).join("\n")}
  --write  writes each group's main rows into docs/benchmarks.md as soon as it ends; needs an idle machine.
           Without --only, it runs the groups that the page lacks for this commit, so it resumes after Ctrl-C.
           All of them take about two and a half hours with --pairs 3
  --pairs  interleaved pairs per figure (default 7)
  --scale  multiplies requests, seconds and repetitions (default 1)
  --nodes  of our cluster: 3, 5, or 1 for a single process in its place (default 3)

For sick-nodes and hand-overs, which take none of the last three:
  --rows     of sick-nodes, each alone or with :leader or :follower (default: all)
               ${faults.map(({ name }) => name).join(",")}
  --systems  ${sickSystems.map(({ name }) => name).join(",")} (default: all)
  --minutes  of hand-overs, for each system (default 10)

For the groups of ordinary and growth, which take no --nodes:
  --beside   the directory of another built checkout, whose nodes are measured too

Needs Linux' /proc and what scripts/install-peers.sh installs: Redis, etcd, ZooKeeper and PostgreSQL.
`;

/** Gives a group a new single server and a new Redis. */
function besideRedis(benchmark: (servers: SingleServers) => Promise<void>): Benchmark {
  return async (given) => {
    const [quipu, redis] = [await startCluster(1), await startRedisWithReplicas(0)];
    const single = (peer: Peer): BenchServer => ({
      name: peer.name,
      port: peer.ports[0] ?? 0,
      pid: peer.pids()[0] ?? 0,
    });
    try {
      await benchmark({ ...given, quipu: single(quipu), redis: single(redis) });
    } finally {
      await quipu.stop();
      await redis.stop();
    }
  };
}

function usage(problem: string): never {
  process.stderr.write(`${problem}\n\n${help}`);
  process.exit(2);
}

/** Splits a list of names, all of which must be known. */
function chosen(what: string, list: string | undefined, known: readonly string[]): readonly string[] | undefined {
  const names = list?.split(",");
  const strange = names?.filter((name) => !known.includes(name)) ?? [];
  if (strange.length > 0) usage(`no such ${what}: ${strange.join(", ")}`);
  return names;
}

function readArguments(): BenchOptions & { readonly only: readonly GroupName[] | undefined; readonly writes: boolean } {
  const { values } = parseArgs({
    options: {
      only: { type: "string" },
      write: { type: "boolean", default: false },
      pairs: { type: "string", default: "7" },
      scale: { type: "string", default: "1" },
      nodes: { type: "string", default: "3" },
      rows: { type: "string" },
      systems: { type: "string" },
      minutes: { type: "string", default: "10" },
      beside: { type: "string" },
      help: { type: "boolean", default: false },
    },
  });
  if (values.help) {
    process.stdout.write(help);
    process.exit(0);
  }
  const only = chosen("group", values.only, Object.keys(groups)) as readonly GroupName[] | undefined;
  if (values.write) chosen("group in docs/benchmarks.md", values.only, pageGroups());
  const rows = chosen("row", values.rows, sickRows);
  const systems = chosen(
    "system",
    values.systems,
    sickSystems.map(({ name }) => name),
  );
  const minutes = Number(values.minutes);
  if (!(minutes > 0)) usage("--minutes: a number above 0");
  const [pairs, scale, nodes] = [Number(values.pairs), Number(values.scale), Number(values.nodes)];
  if (!Number.isSafeInteger(pairs) || pairs < 1) usage("--pairs: a whole number, 1 or more");
  if (!(scale > 0)) usage("--scale: a number above 0");
  if (![1, 3, 5].includes(nodes)) usage("--nodes: 1, 3 or 5");
  return { only, writes: values.write, pairs, scale, nodes, rows, systems, minutes, beside: values.beside };
}

const { only, writes, ...options } = readArguments();
// Exit normally on a signal, so that the servers that this process started end with it. The handlers stay, because npm
// repeats a Ctrl-C, which would otherwise interrupt the cleanup.
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const) process.on(signal, () => process.exit(130));
// Each server and each directory has a listener for the exit.
process.setMaxListeners(0);

if (writes) {
  const refusal = refusalOfPage(options);
  if (refusal !== undefined) usage(refusal);
  const commit = testedCommit(path.resolve(import.meta.dirname, ".."), "product") ?? usage("commit your changes first");
  for (const name of only ?? (staleGroups(commit) as readonly GroupName[])) {
    await untilQuiet();
    await groups[name][0](options);
    writeSection(name, commit);
  }
  console.log(`\nGroups whose figures are not from ${commit}: ${staleGroups(commit).join(",") || "none"}`);
} else for (const name of only ?? (Object.keys(groups) as GroupName[])) await groups[name][0](options);
