/** Group `hand-overs`: a healthy cluster at full load must not take any of its nodes for sick. */
import { setTimeout as pause } from "node:timers/promises";
import type { NodeStatus } from "@quipu/cluster";
import { startPostgres } from "@quipu/processes";
import { fetchStatus } from "quipudb/admin/endpoint";
import { runLoad } from "../load-report.ts";
import { type QuipuCluster, startCluster } from "../peers/quipu-cluster.ts";
import { type BenchOptions, print } from "../report.ts";
import { nodeCount, systems } from "../sick/systems.ts";

/** Enough callers to keep the processors busy, and enough keys for checkpoints and compactions. */
const load = { client: "sdk", callers: 1024, keys: 100_000 } as const;
/** A node that steps aside stays there for seconds, so no such step falls between two looks. */
const lookPauseMs = 500;

export async function benchmarkHandOvers({ minutes, systems: names }: BenchOptions): Promise<void> {
  print(`\n### A healthy cluster at full load for ${minutes} minutes: the SDK with ${load.callers} callers\n`);
  print("| | increments per second | times a node became unready | leader changes | goal |\n|---|--:|--:|--:|--:|");
  for (const { name, title, missing } of systems) {
    if (name === "etcd" || names?.includes(name) === false) continue;
    if (missing() !== undefined) {
      print(`| ${title} | skipped: ${missing()} | | | |`);
      continue;
    }
    const postgres = name === "postgresql" ? await startPostgres() : undefined;
    const cluster = await startCluster(nodeCount, postgres && { name: "postgresql", ports: postgres.ports });
    try {
      print(`| ${title} | ${await measure(cluster, minutes)} |`);
    } finally {
      await cluster.stop();
      await postgres?.stop();
    }
  }
}

async function measure(cluster: QuipuCluster, minutes: number): Promise<string> {
  // The planner would split the busy shard and spread the leaders, which says nothing about health.
  await cluster.settle(nodeCount);
  const loaded = runLoad({ ...load, ports: cluster.ports, seconds: minutes * 60 });
  const [{ requestsPerSecond }, ...seen] = await Promise.all([
    loaded,
    ...cluster.httpUrls.map((url) => watch(url, loaded)),
  ]);
  const handOvers = Math.max(...seen.map((each) => each.handOvers));
  const unready = seen.reduce((sum, each) => sum + each.unready, 0);
  const verdict = handOvers === 0 ? "met" : "**missed**";
  return `${(requestsPerSecond / 1000).toFixed(1)}k | ${unready} | ${handOvers} | 0: ${verdict}`;
}

/** Counts what one node reports until the load ends. */
async function watch(url: string, loaded: Promise<unknown>): Promise<{ handOvers: number; unready: number }> {
  const ended = loaded.then(() => true);
  // In a datastore, the term is the position of the metadata, which grows with every checkpoint.
  const termOf = ({ cluster }: NodeStatus): number => (cluster?.datastore ? 0 : Number(cluster?.term ?? 0));
  const first = await fetchStatus(url, {});
  let [last, leader, changes, unready] = [first, first.cluster?.leader, 0, 0];
  while (!(await Promise.race([ended, pause(lookPauseMs, false)]))) {
    const status = await fetchStatus(url, {});
    const named = status.cluster?.leader ?? leader;
    if (named !== leader) changes += 1;
    if (last.ready && !status.ready) unready += 1;
    [last, leader] = [status, named];
  }
  // Terms also count a leadership that left and returned between two looks.
  return { handOvers: Math.max(changes, termOf(last) - termOf(first)), unready };
}
