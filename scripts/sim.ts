/**
 * `npm run sim`: runs the simulator (docs/testing.md). Prints the seed of every failure with the one line that
 * replays it, and exits 1 if anything failed.
 */
import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { parseArgs } from "node:util";
import {
  catchFailpoint,
  ClusterCoverage,
  clusterFailpointCases,
  type ClusterResult,
  ClusterSimulation,
  type ClusterSwarm,
  EffectSummary,
  NotLinearizableFailure,
  Trace,
} from "@quipu/simulator";

const help = `Usage:
  npm run sim -- --seed N [--trace]          one run; --trace prints everything that happens
  npm run sim -- --seeds N [--from SEED]     N runs, from SEED on (default 1)
        … --set '{"nodes": 3, …}'            fixes swarm settings instead of drawing them; "nodes": 1 is a node that is
                                             alone, with more faults of its disk and engine
  npm run sim -- --failpoints [--only TEXT]   deliberate bugs (with TEXT in their name): the seed that catches each
        … --update                           stores the seeds that have changed
Exit code 1 if a run failed, or a failpoint survived.`;

const failpointSeedsFile = new URL("../packages/simulator/testdata/failpoint-seeds.json", import.meta.url);
/** The number of seeds within which the simulator must detect a failpoint. */
const failpointSeedsMax = 1_000;
const defaultSeeds = 100;

interface Totals {
  runs: number;
  failures: number;
  virtualMs: number;
  events: number;
  incarnations: number;
  records: number;
}

const options = {
  seed: { type: "string" },
  seeds: { type: "string" },
  from: { type: "string" },
  update: { type: "boolean", default: false },
  trace: { type: "boolean", default: false },
  failpoints: { type: "boolean", default: false },
  only: { type: "string" },
  set: { type: "string", default: "{}" },
  help: { type: "boolean", default: false },
} as const;

const flags = parseFlags();
const settings = parseSettings(flags.set ?? "{}");

const coverage = new ClusterCoverage();
const effects = new EffectSummary();

let currentSeed: number | undefined;
// A promise that the code under test left without a handler is a bug of this seed.
process.on("unhandledRejection", (error: unknown) => {
  console.error(`seed ${currentSeed}: unhandled rejection`, error);
  if (currentSeed !== undefined) report(currentSeed);
  process.exit(1);
});

function parseFlags(): ReturnType<typeof parseArgs<{ options: typeof options }>>["values"] {
  try {
    return parseArgs({ options }).values;
  } catch (error) {
    return misused(error instanceof Error ? error.message : String(error));
  }
}

function parseSettings(text: string): Partial<ClusterSwarm> {
  try {
    return JSON.parse(text) as Partial<ClusterSwarm>;
  } catch {
    return misused(`--set takes a JSON object, not ${text}`);
  }
}

function misused(what: string): never {
  console.error(`${what}\n\n${help}`);
  process.exit(2);
}

function wholeNumber(name: string, text: string): number {
  const value = Number(text);
  if (text === "" || !Number.isSafeInteger(value) || value < 0)
    misused(`--${name} takes a whole number, not "${text}"`);
  return value;
}

function commit(): string {
  try {
    return execFileSync("git", ["describe", "--always", "--dirty"], { encoding: "utf8" }).trim();
  } catch {
    return "unknown";
  }
}

function report(seed: number): void {
  const fixed = Object.keys(settings).length > 0 ? ` --set '${JSON.stringify(settings)}'` : "";
  console.error(`  commit ${commit()}\n  replay: npm run sim -- --seed ${seed} --trace${fixed}`);
}

async function run(seed: number, totals: Totals, trace: Trace = new Trace()): Promise<ClusterResult> {
  currentSeed = seed;
  const result = await new ClusterSimulation({ seed, swarm: settings, coverage, trace }).run();
  effects.add(result);
  totals.runs += 1;
  totals.virtualMs += result.virtualMs;
  totals.events += result.events;
  totals.incarnations += result.incarnations;
  totals.records += result.records;
  const { failure } = result;
  if (failure !== undefined) {
    totals.failures += 1;
    console.error(`seed ${seed} FAILED ${failure.message}`);
    report(seed);
    if (failure instanceof NotLinearizableFailure) draw(seed, failure.timeline);
  }
  return result;
}

/** Draws the timeline of the operations that failed the check. */
function draw(seed: number, timeline: string): void {
  const file = `sim-seed-${seed}.svg`;
  writeFileSync(file, timeline);
  console.error(`  picture: ${file}`);
}

function summary(totals: Totals, startedMs: number): string {
  const seconds = (performance.now() - startedMs) / 1000;
  const hours = totals.virtualMs / 3_600_000;
  const pace = totals.virtualMs / 1000 / seconds;
  return (
    `${totals.runs} seeds in ${seconds.toFixed(1)} s, ${totals.failures} failed; ${hours.toFixed(2)} simulated hours ` +
    `(${pace.toFixed(0)} x real time), ${totals.events} events, ${totals.incarnations} incarnations, ${totals.records} records`
  );
}

async function one(seed: number): Promise<number> {
  const trace = new Trace(flags.trace ? { sink: (line) => console.log(line) } : {});
  const totals = noTotals();
  const startedMs = performance.now();
  const { traceHash, swarm, effects: happened } = await run(seed, totals, trace);
  console.log(`workloads: ${swarm.workloads.join(", ") || "counters"}; effects: ${happened.text}`);
  console.log(`seed ${seed}: trace ${traceHash} of ${trace.lineCount} lines`);
  console.log(summary(totals, startedMs));
  return totals.failures;
}

async function many(from: number, count: number): Promise<number> {
  const startedMs = performance.now();
  const totals = noTotals();
  console.log(`seeds from ${from}`);
  for (let seed = from; seed < from + count; seed++) await run(seed, totals);
  console.log(`\n${coverage.table()}\n\n${effects.table()}\n\n${coverage.total} faults; ${summary(totals, startedMs)}`);
  return totals.failures;
}

async function failpoints(): Promise<number> {
  const stored = JSON.parse(readFileSync(failpointSeedsFile, "utf8")) as Record<string, number | undefined>;
  const seeds = new Map(clusterFailpointCases.map(({ name }) => [name, stored[name] ?? 1]));
  let survivors = 0;
  for (const failpoint of clusterFailpointCases.filter(({ name }) => name.includes(flags.only ?? ""))) {
    const { name, check } = failpoint;
    const storedSeed = seeds.get(name) ?? 1;
    const { seed, message } = await catchFailpoint(failpoint, storedSeed, failpointSeedsMax);
    if (seed === undefined) {
      survivors += 1;
      console.error(`${name}: SURVIVED, ${message}`);
      continue;
    }
    console.log(`${name}: ${check}, seed ${seed}${seed === storedSeed ? "" : ` (stored: ${storedSeed})`}`);
    seeds.set(name, seed);
    if (flags.update) writeFileSync(failpointSeedsFile, `${JSON.stringify(Object.fromEntries(seeds), null, 2)}\n`);
  }
  return survivors;
}

function noTotals(): Totals {
  return { runs: 0, failures: 0, virtualMs: 0, events: 0, incarnations: 0, records: 0 };
}

async function main(): Promise<number> {
  if (flags.help) {
    console.log(help);
    return 0;
  }
  if (flags.failpoints) return failpoints();
  if (flags.seed !== undefined) return one(wholeNumber("seed", flags.seed));
  return many(wholeNumber("from", flags.from ?? "1"), wholeNumber("seeds", flags.seeds ?? String(defaultSeeds)));
}

process.exitCode = (await main()) > 0 ? 1 : 0;
