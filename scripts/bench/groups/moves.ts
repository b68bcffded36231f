/**
 * Group `moves`: the cost of moving a shard with a million counters, and the time until a new node has its share of
 * the work.
 */
import { setTimeout as pause } from "node:timers/promises";
import { LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { TemporaryDirectory } from "@quipu/processes";
import { type Client, connect } from "quipudb-client";
import { spread } from "../pairs.ts";
import { quipuAddress, startCluster } from "../peers/quipu-cluster.ts";
import { type BenchOptions, print, withRange } from "../report.ts";
import { type Latencies, SteadyLoad } from "../steady-load.ts";

const countersMoved = 1_000_000;
/** Counters that are written at the same time while a cluster is filled. */
const batch = 10_000;
/** The duration of the load without a move. */
const calmMs = 5_000;
const shardsToShare = 16;
/** The cluster counts as balanced if each node is within this share of the average. */
const evenShare = 0.2;
const joinMsMax = 300_000;
const pollMs = 50;

export async function benchmarkMoves(options: BenchOptions): Promise<void> {
  await benchmarkMove(options);
  await benchmarkJoin(options);
}

async function benchmarkMove({ pairs, scale }: BenchOptions): Promise<void> {
  const counters = Math.round(countersMoved * scale);
  const cluster = await startCluster(4, undefined, 2);
  try {
    await cluster.moveShard(1, ["n1", "n2", "n3"]);
    // Pause the planner, which would otherwise split off the busy slot and move that.
    await cluster.settle(3);
    const client = await connect(quipuAddress(cluster.ports), { requestTimeoutMs: 60_000 });
    // All counters have the same slot, which is in shard 1.
    await fill(client, counters, (number) => `{a}${number}`);
    const seconds: number[] = [];
    const loads = [new SteadyLoad(client, "{a}moved"), new SteadyLoad(client, "{b}stays")] as const;
    const calm = loads.map((): Latencies[] => []);
    const moving = loads.map((): Latencies[] => []);
    const note = (to: readonly Latencies[][]): void => loads.forEach((load, at) => to[at]?.push(load.take()));
    // Wait until the checkpoints of the new counters are done.
    await pause(3 * calmMs);
    for (let round = 0; round < pairs; round++) {
      loads.forEach((load) => load.take());
      await pause(calmMs);
      note(calm);
      const startMs = performance.now();
      await cluster.moveShard(1, round % 2 === 0 ? ["n2", "n3", "n4"] : ["n1", "n2", "n3"]);
      seconds.push((performance.now() - startMs) / 1000);
      note(moving);
    }
    await Promise.all(loads.map((load) => load.stop()));
    await client.close();
    print(`\n### A shard with ${counters} counters gets another replica, and gives one up: median (range)\n`);
    print(`It takes ${withRange(spread(seconds), 1)} s.\n`);
    print(
      "| counter | per s before | per s during the move | p99 before, ms | p99 during the move, ms |\n|---|--:|--:|--:|--:|",
    );
    for (const [at, name] of ["in the shard that moves", "in another shard"].entries()) {
      const of = (samples: readonly Latencies[] | undefined, field: keyof Latencies, digits: number): string =>
        withRange(spread((samples ?? []).map((sample) => sample[field])), digits);
      const rates = [of(calm[at], "perSecond", 0), of(moving[at], "perSecond", 0)];
      print(`| ${name} | ${[...rates, of(calm[at], "p99Ms", 1), of(moving[at], "p99Ms", 1)].join(" | ")} |`);
    }
  } finally {
    await cluster.stop();
  }
}

async function benchmarkJoin({ pairs }: BenchOptions): Promise<void> {
  const seconds: number[] = [];
  for (let round = 0; round < pairs; round++) seconds.push(await secondsToEven());
  const what = `a fourth node joins, until all have within ${100 * evenShare} % of the average replicas`;
  print(`\n### ${shardsToShare} shards: ${what}\n\n${withRange(spread(seconds), 1)} s: median (range)`);
}

async function secondsToEven(): Promise<number> {
  const directory = new TemporaryDirectory("bench");
  const extraArguments = ["--shards", String(shardsToShare), "--log-level", "warn"];
  const cluster = await LocalCluster.start({ directory: directory.path, nodes: 3, extraArguments });
  const client = await connect(cluster.url, { requestTimeoutMs: 60_000 });
  const load = new SteadyLoad(client, "counter", 1_000);
  try {
    await pause(calmMs);
    const joiner = await cluster.prepareJoiner();
    const startMs = performance.now();
    await joiner.server.restart();
    while (!(await isEven(cluster))) {
      if (performance.now() - startMs > joinMsMax) throw new Error(`not even after ${joinMsMax} ms`);
      await pause(pollMs);
    }
    return (performance.now() - startMs) / 1000;
  } finally {
    await load.stop();
    await client.close();
    await cluster.stop("SIGKILL");
    directory.remove();
  }
}

/** True if all shards but the first are placed, and no node has many more of them than the others. */
async function isEven(cluster: LocalCluster): Promise<boolean> {
  const found = (await cluster.status())?.cluster;
  if (found === null || found === undefined) return false;
  const placed = found.shards.filter(({ shard }) => shard !== 0);
  if (placed.some(({ move, replicas }) => move !== null || replicas.length === found.nodes.length)) return false;
  const counts = cluster.nodes.map(({ name }) => placed.filter(({ replicas }) => replicas.includes(name)).length);
  const average = counts.reduce((sum, count) => sum + count, 0) / counts.length;
  return counts.every((count) => Math.abs(count - average) <= evenShare * average);
}

/** Adds one to each counter. */
export async function fill(client: Client, count: number, nameOf: (number: number) => string): Promise<void> {
  for (let from = 0; from < count; from += batch) {
    const numbers = Array.from({ length: Math.min(batch, count - from) }, (_, i) => from + i);
    await Promise.all(numbers.map((number) => client.counter(nameOf(number)).add(1)));
  }
}
