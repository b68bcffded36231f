/**
 * Group `scale`: clusters of one, three and five processes beside what the model of docs/scale.md predicts for them. All of a cluster shares the two
 * cores of this machine, so more nodes are slower here; the question is whether the model knows by how much.
 *
 * The model gets its costs in the same run, from one, three and four nodes with other numbers of callers. It has never seen five nodes.
 */
import { tmpdir } from "node:os";
import { runModelCluster } from "@quipu/simulator";
import { type Spread, spread } from "../pairs.ts";
import { type QuipuCluster, startCluster } from "../peers/quipu-cluster.ts";
import { type BenchOptions, print, thousands, withRange } from "../report.ts";
import { calibrate, type Calibration, replicasPerShard, type Samples } from "../scale/calibration.ts";
import { measureWindow, type Window } from "../scale/window.ts";

const shards = 12;
const replicas = 3;
const keys = 10_000;
const cores = 2;
const compared: readonly number[] = [1, 3, 5];
/** Callers of the loads that are predicted; the same number for each node. */
const predicted = [60, 180, 480] as const;
/** By number of nodes: callers of the loads that give the costs. With 0, the cluster is idle. */
const calibrating = new Map<number, readonly number[]>([
  [1, [1, 15, 120, 300, 0]],
  [3, [90, 300, 720, 0]],
  [4, [92, 300]],
  [5, []],
]);
const secondsPerRun = 1.5;
/** V8 needs that long to compile what matters, and all nodes do it on the same cores. Before, a cluster does a third of what it can. */
const warmUpSecondsPerNode = 25;
/** With more, the machine was not free for the test. */
const othersShareMax = 0.05;

/** By number of callers, one for each round. */
type Windows = Map<number, Window[]>;

export async function benchmarkScale(options: BenchOptions): Promise<void> {
  const measured = await measureClusters(options);
  const samplesOf = (nodes: number): Samples => {
    const of = (callers: number): readonly Window[] => measured.get(nodes)?.get(callers) ?? [];
    return { idle: of(0), loaded: (calibrating.get(nodes) ?? []).filter((callers) => callers > 0).flatMap(of) };
  };
  const calibration = calibrate(samplesOf, { cores, shards });
  const costs = Object.entries(calibration.costs).map(([name, us]) => `${name} ${Number(us).toFixed(0)}`);
  print(`\n### ${compared.join(", ")} nodes on ${cores} cores, ${shards} shards, data in ${tmpdir()}\n`);
  print(`Costs: ${costs.join(", ")}\n`);
  print("| callers | nodes | per s | model | of one node | model | records for an addition | model | used by others |");
  print(`|${"--:|".repeat(9)}`);
  for (const callers of predicted) report(callers, measured, calibration);
}

/** By number of nodes. The clusters take turns, so that all have the same conditions; the others are suspended meanwhile. */
async function measureClusters({ pairs, scale }: BenchOptions): Promise<ReadonlyMap<number, Windows>> {
  const clusters = new Map<number, QuipuCluster>();
  const measured = new Map<number, Windows>([...calibrating.keys()].map((nodes) => [nodes, new Map()]));
  try {
    for (const nodes of calibrating.keys()) {
      const cluster = await startCluster(nodes, undefined, shards);
      clusters.set(nodes, cluster);
      if (nodes > 1) await cluster.settle(replicas);
      for (const callers of [predicted[2], predicted[0]]) {
        await measureWindow(cluster, { callers, keys }, (warmUpSecondsPerNode * nodes * scale) / 2);
      }
      cluster.suspend();
    }
    for (let round = 0; round < pairs; round++) {
      for (const [nodes, cluster] of clusters) await measureRound(cluster, measured.get(nodes) as Windows, scale);
    }
  } finally {
    for (const cluster of clusters.values()) await cluster.stop();
  }
  return measured;
}

async function measureRound(cluster: QuipuCluster, windows: Windows, scale: number): Promise<void> {
  const nodes = cluster.ports.length;
  await cluster.resume();
  // Nodes that were suspended catch up on their timers.
  await measureWindow(cluster, { callers: predicted[0], keys }, 1);
  for (const callers of [...(compared.includes(nodes) ? predicted : []), ...(calibrating.get(nodes) ?? [])]) {
    const window = await measureWindow(cluster, { callers, keys }, secondsPerRun * scale);
    windows.set(callers, [...(windows.get(callers) ?? []), window]);
  }
  cluster.suspend();
}

function report(callers: number, measured: ReadonlyMap<number, Windows>, calibration: Calibration): void {
  const modelOf = (nodes: number): ReturnType<typeof runModelCluster> => {
    const machine = { costs: calibration.costs, sharedCores: cores, freeShare: calibration.freeShareOf(nodes) };
    return runModelCluster({ nodes, shards, callers, ...machine, warmUpMs: 300, measuredMs: 2_000 });
  };
  const alone = measured.get(1)?.get(callers) ?? [];
  const modelAlone = modelOf(1);
  for (const nodes of compared) {
    const runs = measured.get(nodes)?.get(callers) ?? [];
    const model = modelOf(nodes);
    const ratio = spread(runs.map(({ commands }, round) => commands / (alone[round]?.commands ?? Number.NaN)));
    const modelRatio = model.perSecond / modelAlone.perSecond;
    const copies = replicasPerShard(nodes, shards);
    const others = spread(runs.map(({ othersShare }) => othersShare)).median;
    const figures = [
      thousands(spread(runs.map(({ commands }) => commands))),
      `${(model.perSecond / 1000).toFixed(1)}k`,
      withRange(ratio, 2),
      `${modelRatio.toFixed(2)} (${difference(modelRatio, ratio)})`,
      spread(runs.map(({ recordsApplied, commands }) => recordsApplied / copies / commands)).median.toFixed(2),
      model.records.toFixed(2),
      `${Math.round(100 * others)} %${others > othersShareMax ? ": not a fair test" : ""}`,
    ];
    print(`| ${callers} | ${nodes} | ${figures.join(" | ")} |`);
  }
}

function difference(model: number, { median }: Spread): string {
  const percent = Math.round(100 * (model / median - 1));
  return `${percent >= 0 ? "+" : "−"}${Math.abs(percent)} %`;
}
