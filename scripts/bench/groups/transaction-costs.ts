/**
 * Group `transaction-costs`: the cost of the commit protocols beside a transaction on one shard, and of a counter to
 * which every transaction adds. Latency with one caller, throughput and CPU time with 64.
 */
import { spread } from "../pairs.ts";
import { startCluster } from "../peers/quipu-cluster.ts";
import { type BenchOptions, print, thousands, withRange } from "../report.ts";
import { runTransfers, type TransferLoad, type TransferReport } from "../transfers/run-transfers.ts";

const shards = 12;
const secondsPerRun = 4;
const warmUpSeconds = 8;

interface NamedLoad extends Omit<TransferLoad, "client" | "peer"> {
  readonly name: string;
}

const loads: readonly NamedLoad[] = [
  { name: "one shard", tag: "{one}" },
  { name: "two shards, 2pc" },
  { name: "two shards, 3pc", protocol: "3pc" },
  { name: "two shards, 2pc, all pay into one account", isHot: true },
];

export async function benchmarkTransactionCosts({ nodes, pairs, scale }: BenchOptions): Promise<void> {
  const cluster = await startCluster(nodes, undefined, shards);
  const run = (load: NamedLoad, callers: number, seconds: number): Promise<TransferReport> =>
    runTransfers({ ...load, client: "sdk", peer: cluster, callers }, seconds * scale);
  try {
    // Compiling is not a cost per transfer.
    for (const load of loads) await run(load, 64, warmUpSeconds);
    const alone = new Map<string, TransferReport[]>(loads.map(({ name }) => [name, []]));
    const together = new Map<string, TransferReport[]>(loads.map(({ name }) => [name, []]));
    for (let pair = 0; pair < pairs; pair++) {
      for (const load of loads) {
        alone.get(load.name)?.push(await run(load, 1, secondsPerRun));
        together.get(load.name)?.push(await run(load, 64, secondsPerRun));
      }
    }
    print(`\n### What transfers cost on ${cluster.name}, ${shards} shards\n`);
    print("| | one caller: p50, ms | 64 callers: per s | CPU of all nodes, ms each |\n|---|--:|--:|--:|");
    for (const { name } of loads) {
      const p50 = spread((alone.get(name) ?? []).map(({ p50Ms }) => p50Ms));
      const rate = spread((together.get(name) ?? []).map(({ perSecond }) => perSecond));
      const cpu = spread((together.get(name) ?? []).map(({ cpuMsPerTransfer }) => cpuMsPerTransfer));
      print(`| ${name} | ${withRange(p50, 1)} | ${thousands(rate)} | ${withRange(cpu, 2)} |`);
    }
  } finally {
    await cluster.stop();
  }
}
