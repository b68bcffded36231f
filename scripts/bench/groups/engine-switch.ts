/**
 * Group `engine-switch`: the time without a successful write while the log moves to another engine. One SDK client
 * counts meanwhile. At the end, its counter must equal the acknowledged increments.
 */
import { setTimeout as pause } from "node:timers/promises";
import { FailoverLoad } from "../failover-load.ts";
import { type Engine, type QuipuCluster, startCluster } from "../peers/quipu-cluster.ts";
import { type BenchOptions, print } from "../report.ts";

/** The number of switches between Raft and Multi-Paxos. */
const repetitions = 100;
/** Pause before and after each switch, so that the gap belongs to this switch. */
const quietMs = 500;

export async function benchmarkEngineSwitch({ nodes, scale }: BenchOptions): Promise<void> {
  if (nodes < 3) throw new Error("engine-switch needs a cluster: --nodes 3 or 5");
  const cluster = await startCluster(nodes);
  try {
    print(`\n### ${cluster.name}: time without a successful write in a switch, ms (one SDK client, 16 callers)\n`);
    print("| switch | times | p50 | p99 | maximum | target p99 |\n|---|--:|--:|--:|--:|--:|");
    const raft: Engine = { name: "raft" };
    const times = Math.max(2, Math.round(repetitions * scale));
    await alternate(cluster, raft, { name: "multi-paxos" }, times, "< 250");
  } finally {
    await cluster.stop();
  }
}

async function alternate(
  cluster: QuipuCluster,
  one: Engine,
  other: Engine,
  times: number,
  target: string,
): Promise<void> {
  const load = await FailoverLoad.start(cluster.ports, `switch:${one.name}-${other.name}`);
  const gapsMs = new Map<string, number[]>();
  const add = (name: string, gapMs: number): void => void gapsMs.set(name, [...(gapsMs.get(name) ?? []), gapMs]);
  for (let round = 0; round < times; round++) {
    // For comparison: the longest gap in the same time without a switch.
    load.mark();
    await pause(2 * quietMs);
    add(`nothing happens, on ${(round % 2 === 0 ? one : other).name}`, load.longestGapMs);
    const [from, to] = round % 2 === 0 ? [one, other] : [other, one];
    load.mark();
    await cluster.switchEngine(to);
    await pause(quietMs);
    add(`${from.name} → ${to.name}`, load.longestGapMs);
  }
  if (times % 2 === 1) await cluster.switchEngine(one);
  await load.stop();
  for (const [name, gaps] of gapsMs) {
    const sorted = gaps.toSorted((left, right) => left - right);
    const at = (share: number): string => (sorted[Math.ceil(share * sorted.length) - 1] ?? 0).toFixed(0);
    print(
      `| ${name} | ${sorted.length} | ${at(0.5)} | **${at(0.99)}** | ${at(1)} | ${name.startsWith("nothing") ? "" : target} |`,
    );
  }
}
