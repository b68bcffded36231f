/**
 * Group `forwarding`: increments through a node without a replica of the shard, compared with increments through nodes
 * that have one. CPU time is measured for the node that clients use, and for all other nodes together.
 */
import { runLoad } from "../load-report.ts";
import { spread } from "../pairs.ts";
import { type QuipuCluster, startCluster } from "../peers/quipu-cluster.ts";
import { cpuSecondsOf } from "../process-usage.ts";
import { type BenchOptions, print, withRange } from "../report.ts";

const secondsPerRun = 3;
const loads = [
  { callers: 1, keys: 1 },
  { callers: 64, keys: 1 },
  { callers: 64, keys: 1000 },
] as const;
/** All keys are in the second of two shards. */
const prefix = "{a}";

interface Sample {
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly nodeMs: number;
  readonly othersMs: number;
}

export async function benchmarkForwarding({ pairs, scale }: BenchOptions): Promise<void> {
  const cluster = await startCluster(4, undefined, 2);
  try {
    await cluster.moveShard(1, ["n1", "n2", "n3"]);
    const entryNodes = [
      { name: "n1", what: "leader" },
      { name: "n2", what: "replica" },
      { name: "n4", what: "no replica" },
    ];
    print("\n### Forwarded increments: median (range)\n");
    print(
      "| callers, counters | through a node with | per s | p50, ms | CPU of this node, ms per 1,000 | of the others |",
    );
    print("|---|---|--:|--:|--:|--:|");
    for (const load of loads) {
      const samples = entryNodes.map((): Sample[] => []);
      // The variants take turns, so that all have the same conditions. The first round is a warm-up.
      for (let round = 0; round <= pairs; round++) {
        for (const [at, { name }] of entryNodes.entries()) {
          const sample = await measure(cluster, name, load, secondsPerRun * scale);
          if (round > 0) samples[at]?.push(sample);
        }
      }
      for (const [at, { what }] of entryNodes.entries()) {
        const of = (field: keyof Sample, digits: number): string =>
          withRange(spread((samples[at] ?? []).map((sample) => sample[field])), digits);
        const figures = [of("perSecond", 0), of("p50Ms", 2), of("nodeMs", 0), of("othersMs", 0)];
        print(`| ${load.callers}, ${load.keys} | ${what} | ${figures.join(" | ")} |`);
      }
    }
  } finally {
    await cluster.stop();
  }
}

async function measure(
  cluster: QuipuCluster,
  name: string,
  load: (typeof loads)[number],
  seconds: number,
): Promise<Sample> {
  const node = cluster.pid(name);
  const others = cluster.pids().filter((pid) => pid !== node);
  const before = [await cpuSecondsOf([node]), await cpuSecondsOf(others)] as const;
  const report = await runLoad({ client: "ioredis", ports: [cluster.port(name)], ...load, prefix, seconds });
  const after = [await cpuSecondsOf([node]), await cpuSecondsOf(others)] as const;
  // CPU seconds per million are milliseconds per thousand.
  const perThousand = (at: 0 | 1): number => (after[at] - before[at]) / (report.acknowledged / 1e6);
  return { perSecond: report.requestsPerSecond, p50Ms: report.p50Ms, nodeMs: perThousand(0), othersMs: perThousand(1) };
}
