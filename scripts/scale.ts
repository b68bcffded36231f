/**
 * `npm run scale`: the tables and the plots of docs/design/scale.md, from a model of a cluster whose costs were measured. It
 * starts no server; `npm run bench -- --only scale` compares the model with real nodes.
 */
import { writeFileSync } from "node:fs";
import path from "node:path";
import { readSection } from "./bench/page.ts";
import { freeShareOf } from "./scale/background.ts";
import { type Axis, drawChart, type Line } from "./scale/chart.ts";
import { backgroundCosts, scaleCosts } from "./scale/costs.ts";
import { evenOutAfterLoss } from "./scale/evening-out.ts";
import { type ModelClusterResult, runModelCluster } from "./scale/model-cluster.ts";
import { placeEvenly } from "./scale/placement.ts";

const nodeCounts = [3, 10, 30, 100];
const shardsPerNode = 1;
const callersPerNode = 128;
const goal = 0.9;
/** The lines of the plot. `shards: undefined` means {@link shardsPerNode} shards for each node. */
const series = [
  { shards: undefined, colour: "#000" },
  { shards: 10, colour: "#999" },
  { shards: 1_000, colour: "#27c" },
] as const;

/** Runs the model. Returns undefined if heartbeats alone take the whole core. */
function run(nodes: number, busyShards: number, asksLeader: boolean): ModelClusterResult | undefined {
  // With more nodes than replicas, the planner takes the counters out of the shard that every node has.
  const usesFirstShard = nodes <= 3;
  const shards = usesFirstShard ? busyShards : busyShards + 1;
  const freeShare = freeShareOf(placeEvenly(nodes, shards, 3), nodes, scaleCosts, backgroundCosts);
  if (freeShare <= 0) return undefined;
  // Both times are several times as long as the slowest replies, because callers start together and come in waves at
  // first.
  const times = { warmUpMs: 200, measuredMs: 300 };
  const callers = callersPerNode * nodes;
  return runModelCluster({
    nodes,
    shards,
    costs: scaleCosts,
    callers,
    asksLeader,
    usesFirstShard,
    freeShare,
    ...times,
  });
}

function print(text: string): void {
  process.stdout.write(`${text}\n`);
}

/** Prints a table with a row for each number of shards; returns the lines of the plot. */
function compare(asksLeader: boolean): readonly Line[] {
  const who = asksLeader ? "Clients ask the leader of the shard" : "Clients ask any node";
  print(`\n${who}: additions per second (of linear), and milliseconds until half of the replies\n`);
  print(
    `| shards |${nodeCounts.map((nodes) => ` ${nodes} nodes |`).join("")}\n|---|${"--:|".repeat(nodeCounts.length)}`,
  );
  return series.map(({ shards, colour }) => {
    const name = shards === undefined ? `${shardsPerNode} for each node` : shards.toLocaleString("en");
    const points: [nodes: number, perSecond: number][] = [];
    const columns = nodeCounts.map((nodes) => {
      const result = run(nodes, shards ?? shardsPerNode * nodes, asksLeader);
      if (result === undefined) return "–";
      points.push([nodes, result.perSecond]);
      const [smallest, least] = points[0] as (typeof points)[number];
      const ofLinear = result.perSecond / nodes / (least / smallest);
      return `${thousands(result.perSecond)} (${ofLinear.toFixed(2)}), ${result.p50Ms.toFixed(0)} ms`;
    });
    print(`| ${name} | ${columns.join(" | ")} |`);
    return {
      name: `${name}, ${asksLeader ? "the leader" : "any node"}`,
      colour,
      dashes: asksLeader ? "none" : "5 4",
      points,
    };
  });
}

function thousands(perSecond: number): string {
  return perSecond >= 1e6 ? `${(perSecond / 1e6).toFixed(2)}M` : `${(perSecond / 1e3).toFixed(0)}k`;
}

function draw(lines: readonly Line[]): void {
  const [smallest, least] = lines[0]?.points[0] ?? [1, 1];
  const points = nodeCounts.map((nodes) => [nodes, (goal * least * nodes) / smallest] as const);
  const all = [...lines, { name: `goal: ${goal} of linear`, colour: "#e90", dashes: "1 4", points }];
  const nodes = { title: "nodes", ticks: nodeCounts.map((count) => [count, String(count)] as const) };
  const rates = [1e3, 1e4, 1e5, 1e6, 1e7].map((rate) => [rate, rate.toLocaleString("en")] as const);
  const file = path.resolve(import.meta.dirname, "../docs/design/scale.svg");
  writeFileSync(file, drawChart(nodes, { title: "additions per second", ticks: rates }, all));
}

/** Returns the column "vs. three nodes" of a group's table in docs/benchmarks.md. */
function measuredBy(group: string): Line["points"] {
  const rows = readSection(group).matchAll(/^\| (\d+) \|[^|]+\| ([\d.]+) /gm);
  return [...rows].map(([, nodes, ratio]) => [Number(nodes), Number(ratio)]);
}

function drawMeasured(): void {
  const counts = [3, 6, 9];
  const rates = counts.map((nodes) => run(nodes, shardsPerNode * nodes, true)?.perSecond ?? 0);
  const model = counts.map((nodes, at) => [nodes, (rates[at] ?? 0) / (rates[0] ?? 1)] as const);
  const lines: readonly Line[] = [
    { name: "measured, built-in replication", colour: "#27c", dashes: "none", points: measuredBy("throughput") },
    { name: "measured, on PostgreSQL", colour: "#2a6", dashes: "none", points: measuredBy("throughput-datastore") },
    { name: "the model, with whole cores", colour: "#000", dashes: "5 4", points: model },
    {
      name: "goal: 2.4 with nine",
      colour: "#e90",
      dashes: "1 4",
      points: [
        [3, 1],
        [9, 2.4],
      ],
    },
  ];
  const axis = (title: string, ticks: readonly number[]): Axis => ({
    title,
    ticks: ticks.map((at) => [at, String(at)]),
  });
  const chart = drawChart(axis("nodes", counts), axis("throughput beside three nodes", [0.5, 1, 2, 3, 4]), lines);
  writeFileSync(path.resolve(import.meta.dirname, "../docs/design/scale-measured.svg"), chart);
}

draw([...compare(true), ...compare(false)]);
if (measuredBy("throughput").length > 0) drawMeasured();

print("\nA node is lost for good; shards of 640 MiB, and nodes that copy 32 MiB/s\n");
print("| nodes | shards | copies | every shard has three replicas again after |\n|--:|--:|--:|--:|");
for (const nodes of nodeCounts.filter((count) => count > 3)) {
  const shards = shardsPerNode * nodes + 1;
  const sizes = { bytesPerShard: 640 * 1024 ** 2, copyBytesPerSecond: 32 * 1024 ** 2 };
  const { copies, waitedSeconds, repairedSeconds } = evenOutAfterLoss({ nodes, shards, ...sizes });
  print(`| ${nodes} | ${shards} | ${copies} | ${waitedSeconds} s + ${repairedSeconds} s |`);
}
