/**
 * Group `cluster-failover`: the time without a successful write when the leader or a follower is killed with SIGKILL,
 * or the leadership is transferred. One SDK client counts meanwhile. At the end, its counter must equal the
 * acknowledged increments.
 */
import { setTimeout as pause } from "node:timers/promises";
import { FailoverLoad } from "../failover-load.ts";
import { spread } from "../pairs.ts";
import { type QuipuCluster, startCluster } from "../peers/quipu-cluster.ts";
import { type BenchOptions, print } from "../report.ts";

/** The number of times that each event happens, for each of `--pairs`. */
const repetitions = 4;
/** Pause before each event, so that the gap belongs to this event. */
const quietMs = 1_000;
/** Measured time after an event, longer than the longest acceptable gap. */
const watchedMs = 4_000;

interface Event {
  readonly name: string;
  readonly target: string;
  /** Causes the event in a complete cluster, and returns a function that restores the cluster. */
  readonly strike: (cluster: QuipuCluster) => Promise<() => Promise<void>>;
}

const events: readonly Event[] = [
  // For comparison: the effect of a busy machine alone.
  { name: "nothing", target: "–", strike: () => Promise.resolve(() => Promise.resolve()) },
  {
    name: "leader killed with SIGKILL",
    target: "p50 ≤ 150, maximum < 3,000",
    strike: async (cluster) => await kill(cluster, await leaderOf(cluster)),
  },
  {
    name: "leader stopped with SIGTERM",
    target: "p50 ≤ 150",
    strike: async (cluster) => await kill(cluster, await leaderOf(cluster), "SIGTERM"),
  },
  {
    name: "planned transfer of leadership",
    target: "maximum < 100",
    strike: async (cluster) => {
      const from = await leaderOf(cluster);
      const [to = ""] = await cluster.followers();
      await cluster.transferLeadership(to, from);
      return async () => {
        const leader = await leaderOf(cluster);
        if (leader !== to) throw new Error(`the leadership should have gone from ${from} to ${to}, ${leader} has it`);
      };
    },
  },
  {
    name: "follower killed with SIGKILL",
    target: "maximum < 200",
    strike: async (cluster) => await kill(cluster, (await cluster.followers())[0] ?? ""),
  },
];

export async function benchmarkClusterFailover({ nodes, pairs, scale }: BenchOptions): Promise<void> {
  if (nodes < 3) throw new Error("cluster-failover needs a cluster: --nodes 3 or 5");
  const times = Math.max(1, Math.round(repetitions * pairs * scale));
  const cluster = await startCluster(nodes);
  try {
    print(`\n### ${cluster.name}: time without a successful write, ms (one SDK client, ${times} times each)\n`);
    print("| event | p50 | minimum–maximum | all | target |\n|---|--:|--:|---|--:|");
    for (const event of events) await repeat(cluster, event, times);
  } finally {
    await cluster.stop();
  }
}

async function repeat(cluster: QuipuCluster, { name, target, strike }: Event, times: number): Promise<void> {
  const load = await FailoverLoad.start(cluster.ports, `failover:${name.replaceAll(" ", "-")}`);
  const gapsMs: number[] = [];
  for (let round = 0; round < times; round++) {
    await cluster.untilWhole();
    await pause(quietMs);
    load.mark();
    const restore = await strike(cluster);
    await pause(watchedMs);
    gapsMs.push(load.longestGapMs);
    await restore();
  }
  await cluster.untilWhole();
  await load.stop();
  const { minimum, median, maximum } = spread(gapsMs);
  const all = gapsMs.map((gapMs) => gapMs.toFixed(0)).join(" ");
  print(`| ${name} | **${median.toFixed(0)}** | ${minimum.toFixed(0)}–${maximum.toFixed(0)} | ${all} | ${target} |`);
}

async function kill(cluster: QuipuCluster, name: string, signal?: "SIGTERM"): Promise<() => Promise<void>> {
  await cluster.kill(name, signal);
  return () => cluster.start(name);
}

async function leaderOf(cluster: QuipuCluster): Promise<string> {
  const leader = await cluster.leader();
  if (leader === undefined) throw new Error("the nodes do not agree on a leader");
  return leader;
}
