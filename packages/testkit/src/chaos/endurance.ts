/**
 * An endurance run: the chaos test with a steady mixed load, while shards split and merge. In its first quarter any
 * process may be killed. After that the first node keeps running, so that a leak would show in its resources.
 * A memory run keeps that node from the start, and also measures its live memory.
 */
import type { LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { SeededRandom } from "@quipu/core";
import { delay } from "../delay.ts";
import type { ChaosCluster } from "./chaos-cluster.ts";
import { type ChaosOptions, type ChaosResult, runChaos } from "./chaos.ts";
import { drawFault, type Fault, type FaultContext, faultsOf, kill } from "./faults.ts";
import { Ledger, patienceMs } from "./ledger.ts";
import type { Admissions } from "./plan-ledger.ts";
import {
  problemOf,
  type Sample,
  sampleDatabase,
  sampleLiveMemory,
  sampleProcess,
  type Trend,
  trendsOf,
} from "./resources.ts";

export interface EnduranceResult extends ChaosResult {
  /** The average over the whole run, including its outages. */
  readonly requestsPerSecond: number;
  readonly admissions: Admissions;
  readonly trends: readonly Trend[];
}

/** Some calls make two requests, and most of those with leases make none. */
const callsPerSecond = 600;
const requestsPerSecondMin = 500;
const quietMs = 10_000;

export interface EnduranceOptions extends Omit<ChaosOptions, "series" | "loadOf" | "environment"> {
  /** Forced collections lower the resident memory, so other runs do without them. */
  readonly isMemoryRun: boolean;
}

export async function runEndurance(options: EnduranceOptions): Promise<EnduranceResult> {
  const samples: Sample[] = [];
  let ledger: Ledger | undefined;
  let startMs = 0;
  let requestsPerSecond = 0;
  function* series(cluster: ChaosCluster): Generator<Fault> {
    const random = new SeededRandom(options.seed + 2);
    const progress = (): number => (performance.now() - startMs) / (options.seconds * 1000);
    // Holds and idempotency keys would expire early on a shifted clock, and the ledger could not know.
    const all = faultsOf(cluster).filter(({ name }) => name !== "shifted clock");
    const others = cluster.nodes.length > 1 ? [killAnother] : [];
    const survivable = [...all.filter(({ endsProcesses }) => endsProcesses !== true), ...others];
    for (let round = 0; progress() < 1 && ledger?.problems.length === 0; round++) {
      const isWatched = progress() > 1 / 4;
      yield drawFault(random, isWatched || options.isMemoryRun ? survivable : all);
      // Two splits come first. Then splits and merges take turns.
      if (round % 2 === 0) yield round < 4 || round % 4 === 0 ? split : merge;
      // Each shard takes memory, so all these samples follow a merge.
      const measuresLive = options.isMemoryRun && round % 4 === 2;
      const run: Fault["run"] = (context) =>
        isWatched ? watch(context, samples, measuresLive, ledger) : delay(quietMs);
      yield { name: "no fault", weight: 0, run };
      // A problem may end the run after any fault.
      requestsPerSecond = Math.round(((ledger?.requests ?? 0) * 1000) / (performance.now() - startMs));
    }
  }
  const result = await runChaos({
    ...options,
    // By default, an ended hold or pass is remembered for an hour, so the state would grow until the end of the run.
    environment: { HOLD_RETENTION_MS: String(patienceMs) },
    series,
    loadOf(nodes, gaps) {
      startMs = performance.now();
      return (ledger = new Ledger(nodes, options.seed + 1, gaps, { callsPerSecond, seconds: options.seconds }));
    },
  });
  const trends = trendsOf(samples);
  const admissions = ledger?.admissions ?? { all: 0, leased: 0 };
  const problems = [
    ...new Set(result.problems),
    ...(requestsPerSecond < requestsPerSecondMin ? [`only ${requestsPerSecond} requests per second got a reply`] : []),
    ...(admissions.leased === 0 ? ["no request was admitted from a lease"] : []),
    ...trends.filter(({ isLevel }) => !isLevel).map(problemOf),
  ];
  return { ...result, problems, requestsPerSecond, admissions, trends };
}

const killAnother: Fault = {
  name: "kill a node",
  weight: 5,
  run: (context) =>
    kill(context, context.cluster.nodes.at(-1 - context.random.below(context.cluster.nodes.length - 1)) as LocalNode),
};

const split: Fault = {
  name: "split a shard",
  weight: 0,
  run: async ({ cluster, note }) => note(await cluster.ask({ type: "splitShard", shard: 0, slots: null })),
};

const merge: Fault = {
  name: "merge two shards",
  weight: 0,
  async run({ cluster, note }) {
    // The oldest shard has the most slots, so shard 0 never runs out of slots to split off.
    const [, shard] = await cluster.shards();
    note(await cluster.ask({ type: "mergeShards", shard, into: 0 }));
  },
};

/** Samples the first node, and the size of the datastore, once a second during a time without faults. */
async function watch(
  { cluster, note }: FaultContext,
  samples: Sample[],
  measuresLive: boolean,
  ledger: Ledger | undefined,
): Promise<void> {
  const { nodes, datastore } = cluster;
  const { server, dataDirectory } = nodes[0] as LocalNode;
  for (let ms = 0; ms < quietMs; ms += 1_000) {
    await delay(1_000);
    if (server.pid !== undefined && server.isRunning) samples.push(sampleProcess(server.pid, dataDirectory));
  }
  if (measuresLive) {
    const [sample, text] = await sampleLiveMemory(nodes[0] as LocalNode);
    samples.push(sample);
    // The state has the keys of the last ten minutes, so it grows if a busy machine becomes faster.
    note(`${text}; ${ledger?.requests} requests so far`);
  }
  if (datastore === undefined) return;
  samples.push(await sampleDatabase(datastore.endpoints[0] as string));
}
