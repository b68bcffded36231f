/**
 * Groups `throughput` and `throughput-datastore`: the additions per second of three, six and nine nodes. Each node gets
 * the same small share of a core, so that more nodes bring more processor time, as more machines would.
 */
import { setTimeout as pause } from "node:timers/promises";
import { SeededRandom } from "@quipu/core";
import { openQuipu } from "../clients/quipu.ts";
import { CpuQuota } from "../cpu-quota.ts";
import { spread, undisturbedRounds } from "../pairs.ts";
import { type Engine, type QuipuCluster, startCluster } from "../peers/quipu-cluster.ts";
import { startPostgresWithReplica } from "../peers/services.ts";
import { ownCpuSecondsOf } from "../process-usage.ts";
import { type BenchOptions, print, thousands, withRange } from "../report.ts";
import { describe } from "./growth.ts";

const nodeCounts = [3, 6, 9];
/** Nine nodes beside three. */
const target = 2.4;
/** On two cores, nine nodes leave enough for the callers and for PostgreSQL. */
const coresPerNode = 0.12;
/** As in the model (scripts/scale.ts). */
const callersPerNode = 128;
/** With the same keys for all, the nodes of a larger cluster would have smaller tables and checkpoints. */
const keysPerNode = 10_000;
/** Without the limit, so that V8 has compiled the code when it applies. */
const warmUpSecondsPerNode = 15;
/** Under the limit, the rate rises and falls by a factor of ten within some 15 s. A run must span several such waves. */
const secondsPerRun = 45;
/** V8 drops some of its compiled code while a node is idle. */
const leadInSeconds = { free: 10, limited: 3 };

interface Site {
  readonly cluster: QuipuCluster;
  readonly quotas: readonly CpuQuota[];
}

interface Run {
  readonly perSecond: number;
  /** The part of their quota that the nodes used. */
  readonly used: number;
  readonly layout: string;
}

export function benchmarkThroughput(options: BenchOptions): Promise<void> {
  return compareSizes("built-in replication", () => undefined, 3, options);
}

export async function benchmarkDatastoreThroughput(options: BenchOptions): Promise<void> {
  const postgres = await startPostgresWithReplica();
  const engineOf = (nodes: number): Engine => ({ name: "postgresql", ports: postgres.ports, schema: `quipu${nodes}` });
  try {
    await compareSizes("PostgreSQL", engineOf, 2, options);
  } finally {
    await postgres.stop();
  }
}

async function compareSizes(
  log: string,
  engineOf: (nodes: number) => Engine | undefined,
  replicas: number,
  { pairs, scale }: BenchOptions,
): Promise<void> {
  print(`\n### Increments on nodes with ${coresPerNode} cores each, using ${log}: median (range)\n`);
  try {
    new CpuQuota("probe").remove();
  } catch (error) {
    return print(`Skipped: this needs the right to limit processor time with control groups (${String(error)}).`);
  }
  const sites: Site[] = [];
  try {
    for (const nodes of nodeCounts) {
      const cluster = await startCluster(nodes, engineOf(nodes));
      const quotas = cluster.names.map((name) => new CpuQuota(`${nodes}-${name}`));
      sites.push({ cluster, quotas });
      for (const [at, pid] of cluster.pids().entries()) quotas[at]?.add(pid);
      await cluster.giveEachNodeAShard(replicas);
      await whileLoaded(cluster, () => pause(1000 * nodes * warmUpSecondsPerNode * scale));
    }
    const runs = sites.map((site) => () => measure(site, secondsPerRun * scale));
    const { rounds, stolenCores, repeated } = await undisturbedRounds(pairs, runs);
    print("| nodes | per second | vs. three nodes | target | share of CPU quota used | layout in the last run |");
    print("|--:|--:|--:|--:|--:|---|");
    for (const [at, nodes] of nodeCounts.entries()) {
      const all = rounds.map((round) => ({ ...(round[at] as Run), ofThree: (round[0] as Run).perSecond }));
      const ratio = spread(all.map(({ perSecond, ofThree }) => perSecond / ofThree));
      const goal = nodes === nodeCounts.at(-1) ? `≥ ${target}${ratio.median < target ? ": **missed**" : ""}` : "–";
      const [rate, used] = [spread(all.map((run) => run.perSecond)), spread(all.map((run) => run.used))];
      const cells = [nodes, thousands(rate), withRange(ratio, 2), goal, withRange(used, 2), all.at(-1)?.layout];
      print(`| ${cells.join(" | ")} |`);
    }
    print(`\nCPU steal was at most ${stolenCores.toFixed(2)} cores. Rounds repeated because of it: ${repeated}.`);
  } finally {
    for (const { cluster, quotas } of sites) {
      await cluster.stop();
      for (const quota of quotas) quota.remove();
    }
  }
}

/**
 * The other clusters are idle meanwhile. A suspended cluster would come back with elections and uneven leaders, which
 * costs nine nodes far more than three.
 */
async function measure({ cluster, quotas }: Site, seconds: number): Promise<Run> {
  const figures = await whileLoaded(cluster, async (additions) => {
    await pause(1000 * leadInSeconds.free);
    for (const quota of quotas) quota.limit(coresPerNode);
    await pause(1000 * leadInSeconds.limited);
    const [before, cpuSecondsBefore, startMs] = [additions(), ownCpuSecondsOf(cluster.pids()), performance.now()];
    await pause(1000 * seconds);
    const elapsed = (performance.now() - startMs) / 1000;
    const cores = (ownCpuSecondsOf(cluster.pids()) - cpuSecondsBefore) / elapsed;
    const perSecond = (additions() - before) / elapsed;
    for (const quota of quotas) quota.limit(undefined);
    return { perSecond, used: cores / coresPerNode / quotas.length };
  });
  return { ...figures, layout: await describe(cluster) };
}

const random = new SeededRandom(7);

/** Calls `work` with a function that counts the acknowledged additions. Rejects if one of them fails. */
async function whileLoaded<Result>(
  { ports }: QuipuCluster,
  work: (additions: () => number) => Promise<Result>,
): Promise<Result> {
  const client = await openQuipu(ports);
  let additions = 0;
  const load = { isOver: false };
  const callers = Array.from({ length: callersPerNode * ports.length }, async () => {
    for (; !load.isOver; additions++) await client.increment(`c:${random.below(keysPerNode * ports.length)}`);
  });
  const result = work(() => additions).finally(() => (load.isOver = true));
  try {
    await Promise.all([result, ...callers]);
    return await result;
  } finally {
    await client.close();
  }
}
