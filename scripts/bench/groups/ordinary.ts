/**
 * Group `ordinary`: what three nodes with one shard cost when they are idle, and at the rates of an ordinary day. The
 * other groups run at full load, where batches hide the cost of a record.
 */
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { SeededRandom } from "@quipu/core";
import { TemporaryDirectory } from "@quipu/processes";
import { startBareCluster } from "../bare-cluster.ts";
import { ConnectionPool, incrCommand } from "../fixed-rate.ts";
import { spread, type UndisturbedRounds, undisturbedRounds } from "../pairs.ts";
import { startCluster } from "../peers/quipu-cluster.ts";
import { type Peer, startEtcd } from "../peers/services.ts";
import { ownCpuSecondsOf, residentMegabytes } from "../process-usage.ts";
import { type BenchOptions, print, verdict, withRange } from "../report.ts";
import { prepareSlowSyncs } from "../slow-syncs.ts";
import { resume, suspend } from "../suspension.ts";

const connections = 60;
const keyCount = 100_000;
const slowSyncMs = 2;
/** The interval of checkpoints, so that every run has one. */
const secondsPerRun = 5;
/** Processes that were suspended first do what became due meanwhile, and may elect a leader. */
const leadInSeconds = 1;
/** After such trouble, Quipu stays alert for half a minute. V8 collects the garbage of the load within two minutes. */
const idleLeadInSeconds = 120;
/** The interval at which a log of one segment is scrubbed. That is the rarest periodic work. */
const idleSeconds = 120;
const warmUpPerSecond = 3000;
/** Quipu has far more code for V8 to compile than the bare program. */
const warmUpSeconds = { quipu: 60, bare: 5 };

/** The figures of all processes of a system together. */
interface Run {
  readonly cores: number;
  readonly megabytes: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
}

const columns = {
  cores: ["cores", 3],
  megabytes: ["memory, MB", 0],
  p50Ms: ["p50, ms", 2],
  p99Ms: ["p99, ms", 2],
} as const satisfies Record<keyof Run, readonly [title: string, digits: number]>;

/** The figures to print, each with the highest ratio that is our goal, if there is one. */
type Targets = readonly (readonly [figure: keyof Run, ratioMax?: number])[];

const latencyTargets: Targets = [
  ["p50Ms", 1.5],
  ["p99Ms", 2],
];

export async function benchmarkOrdinary(options: BenchOptions): Promise<void> {
  const { beside, scale } = options;
  const directory = new TemporaryDirectory("bench");
  const slowSyncs = prepareSlowSyncs(directory.path, slowSyncMs);
  const { environment } = slowSyncs;
  const peers: Peer[] = [];
  /** Only the system that is measured runs, so that none pays for the background work of another. */
  const suspended = (peer: Peer): Peer => {
    peers.push(peer);
    suspend(peer);
    return peer;
  };
  const warm = (peer: Peer, seconds: number) => measure(peer, warmUpPerSecond, seconds * scale);
  try {
    const quipu = suspended(await startCluster(3, undefined, 1, [], { environment }));
    const checkouts = [quipu];
    if (beside !== undefined) {
      const program = [path.resolve(beside, "node_modules/.bin/quipu")] as const;
      checkouts.push(suspended(await startCluster(3, undefined, 1, [], { program })));
    }
    const etcd = suspended(await startEtcd());
    const bare = suspended(await startBareCluster("inline", environment));
    const slowBare = suspended(await startBareCluster("pooled", environment));
    await Promise.all(checkouts.map((each) => warm(each, warmUpSeconds.quipu)));
    await warm(bare, warmUpSeconds.bare);

    print(`\n### Three nodes with ${connections} connections: median (range)\n`);
    print(
      "| load | metric | Quipu | baseline | its result | ratio | target | max. CPU steal, cores | rounds repeated |",
    );
    print("|---|---|--:|---|--:|--:|--:|--:|--:|");
    const idle = await idleTogether([...checkouts, etcd], options);
    if (beside !== undefined) printRows("idle", "the other checkout", idle, 1, [["cores"]]);
    printRows("idle", etcd.name, idle, checkouts.length, [["cores"]]);

    const compare = async (floor: Peer, perSecond: number, disk: string, targets: Targets): Promise<void> => {
      const rounds = await inTurns([quipu, floor], perSecond, options);
      printRows(`${perSecond.toLocaleString("en")} increments/s${disk}`, floor.name, rounds, 1, targets);
    };
    await compare(bare, 2000, "", [["cores"], ...latencyTargets]);
    await compare(bare, 200, "", [["cores", 1.5], ...latencyTargets, ["megabytes", 2]]);
    slowSyncs.begin();
    // With such a disk, Quipu moves its syncs to other threads. That code is still cold.
    for (const each of [quipu, slowBare]) await warm(each, warmUpSeconds.bare);
    for (const perSecond of [2000, 200]) {
      await compare(slowBare, perSecond, `, syncs ${slowSyncMs} ms slower`, [["cores"], ...latencyTargets]);
    }
  } finally {
    for (const peer of peers) {
      resume(peer);
      await peer.stop();
    }
    directory.remove();
  }
}

function inTurns(peers: readonly Peer[], perSecond: number, options: BenchOptions): Promise<UndisturbedRounds<Run>> {
  const runs = peers.map((peer) => () => measure(peer, perSecond, secondsPerRun * options.scale));
  return undisturbedRounds(options.pairs, runs);
}

/** Idle systems hardly disturb each other, but would need their long lead-in after each suspension. */
async function idleTogether(peers: readonly Peer[], { pairs, scale }: BenchOptions): Promise<UndisturbedRounds<Run>> {
  const idle = (peer: Peer): Promise<Run> => usageDuring(peer, () => pause(idleSeconds * scale * 1000, []));
  peers.forEach(resume);
  await pause(idleLeadInSeconds * scale * 1000);
  const measured = await undisturbedRounds(pairs, [() => Promise.all(peers.map(idle))]);
  peers.forEach(suspend);
  return { ...measured, rounds: measured.rounds.map((round) => round.flat()) };
}

const random = new SeededRandom(7);

/** Lets a suspended system run for one measurement. */
async function measure(peer: Peer, perSecond: number, seconds: number): Promise<Run> {
  resume(peer);
  const pool = new ConnectionPool(peer.ports, connections, () => incrCommand(`c:${random.below(keyCount)}`));
  try {
    await pool.run(perSecond, leadInSeconds);
    return await usageDuring(peer, () => pool.run(perSecond, seconds));
  } finally {
    pool.close();
    suspend(peer);
  }
}

/** `load` resolves to the sorted latencies of its requests. */
async function usageDuring(peer: Peer, load: () => Promise<ArrayLike<number>>): Promise<Run> {
  const [cpuSecondsBefore, startMs] = [ownCpuSecondsOf(peer.pids()), performance.now()];
  const latenciesMs = await load();
  const cores = (1000 * (ownCpuSecondsOf(peer.pids()) - cpuSecondsBefore)) / (performance.now() - startMs);
  const megabytes = (await Promise.all(peer.pids().map(residentMegabytes))).reduce((sum, each) => sum + each);
  const quantile = (share: number): number => latenciesMs[Math.floor(latenciesMs.length * share)] ?? Number.NaN;
  return { cores, megabytes, p50Ms: quantile(0.5), p99Ms: quantile(0.99) };
}

/** Compares the first run of each round with the one at the index `other`. */
function printRows(
  load: string,
  name: string,
  measured: UndisturbedRounds<Run>,
  other: number,
  targets: Targets,
): void {
  const { rounds, stolenCores, repeated } = measured;
  for (const [figure, ratioMax] of targets) {
    const [title, digits] = columns[figure];
    const of = (round: readonly Run[], at: number): number => round[at]?.[figure] ?? Number.NaN;
    const column = (at: number): string => withRange(spread(rounds.map((round) => of(round, at))), digits);
    const ratio = spread(rounds.map((round) => of(round, 0) / of(round, other)));
    const target = ratioMax === undefined ? "–" : verdict(ratio.median, ratioMax);
    const cells = [load, title, column(0), name, column(other), withRange(ratio, 2), target];
    print(`| ${cells.join(" | ")} | ${stolenCores.toFixed(2)} | ${repeated} |`);
  }
}
