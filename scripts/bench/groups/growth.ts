/**
 * Groups `growth` and `growth-datastore`: three nodes grow to nine under load, and are then compared with three separate
 * clusters. Those share nothing but the machine, so they show the most that nine nodes can do on it.
 */
import { setTimeout as pause } from "node:timers/promises";
import { SeededRandom } from "@quipu/core";
import { type Checkout, checkoutsOf } from "../checkouts.ts";
import type { CountingClient } from "../clients/counting-client.ts";
import { openQuipu } from "../clients/quipu.ts";
import { openRedis } from "../clients/redis.ts";
import { interleaved, spread } from "../pairs.ts";
import { type Engine, type QuipuCluster, startCluster } from "../peers/quipu-cluster.ts";
import { startPostgresWithReplica } from "../peers/services.ts";
import { type BenchOptions, heading, print, row } from "../report.ts";

const smallNodes = 3;
const largeNodes = 9;
const callersPerNode = 128;
/** With the same keys for all, the nodes of a larger cluster would have smaller tables and checkpoints. */
const keysPerNode = 10_000;
/** Until V8 has compiled a node's code, an addition costs several times more. All nodes share the cores for that. */
const warmUpSecondsPerNode = 7;
/** The nine nodes have run only since they joined, and have been idle while the separate clusters warmed up. */
const rewarmSeconds = 120;
/** With plain clients, only the code that forwards is still cold. */
const forwardingWarmUpSeconds = 10;
/** The interval of checkpoints, so that every run has one. */
const secondsPerRun = 5;
/** New connections first find the leaders. */
const leadInSeconds = 1;
/** `--scale` doesn't shorten this, because the planner keeps its pace too. */
const windowSeconds = 15;
/** The planner measures for ten seconds after a step. A layout that lasts for two windows is its last. */
const steadySeconds = 2 * windowSeconds;
const growthSecondsMax = 600;

type Kind = "SDK" | "plain Redis clients on any node";

/** Starts three nodes with this many shards. */
type Start = (shards: number) => Promise<QuipuCluster>;

export function benchmarkGrowth(options: BenchOptions): Promise<void> {
  return measureCheckouts("built-in replication", () => undefined, options);
}

export async function benchmarkDatastoreGrowth(options: BenchOptions): Promise<void> {
  const postgres = await startPostgresWithReplica();
  let schemas = 0;
  const nextEngine = (): Engine => ({ name: "postgresql", ports: postgres.ports, schema: `quipu${schemas++}` });
  try {
    await measureCheckouts("PostgreSQL", nextEngine, options);
  } finally {
    await postgres.stop();
  }
}

/** One checkout follows the other, because each has 18 nodes, and its own control. */
async function measureCheckouts(
  log: string,
  nextEngine: () => Engine | undefined,
  options: BenchOptions,
): Promise<void> {
  for (const checkout of checkoutsOf(options)) {
    const clusters: QuipuCluster[] = [];
    const start: Start = async (shards) => {
      const cluster = await startCluster(smallNodes, nextEngine(), shards, [], checkout.launch);
      clusters.push(cluster);
      return cluster;
    };
    try {
      await measure(start, log, checkout, options);
    } finally {
      for (const cluster of clusters) await cluster.stop();
    }
  }
}

async function measure(start: Start, log: string, { suffix }: Checkout, options: BenchOptions): Promise<void> {
  const { pairs, scale } = options;
  const large = await start(largeNodes);
  const rates = await growUnderLoad(large);
  heading(`Three nodes grow to nine under load, using ${log}${suffix}`, "afterward");
  printGrowth(rates);
  print(`\nThe last step came after ${rates.length - steadySeconds} s. ${await describe(large)}`);

  const separate: QuipuCluster[] = [];
  while (separate.length < largeNodes / smallNodes) separate.push(await start(smallNodes));
  await rateOf("SDK", separate, largeNodes * warmUpSecondsPerNode * scale);
  // The planner would take the pauses between the runs for a lack of load.
  for (const cluster of [large, ...separate]) await cluster.pausePlanner();
  await rateOf("SDK", [large], rewarmSeconds * scale);
  await rateOf("SDK", separate, secondsPerRun * scale);

  const compare = async (kind: Kind, target: string): Promise<void> => {
    const run = (clusters: readonly QuipuCluster[]) => () => rateOf(kind, clusters, secondsPerRun * scale);
    row(kind, await interleaved(pairs, run([large]), run(separate)), target);
  };
  heading(`Nine nodes, using ${log}${suffix}`, "three separate clusters");
  await compare("SDK", "≥ 0.9");
  for (const clusters of [[large], separate])
    await rateOf("plain Redis clients on any node", clusters, forwardingWarmUpSeconds * scale);
  await compare("plain Redis clients on any node", "≥ 0.6");
}

/**
 * Adds nodes to a warm cluster, under the load for all of them. Resolves to the rate in each second, from the start of the
 * new nodes until the shards have stayed in their places for `steadySeconds`.
 */
async function growUnderLoad(cluster: QuipuCluster): Promise<readonly number[]> {
  const load = new Load([
    { client: await openQuipu(cluster.ports), nodes: largeNodes, keys: largeNodes * keysPerNode },
  ]);
  const rates: number[] = [];
  let isSteady = false;
  const sample = async (): Promise<void> => {
    while (!isSteady) rates.push(await load.rateDuring(1));
  };
  const grow = async (): Promise<void> => {
    try {
      await cluster.addNodes(largeNodes - smallNodes);
      await untilSteady(cluster);
    } finally {
      isSteady = true;
    }
  };
  try {
    await untilSteady(cluster);
    await Promise.all([sample(), grow()]);
    return rates;
  } finally {
    isSteady = true;
    await load.stop();
  }
}

/** Waits until every node has a part of the shards, and no shard has changed its slots or replicas for `steadySeconds`. */
async function untilSteady(cluster: QuipuCluster): Promise<void> {
  const deadlineMs = performance.now() + 1_000 * growthSecondsMax;
  let before = "";
  let sinceMs = performance.now();
  while (performance.now() < deadlineMs) {
    const shards = await cluster.shards();
    // The first shard stays on all nodes.
    const placed = shards.filter(({ shard }) => shard !== 0);
    const isSpread =
      placed.every(({ replicas }) => replicas.length <= smallNodes) &&
      cluster.names.every((name) => placed.some(({ replicas }) => replicas.includes(name)));
    const isChanging = shards.some(({ move, split, merge }) => (move ?? split ?? merge) !== null);
    const layout = JSON.stringify(shards.map(({ slots, replicas }) => [slots, replicas]));
    if (!isSpread || isChanging || layout !== before) sinceMs = performance.now();
    else if (performance.now() - sinceMs >= 1_000 * steadySeconds) return;
    before = layout;
    await pause(1_000);
  }
  throw new Error(`the shards are not spread over all nodes after ${growthSecondsMax} s. ${await describe(cluster)}`);
}

function printGrowth(rates: readonly number[]): void {
  const meanFrom = (first: number): number =>
    rates.slice(first, first + windowSeconds).reduce((sum, rate) => sum + rate) / windowSeconds;
  const means = Array.from({ length: rates.length - windowSeconds + 1 }, (_, first) => meanFrom(first));
  const worst = Math.min(...means);
  const afterward = means.at(-1) ?? Number.NaN;
  const summary = { ours: spread([worst]), theirs: spread([afterward]), ratio: spread([worst / afterward]) };
  row(`SDK, the worst ${windowSeconds} s, from second ${means.indexOf(worst)}`, summary, "≥ 0.6");
}

/** A cluster in which few nodes do all the work is fast on one machine too, so the reader must see the layout. */
async function describe(cluster: QuipuCluster): Promise<string> {
  const shards = await cluster.shards();
  const leaders = new Set(shards.map(({ leader }) => leader));
  return `There are ${shards.length} shards, led by ${leaders.size} nodes.`;
}

/** Loads the clusters at the same time, and resolves to their additions per second together. */
async function rateOf(kind: Kind, clusters: readonly QuipuCluster[], seconds: number): Promise<number> {
  const targets: Target[] = [];
  for (const { ports } of clusters) {
    const keys = keysPerNode * ports.length;
    if (kind === "SDK") targets.push({ client: await openQuipu(ports), nodes: ports.length, keys });
    else targets.push(...ports.map((port) => ({ client: openRedis([port]), nodes: 1, keys })));
  }
  const load = new Load(targets);
  try {
    await load.rateDuring(leadInSeconds);
    return await load.rateDuring(seconds);
  } finally {
    await load.stop();
  }
}

/** A client, which gets the callers of this many nodes. */
interface Target {
  readonly client: CountingClient;
  readonly nodes: number;
  readonly keys: number;
}

/** Callers that add to random counters without a pause. They run in this process, so they stay warm from run to run. */
class Load {
  readonly #targets: readonly Target[];
  readonly #callers: Promise<unknown>;
  readonly #random = new SeededRandom(7);
  #additions = 0;
  #isStopping = false;

  constructor(targets: readonly Target[]) {
    this.#targets = targets;
    const callers = targets.flatMap((target) =>
      Array.from({ length: callersPerNode * target.nodes }, () => this.#call(target)),
    );
    this.#callers = Promise.all(callers);
  }

  /** Resolves to the additions per second. Rejects as soon as one fails. */
  async rateDuring(seconds: number): Promise<number> {
    const before = this.#additions;
    const startMs = performance.now();
    await Promise.race([pause(1_000 * seconds), this.#callers]);
    return (1_000 * (this.#additions - before)) / (performance.now() - startMs);
  }

  /** Closes the clients too. */
  async stop(): Promise<void> {
    this.#isStopping = true;
    try {
      await this.#callers;
    } finally {
      for (const { client } of this.#targets) await client.close();
    }
  }

  async #call({ client, keys }: Target): Promise<void> {
    while (!this.#isStopping) {
      await client.increment(`c:${this.#random.below(keys)}`);
      this.#additions++;
    }
  }
}
