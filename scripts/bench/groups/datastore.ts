/**
 * Groups `datastore`, `datastore-nodes` and `datastore-start`: a cluster on PostgreSQL with a synchronous standby, beside
 * plain SQL on the same database; what its nodes cost and how they are replaced; and a start on an empty disk.
 */
import { setTimeout as pause } from "node:timers/promises";
import { askRedis, startRedis } from "@quipu/processes";
import { Client } from "pg";
import { openPostgresJobs, openQuipuJobs } from "../clients/jobs.ts";
import type { ClientKind } from "../clients/open-client.ts";
import { FailoverLoad } from "../failover-load.ts";
import { fill, sixteenByteKey } from "../fill.ts";
import { runLoad } from "../load-report.ts";
import { interleaved, spread } from "../pairs.ts";
import { type QuipuCluster, startCluster } from "../peers/quipu-cluster.ts";
import { type Peer, startPostgresWithReplica } from "../peers/services.ts";
import { type BenchOptions, heading, print, row, withRange } from "../report.ts";
import { jobsPerSecond } from "./budgets.ts";

const callers = 64;
const secondsPerRun = 3;

export async function benchmarkDatastore({ pairs, scale, nodes }: BenchOptions): Promise<void> {
  const seconds = secondsPerRun * scale;
  await onPostgres(async (postgres, start) => {
    const quipu = await start(nodes);
    const rate = async (client: ClientKind, { ports }: Peer, keys: number): Promise<number> =>
      (await runLoad({ client, ports, callers, keys, choice: "zipf", seconds })).requestsPerSecond;
    const compare = (keys: number) =>
      interleaved(
        pairs,
        () => rate("sdk", quipu, keys),
        () => rate("postgres", postgres, keys),
      );
    // V8 compiles the code of three nodes on the cores that also run the load. Until then, they do half as much.
    await runLoad({ client: "sdk", ports: quipu.ports, callers, keys: 1, seconds: 20 });
    heading(`SDK on ${quipu.name}, ${callers} callers, the same ${postgres.name} below`, "plain SQL");
    row("one counter", await compare(1), "≥ 25");
    row("1,000 zipfian counters", await compare(1000), "≥ 6");
    const customers = { count: 100_000, isTagged: true };
    const [ours, theirs] = [
      await openQuipuJobs(quipu.ports, customers),
      await openPostgresJobs(postgres.ports, customers),
    ];
    const jobs = (client: typeof theirs) => () => jobsPerSecond(client, customers.count, seconds);
    row("jobs: hold and settle four counters", await interleaved(pairs, jobs(ours), jobs(theirs)), "≥ 3");
    await Promise.all([ours.close(), theirs.close()]);
  });
}

export async function benchmarkDatastoreNodes(options: BenchOptions): Promise<void> {
  print("\n### Nodes on PostgreSQL\n\n| measurement | median (range) | target |\n|---|--:|--:|");
  await onPostgres(async (postgres, start) => {
    const [three, six] = [await start(3), await start(6)];
    for (const cluster of [three, six]) await cluster.giveEachNodeAShard(2);
    const commits = (cluster: QuipuCluster) => () => commitsForThousand(postgres, cluster, options);
    const { ours, theirs, ratio } = await interleaved(options.pairs, commits(six), commits(three));
    print(`| commits for 1,000 adds, three nodes; six | ${withRange(theirs, 1)}; ${withRange(ours, 1)} | – |`);
    print(`| six nodes beside three | ${atMost(ratio, 1.2)} |`);
  });
  await onPostgres(async (postgres, start) => {
    const cluster = await start(3, 32);
    // A server process reports its transactions up to ten seconds late.
    await pause(12_000);
    const statements = (): Promise<number> => figure(postgres, "SELECT sum(xact_commit) FROM pg_stat_database");
    const before = await statements();
    await pause(20_000);
    print(
      `| statements of an idle node in a second, 32 shards | ${atMost(spread([((await statements()) - before) / 60]), 2)} |`,
    );
    await cluster.stop();
    await replaceNodes(await start(3), options);
  });
}

async function commitsForThousand(postgres: Peer, { ports }: Peer, { scale }: BenchOptions): Promise<number> {
  // Only transactions that write get an id.
  const transactions = (): Promise<number> => figure(postgres, "SELECT pg_current_xact_id()::text");
  const before = await transactions();
  const load = { ports, callers: callers * ports.length, keys: 1000, seconds: secondsPerRun * scale };
  const { acknowledged } = await runLoad({ client: "sdk", ...load });
  return (1000 * ((await transactions()) - before)) / acknowledged;
}

/** Any error of the SDK fails the load. */
async function replaceNodes(cluster: QuipuCluster, { pairs }: BenchOptions): Promise<void> {
  const load = await FailoverLoad.start(cluster.ports, "replaced");
  for (const signal of ["SIGKILL", "SIGTERM"] as const) {
    const gapsMs: number[] = [];
    for (let round = 0; round < Math.max(3, pairs); round++) {
      await cluster.untilWhole();
      await pause(1_000);
      // The oldest node leads, so three rounds replace all.
      const leader = (await cluster.leader()) ?? "";
      load.mark();
      await cluster.kill(leader, signal);
      await cluster.start(leader);
      gapsMs.push(load.longestGapMs);
    }
    print(
      `| seconds without a write while the leader is replaced, ${signal} | ${atMost(spread(gapsMs.map((ms) => ms / 1000)), 1)} |`,
    );
  }
  print(`| errors of the SDK in ${await load.stop()} adds meanwhile | 0 | 0 |`);
}

export async function benchmarkDatastoreStart({ pairs, scale }: BenchOptions): Promise<void> {
  const count = 10_000_000 * scale;
  const redis = await startRedis({ replicas: 0, isDurable: true });
  const create = (index: number): string => `INCR ${sixteenByteKey(index)}\r\n`;
  const timed = async (start: () => Promise<void>, port: number): Promise<number> => {
    const startMs = performance.now();
    await start();
    while (!(await askRedis(port, "DBSIZE").catch(() => "")).startsWith(`:${count}`)) await pause(10);
    return (performance.now() - startMs) / 1000;
  };
  try {
    await onPostgres(async (_postgres, start) => {
      const quipu = await start(1, 1, false);
      const [ourPort = 0, theirPort = 0] = [quipu.ports[0], redis.ports[0]];
      for (const port of [ourPort, theirPort]) await fill(port, count, create);
      // Redis loads a rewritten file much faster than the commands.
      do await pause(200);
      while (!(await askRedis(theirPort, "BGREWRITEAOF")).includes("started"));
      while (/aof_rewrite_(in_progress|scheduled):1/.test(await askRedis(theirPort, "INFO persistence")))
        await pause(200);
      // A node in a datastore deletes its states when it starts.
      const { ours, theirs, ratio } = await interleaved(
        pairs,
        () => quipu.kill("n1").then(() => timed(() => quipu.start("n1"), ourPort)),
        () => redis.kill(0).then(() => timed(() => redis.restart(0), theirPort)),
      );
      print(`\n### Start after kill -9, ${count.toLocaleString("en")} counters\n`);
      print("| Quipu on an empty disk, s | Redis from its own disk | ratio | target |\n|--:|--:|--:|--:|");
      print(`| ${withRange(ours, 1)} | ${withRange(theirs, 1)} | ${atMost(ratio, 1.5)} |`);
    });
  } finally {
    await redis.stop();
  }
}

type Start = (nodes: number, shards?: number, hasNames?: boolean) => Promise<QuipuCluster>;

/** Runs a benchmark with a new PostgreSQL. Each cluster that it starts has a schema of its own. */
async function onPostgres(benchmark: (postgres: Peer, start: Start) => Promise<void>): Promise<void> {
  const postgres = await startPostgresWithReplica();
  const clusters: QuipuCluster[] = [];
  const start: Start = async (nodes, shards, hasNames) => {
    const engine = { name: "postgresql", ports: postgres.ports, schema: `quipu${clusters.length}`, hasNames } as const;
    const cluster = await startCluster(nodes, engine, shards);
    clusters.push(cluster);
    return cluster;
  };
  try {
    await benchmark(postgres, start);
  } finally {
    for (const cluster of clusters) await cluster.stop();
    await postgres.stop();
  }
}

/** Returns the only value of a query. */
async function figure({ ports }: Peer, text: string): Promise<number> {
  const client = new Client({ host: "127.0.0.1", port: ports[0] ?? 0, user: "postgres" });
  await client.connect();
  try {
    return Number((await client.query<[string]>({ text, rowMode: "array" })).rows[0]?.[0]);
  } finally {
    await client.end();
  }
}

/** Returns the cells of a figure and of its upper limit. */
function atMost(figures: ReturnType<typeof spread>, limit: number): string {
  return `${withRange(figures, 2)} | ≤ ${limit}${figures.median > limit ? ": **missed**" : ""}`;
}
