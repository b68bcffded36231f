/**
 * `npm run chaos -- --minutes N` runs a cluster of real processes under load and faults. All counts must be exact and
 * the recorded histories linearizable. With `--endurance`, the load is a steady mix, shards split and merge, and resources
 * must level off; `--memory` adds live memory to those (docs/testing.md#real-processes).
 * The seed chooses the faults, but timing also depends on the machine. Exit codes:
 * 0 success; 1 a problem was found, data and histories are kept; 2 wrong arguments.
 */
import path from "node:path";
import { randomInt } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { parseArgs } from "node:util";
import { formatTable } from "@quipu/platform/terminal/table";
import { postgresMissing, startPostgres } from "@quipu/processes";
import { checkHistory, drawTimeline, type HistoryOperation } from "@quipu/simulator";
import { type ChaosResult, runChaos } from "@quipu/testkit/chaos/chaos";
import { type EnduranceResult, runEndurance } from "@quipu/testkit/chaos/endurance";

/** Limit of placements for the search, over all keys. A correct history takes seconds. */
const stepsMax = 20_000_000;

function usage(problem: string): never {
  console.error(
    `${problem}\nnpm run chaos -- [--minutes N] [--seed S] [--nodes 3] [--datastore] [--endurance | --memory]`,
  );
  process.exit(2);
}

interface Arguments {
  readonly minutes: number;
  readonly seed: number;
  readonly nodes: number;
  readonly isInDatastore: boolean;
  readonly isEndurance: boolean;
  readonly isMemoryRun: boolean;
}

function readArguments(): Arguments {
  try {
    const { values } = parseArgs({
      options: {
        minutes: { type: "string" },
        seed: { type: "string" },
        nodes: { type: "string" },
        datastore: { type: "boolean" },
        endurance: { type: "boolean" },
        memory: { type: "boolean" },
      },
    });
    const minutes = Number(values.minutes ?? 10);
    const seed = values.seed === undefined ? randomInt(2 ** 31) : Number(values.seed);
    const nodes = Number(values.nodes ?? 3);
    if (!(minutes > 0)) usage("--minutes: a number above 0");
    if (!Number.isSafeInteger(seed) || seed < 0) usage("--seed: a whole number, 0 or more");
    const isInDatastore = values.datastore === true;
    const sizes = isInDatastore ? [2, 3, 4, 5, 6, 7] : [1, 3, 5, 7];
    if (!sizes.includes(nodes)) usage(`--nodes: one of ${sizes.join(", ")}`);
    const missing = isInDatastore ? postgresMissing() : undefined;
    if (missing !== undefined) usage(`--datastore: ${missing}`);
    const isMemoryRun = values.memory === true;
    return { minutes, seed, nodes, isInDatastore, isEndurance: isMemoryRun || values.endurance === true, isMemoryRun };
  } catch (error) {
    return usage((error as Error).message);
  }
}

function report(result: ChaosResult): void {
  const byName = new Map<string, number[]>();
  for (const { what, withoutWriteMs } of result.events) {
    byName.set(what, [...(byName.get(what) ?? []), withoutWriteMs]);
  }
  const rows = [...byName].map(([what, gaps]) => {
    const sorted = gaps.toSorted((left, right) => left - right);
    return [what, String(gaps.length), String(sorted[sorted.length >> 1]), String(sorted.at(-1))];
  });
  const columns = ["fault", { right: "times" }, { right: "ms without a write, median" }, { right: "longest" }];
  console.log(`\n${formatTable(columns, rows)}\n`);
  console.log(`${result.acknowledged} changes acknowledged, ${result.history.length} operations recorded`);
}

/** Sums up an endurance run in one line, which the soak keeps in its record. */
function figuresOf({ requestsPerSecond, admissions, events, trends }: EnduranceResult): string {
  const count = (name: string): number => events.filter(({ what }) => what === name).length;
  const [splits, merges] = [count("split a shard"), count("merge two shards")];
  const faults = events.length - splits - merges - count("no fault");
  const resources = trends.map(({ resource, medians }) => `${resource} ${medians.join("→")}`);
  const load = `${requestsPerSecond} requests/s, ${admissions.all} admissions (${admissions.leased} leased)`;
  return [load, `${faults} faults, ${splits} splits, ${merges} merges`, ...resources].join("; ");
}

/** Checks the history that clients saw. Returns the problem, or undefined if there is none. */
function judge(history: readonly HistoryOperation[], directory: string): string | undefined {
  const startMs = performance.now();
  const verdict = checkHistory(history, { initial: null, stepsMax });
  console.log(`histories: ${verdict.type} (${Math.round(performance.now() - startMs)} ms)`);
  if (verdict.type === "linearizable") return undefined;
  if (verdict.type === "not-linearizable") {
    writeFileSync(path.join(directory, "history.svg"), drawTimeline(history, { title: verdict.key, verdict }));
  }
  return `histories: ${verdict.type}: ${verdict.why}`;
}

const { minutes, seed, nodes, isInDatastore, isEndurance, isMemoryRun } = readArguments();
const directory = mkdtempSync(path.join(tmpdir(), "quipu-chaos-"));
console.log(`chaos for ${minutes} minutes, seed ${seed}, ${nodes} nodes, data in ${directory}`);
const lines: string[] = [];
const print = (line: string): void => {
  lines.push(line);
  console.log(line);
};
const datastore = isInDatastore ? await startPostgres() : undefined;
const options = { directory, seed, seconds: minutes * 60, nodes, datastore, print };
const result = await (isEndurance ? runEndurance({ ...options, isMemoryRun }) : runChaos(options));
await datastore?.stop();
report(result);
if ("trends" in result) console.log(`FIGURES ${figuresOf(result as EnduranceResult)}`);
const verdict = isEndurance ? undefined : judge(result.history, directory);
const problems = [...result.problems, ...(verdict === undefined ? [] : [verdict])];
if (problems.length === 0) {
  rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
  console.log(
    `all nodes have the same state, all counts are exact, ${isEndurance ? "resources level off" : "all histories are linearizable"}`,
  );
} else {
  writeFileSync(path.join(directory, "history.json"), JSON.stringify(result.history));
  writeFileSync(path.join(directory, "events.txt"), `${[...lines, ...problems].join("\n")}\n`);
  for (const problem of problems) console.error(`PROBLEM: ${problem}`);
  console.error(`seed ${seed} FAILED; data, history.json and events.txt are in ${directory}`);
  const kind = isMemoryRun ? " --memory" : " --endurance";
  const flags = `${isInDatastore ? " --datastore" : ""}${isEndurance ? kind : ""}`;
  console.error(`again: npm run chaos -- --minutes ${minutes} --seed ${seed} --nodes ${nodes}${flags}`);
}
process.exit(problems.length === 0 ? 0 : 1);
