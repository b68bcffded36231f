/**
 * Group `scale`: compares clusters of one, three and five processes with the predictions of the model of docs/design/scale.md.
 * All nodes share this machine's cores, so more nodes are slower here; the test is whether the model predicts by how
 * much.
 *
 * The model's costs are calibrated in the same run, on one, three and four nodes with other numbers of callers. Five
 * nodes are not used for that.
 */
import { tmpdir } from "node:os";
import { runModelCluster } from "../../scale/model-cluster.ts";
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
/** The numbers of callers of the predicted loads. Each node gets an equal share. */
const predicted = [60, 180, 480] as const;
/** The numbers of callers of the calibration loads, by number of nodes. With 0, the cluster is idle. */
const calibrating = new Map<number, readonly number[]>([
  [1, [1, 15, 120, 300, 0]],
  [3, [90, 300, 720, 0]],
  [4, [92, 300]],
  [5, []],
]);
const secondsPerRun = 1.5;
/**
 * The warm-up time per node: V8 needs this long to compile the hot code, and all nodes share the cores. A cold cluster
 * reaches only a third of its throughput.
 */
const warmUpSecondsPerNode = 25;
/** If other programs use a larger share of the machine, it was too busy for the test. */
const othersShareMax = 0.05;

/** The measurements by number of callers, one for each round. */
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

/**
 * Returns the measurements by number of nodes. The clusters take turns, so that all have the same conditions; the
 * others are suspended meanwhile.
 */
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
