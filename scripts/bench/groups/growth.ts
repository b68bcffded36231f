/**
 * Groups `growth` and `growth-planned`: the processor time of all nodes for one addition, as a cluster gets more nodes. One machine cannot
 * show more throughput, but this cost says whether more machines would.
 */
import { SeededRandom } from "@quipu/core";
import { slotCount } from "@quipu/routing";
import { openBare, startBareCluster } from "../bare-cluster.ts";
import type { CountingClient } from "../clients/counting-client.ts";
import { openQuipu } from "../clients/quipu.ts";
import { openRedis } from "../clients/redis.ts";
import { interleaved, spread } from "../pairs.ts";
import { type QuipuCluster, startCluster } from "../peers/quipu-cluster.ts";
import { startRedisWithReplicas } from "../peers/services.ts";
import { cpuSecondsOf } from "../process-usage.ts";
import { type BenchOptions, print, verdict, withRange } from "../report.ts";
import { measureWindow } from "../scale/window.ts";

const callersPerNode = 64;
const keyCount = 100_000;
/** The interval of checkpoints, so that every run has one. Such long runs leave time for few pairs. */
const secondsPerRun = 5;
const pairsMax = 3;
/** Each node compiles its code for about ten seconds of processor time. Until then, an addition costs several times more. */
const warmUpSecondsPerNode = 15;
/** The planner measures for ten seconds after a split. A layout that lasts longer under load is its last. */
const steadySeconds = 12;
const planningSecondsMax = 240;

type Kind = "SDK" | "ioredis on any node";

export async function benchmarkGrowth(options: BenchOptions): Promise<void> {
  printHead();
  await withCluster(3, "one each", options, async (three) => {
    // Clusters that share only the machine grow perfectly. So their ratios are the floors of those of six and nine nodes.
    await withCluster(3, "one each", options, async (second) => {
      await compare("SDK", [three, second], three, undefined, options);
      await withCluster(3, "one each", options, (third) =>
        compare("SDK", [three, second, third], three, undefined, options),
      );
      // Only the code that forwards is still cold.
      for (const each of [three, second]) await warmUp("ioredis on any node", each, options.scale / 2);
      // With six shards, a node's record for each has half the commands. So it has with half the callers.
      await compare("ioredis on any node", [three, second], three, undefined, options, callersPerNode / 2);
      await withCluster(6, "one each", options, async (six) => {
        await compare("SDK", [six], three, 1.2, options);
        await compare("SDK", [six], [three, second], 1.1, options);
        await warmUp("ioredis on any node", six, options.scale / 2);
        await compare("ioredis on any node", [six], three, 1.5, options);
        await compareRecords(six, three, options);
      });
    });
    await withCluster(9, "one each", options, (nine) => compare("SDK", [nine], three, 1.3, options));
  });
}

export async function benchmarkPlannedGrowth(options: BenchOptions): Promise<void> {
  await withCluster(3, "one", options, async (three) => {
    await compareOneCaller(three, options);
    printHead();
    // If no node of six leads more than a quarter, its records have at most half the commands of these three nodes.
    await compare("SDK", [three], three, undefined, options, callersPerNode / 2);
    // The same, with six nodes on the machine.
    await withCluster(3, "one", options, (second) =>
      compare("SDK", [three, second], three, undefined, options, callersPerNode / 2),
    );
    await withCluster(6, "planned", options, (six) => compare("SDK", [six], three, 1.7, options));
  });
}

function printHead(): void {
  print("\n### Processor time of all nodes for one addition, in µs: median (range)\n");
  print("| client | cluster | µs | beside | µs | ratio | target |\n|---|---|--:|---|--:|--:|--:|");
}

/** Calls `use` with a warm cluster whose shards stay as they are. */
async function withCluster(
  nodes: number,
  shards: "one" | "one each" | "planned",
  { scale }: BenchOptions,
  use: (cluster: QuipuCluster) => Promise<void>,
): Promise<void> {
  const cluster = await startCluster(nodes);
  try {
    if (shards === "one each") await cluster.giveEachNodeAShard();
    await warmUp("SDK", cluster, scale);
    if (shards === "planned") await loadUntilSteady(cluster);
    await cluster.settle(3);
    await use(cluster);
  } finally {
    await cluster.stop();
  }
}

async function warmUp(kind: Kind, cluster: QuipuCluster, scale: number): Promise<void> {
  await microsecondsEach(kind, cluster, cluster.names.length * warmUpSecondsPerNode * scale);
}

async function loadUntilSteady(cluster: QuipuCluster): Promise<void> {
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

/** The clusters of `large` are loaded at the same time, with `callers` for each node. */
async function compare(
  kind: Kind,
  large: readonly [QuipuCluster, ...QuipuCluster[]],
  small: QuipuCluster | readonly [QuipuCluster, ...QuipuCluster[]],
  target: number | undefined,
  { pairs, scale }: BenchOptions,
  callers: number = callersPerNode,
): Promise<void> {
  const runOn = (clusters: readonly QuipuCluster[], count?: number) => async () =>
    spread(await Promise.all(clusters.map((each) => microsecondsEach(kind, each, secondsPerRun * scale, count))))
      .median;
  const base = "ports" in small ? ([small] as const) : small;
  const { ours, theirs, ratio } = await interleaved(Math.min(pairs, pairsMax), runOn(large, callers), runOn(base));
  const what = await describeAll(large);
  const name = callers === callersPerNode ? what : `${what}, ${callers} callers for each node`;
  const figures = [name, withRange(ours, 1), await describeAll(base), withRange(theirs, 1), withRange(ratio, 2)];
  print(`| ${kind} | ${figures.join(" | ")} | ${target === undefined ? "–" : verdict(ratio.median, target)} |`);
}

/** Prints a row with the records for 1,000 additions in the place of the times. Each record is applied by three replicas. */
async function compareRecords(large: QuipuCluster, small: QuipuCluster, { pairs, scale }: BenchOptions): Promise<void> {
  const countOn = (cluster: QuipuCluster) => async (): Promise<number> => {
    const seconds = secondsPerRun * scale;
    const [{ recordsApplied, commands }] = await Promise.all([
      measureWindow(cluster, { callers: 0, keys: 0 }, seconds / 2),
      microsecondsEach("ioredis on any node", cluster, seconds),
    ]);
    return (1000 * recordsApplied) / 3 / commands;
  };
  const { ours, theirs, ratio } = await interleaved(Math.min(pairs, pairsMax), countOn(large), countOn(small));
  const figures = [await describe(large), withRange(ours, 1), await describe(small), withRange(theirs, 1)];
  const judged = [withRange(ratio, 2), verdict(ratio.median, 1.2)];
  print(`| ioredis on any node: records for 1,000 additions, not µs | ${[...figures, ...judged].join(" | ")} |`);
}

async function describeAll(clusters: readonly [QuipuCluster, ...QuipuCluster[]]): Promise<string> {
  return clusters.length > 1 ? `${clusters.length} separate clusters at once` : await describe(clusters[0]);
}

async function compareOneCaller(three: QuipuCluster, { pairs, scale }: BenchOptions): Promise<void> {
  const [redis, bare] = [await startRedisWithReplicas(0), await startBareCluster()];
  const row = async (what: string, open: () => Promise<OneCaller> | OneCaller, target?: number): Promise<void> => {
    const { ours, theirs, ratio } = await interleaved(
      pairs,
      async () => medianMs(await open(), 2 * scale),
      () => medianMs(openRedis(redis.ports), scale / 2),
    );
    const figures = [ours, theirs, ratio].map((each) => withRange(each, 2)).join(" | ");
    print(`| ${what} | ${figures} | ${target === undefined ? "–" : verdict(ratio.median, target)} |`);
  };
  try {
    print("\n### One caller, p50 in ms: median (range)\n");
    print("| three processes | ms | one Redis with fsync | ratio | target |\n|---|--:|--:|--:|--:|");
    await row("Quipu", () => openQuipu(three.ports), 2.5);
    await row("the floor: they only pass bytes on and sync them", () => openBare(bare.ports));
  } finally {
    await bare.stop();
    await redis.stop();
  }
}

type OneCaller = Pick<CountingClient, "increment" | "close">;

/** Closes the client afterwards. */
async function medianMs(client: OneCaller, seconds: number): Promise<number> {
  const timesMs: number[] = [];
  try {
    for (const endMs = performance.now() + seconds * 1000; performance.now() < endMs;) {
      const startMs = performance.now();
      await client.increment("alone");
      timesMs.push(performance.now() - startMs);
    }
  } finally {
    await client.close();
  }
  return spread(timesMs).median;
}

/** Includes the largest share of the keys that a node leads, because a cluster in which one does all is cheap, too. */
export async function describe(cluster: QuipuCluster): Promise<string> {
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
async function microsecondsEach(
  kind: Kind,
  cluster: QuipuCluster,
  seconds: number,
  callersEach: number = callersPerNode,
): Promise<number> {
  const { ports } = cluster;
  const clients = kind === "SDK" ? [await openQuipu(ports)] : ports.map((port) => openRedis([port]));
  const cpuSecondsBefore = await cpuSecondsOf(cluster.pids());
  const endMs = performance.now() + seconds * 1000;
  let additions = 0;
  const callers = clients.flatMap((client) =>
    Array.from({ length: (callersEach * ports.length) / clients.length }, async () => {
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
