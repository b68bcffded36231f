/**
 * Group `growth`: the processor time of all nodes for one addition, as a cluster gets more nodes. One machine cannot
 * show more throughput, but this cost says whether more machines would.
 */
import { SeededRandom } from "@quipu/core";
import { slotCount } from "@quipu/routing";
import { openQuipu } from "../clients/quipu.ts";
import { openRedis } from "../clients/redis.ts";
import { interleaved } from "../pairs.ts";
import { type QuipuCluster, startCluster } from "../peers/quipu-cluster.ts";
import { cpuSecondsOf } from "../process-usage.ts";
import { type BenchOptions, print, withRange } from "../report.ts";

const callersPerNode = 64;
const keyCount = 100_000;
const secondsPerRun = 2;
/** Each node compiles its code for about ten seconds of processor time. Until then, an addition costs several times more. */
const warmUpSecondsPerNode = 8;
/** The planner measures for ten seconds after a split. A layout that lasts longer under load is its last. */
const steadySeconds = 12;
const planningSecondsMax = 240;

type Kind = "SDK" | "ioredis on any node";

export async function benchmarkGrowth(options: BenchOptions): Promise<void> {
  print("\n### Processor time of all nodes for one addition, in µs: median (range)\n");
  print("| client | cluster | µs | beside | µs | ratio | target |\n|---|---|--:|---|--:|--:|--:|");
  await withCluster(3, 1, (three) => withCluster(6, "planned", (six) => compare("SDK", six, three, 1.7, options)));
  await withCluster(3, 3, async (three) => {
    await withCluster(6, 6, async (six) => {
      await compare("SDK", six, three, 1.2, options);
      await compare("ioredis on any node", six, three, 1.5, options);
    });
    await withCluster(9, 9, (nine) => compare("SDK", nine, three, 1.3, options));
  });
}

/** Calls `use` with a cluster whose shards stay as they are. */
async function withCluster(
  nodes: number,
  shards: number | "planned",
  use: (cluster: QuipuCluster) => Promise<void>,
): Promise<void> {
  const cluster = await startCluster(nodes, undefined, shards === "planned" ? 1 : shards);
  try {
    if (shards === "planned") await loadUntilSteady(cluster);
    await cluster.settle(3);
    await use(cluster);
  } finally {
    await cluster.stop();
  }
}

async function loadUntilSteady(cluster: QuipuCluster): Promise<void> {
  // A cold cluster does too little for the planner to split anything.
  await microsecondsEach("SDK", cluster, cluster.names.length * warmUpSecondsPerNode);
  let before = "";
  for (let seconds = 0; seconds < planningSecondsMax; seconds += steadySeconds) {
    await microsecondsEach("SDK", cluster, steadySeconds);
    const layout = JSON.stringify(
      (await cluster.shards()).map(({ slots, replicas, leader }) => [slots, replicas, leader]),
    );
    if (layout === before) return;
    before = layout;
  }
  throw new Error(`the planner still changes the shards after ${planningSecondsMax} s`);
}

async function compare(
  kind: Kind,
  large: QuipuCluster,
  small: QuipuCluster,
  target: number,
  { pairs, scale }: BenchOptions,
): Promise<void> {
  for (const each of [large, small])
    await microsecondsEach(kind, each, each.names.length * warmUpSecondsPerNode * scale);
  const runOn = (cluster: QuipuCluster) => () => microsecondsEach(kind, cluster, secondsPerRun * scale);
  const { ours, theirs, ratio } = await interleaved(pairs, runOn(large), runOn(small));
  const figures = [await describe(large), withRange(ours, 1), await describe(small), withRange(theirs, 1)];
  print(
    `| ${kind} | ${figures.join(" | ")} | ${withRange(ratio, 2)} | ≤ ${target}${ratio.median > target ? ": **missed**" : ""} |`,
  );
}

/** Includes the largest share of the keys that a node leads, because a cluster in which one does all is cheap, too. */
async function describe(cluster: QuipuCluster): Promise<string> {
  const shards = await cluster.shards();
  const ledBy = (name: string): number =>
    shards
      .flatMap(({ leader, slots }) => (leader === name ? slots : []))
      .reduce((sum, { first, last }) => sum + last - first + 1, 0);
  const percent = Math.round((100 * Math.max(...cluster.names.map(ledBy))) / slotCount);
  return `nodes: ${cluster.names.length}, shards: ${shards.length}, busiest leader: ${percent} %`;
}

const random = new SeededRandom(7);

/** The callers run in this process, so that they stay warm from run to run. */
async function microsecondsEach(kind: Kind, cluster: QuipuCluster, seconds: number): Promise<number> {
  const { ports } = cluster;
  const clients = kind === "SDK" ? [await openQuipu(ports)] : ports.map((port) => openRedis([port]));
  const cpuSecondsBefore = await cpuSecondsOf(cluster.pids());
  const endMs = performance.now() + seconds * 1000;
  let additions = 0;
  const callers = clients.flatMap((client) =>
    Array.from({ length: (callersPerNode * ports.length) / clients.length }, async () => {
      for (; performance.now() < endMs; additions++) await client.increment(`c:${random.below(keyCount)}`);
    }),
  );
  try {
    await Promise.all(callers);
  } finally {
    for (const client of clients) await client.close();
  }
  return (((await cpuSecondsOf(cluster.pids())) - cpuSecondsBefore) * 1e6) / additions;
}
