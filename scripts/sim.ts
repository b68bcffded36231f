/**
 * `npm run sim`: runs the simulator (docs/testing.md). Prints the seed of every failure with the one line that
 * replays it, and exits 1 if anything failed.
 */
import { execFileSync } from "node:child_process";
import { randomInt } from "node:crypto";
import { appendFileSync, readFileSync, writeFileSync } from "node:fs";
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
  storedSeedLine,
  Trace,
} from "@quipu/simulator";

const help = `Usage:
  npm run sim -- --seed N [--trace]          one run; --trace prints everything that happens
        … --store NAME                       adds the seed and all its settings to the stored seeds of the tests
  npm run sim -- --seeds N [--from SEED]     N runs, from SEED on (default 1)
  npm run sim:swarm -- --minutes M [--from SEED]
                                             as many runs as fit, from a random seed unless told; every fourth is of
                                             a node that is alone
        … --set '{"nodes": 3, …}'            fixes swarm settings instead of drawing them; "nodes": 1 is a node that is
                                             alone, with more faults of its disk and engine
  npm run sim -- --failpoints [--only TEXT]   deliberate bugs (with TEXT in their name): the seed that catches each
        … --update                           stores the seeds that have changed
Exit code 1 if a run failed, or a failpoint survived.`;

const storedSeedsFile = new URL("../packages/simulator/testdata/cluster-seeds.txt", import.meta.url);
const failpointSeedsFile = new URL("../packages/simulator/testdata/failpoint-seeds.json", import.meta.url);
const defaultSwarmMinutes = 1;
/** The number of seeds within which the simulator must detect a failpoint. */
const failpointSeedsMax = 1_000;
const defaultSeeds = 100;
/** In a series without fixed settings, one seed in this many runs a single node. Such runs are a fifth as long. */
const aloneEvery = 4;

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
  minutes: { type: "string" },
  store: { type: "string" },
  update: { type: "boolean", default: false },
  trace: { type: "boolean", default: false },
  swarm: { type: "boolean", default: false },
  failpoints: { type: "boolean", default: false },
  only: { type: "string" },
  set: { type: "string", default: "{}" },
  help: { type: "boolean", default: false },
} as const;

const flags = parseFlags();
const settings = parseSettings(flags.set ?? "{}");

const coverage = new ClusterCoverage();
const effects = new EffectSummary();

let present: { readonly seed: number; readonly swarm: Partial<ClusterSwarm> } | undefined;
// A promise that the code under test left without a handler is a bug of this seed.
process.on("unhandledRejection", (error: unknown) => {
  console.error(`seed ${present?.seed}: unhandled rejection`, error);
  if (present !== undefined) report(present.seed, present.swarm);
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

function report(seed: number, swarm: Partial<ClusterSwarm>): void {
  const fixed = Object.keys(swarm).length > 0 ? ` --set '${JSON.stringify(swarm)}'` : "";
  console.error(`  commit ${commit()}\n  replay: npm run sim -- --seed ${seed} --trace${fixed}`);
}

async function run(
  seed: number,
  totals: Totals,
  swarm: Partial<ClusterSwarm> = settings,
  trace: Trace = new Trace(),
): Promise<ClusterResult> {
  present = { seed, swarm };
  const result = await new ClusterSimulation({ seed, swarm, coverage, trace }).run();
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
    report(seed, swarm);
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
  const { traceHash, swarm, effects: happened } = await run(seed, totals, settings, trace);
  if (flags.store !== undefined) appendFileSync(storedSeedsFile, storedSeedLine({ seed, name: flags.store, swarm }));
  console.log(`workloads: ${swarm.workloads.join(", ") || "counters"}; effects: ${happened.text}`);
  console.log(`seed ${seed}: trace ${traceHash} of ${trace.lineCount} lines`);
  console.log(summary(totals, startedMs));
  return totals.failures;
}

async function many(
  swarmOf: (seed: number) => Partial<ClusterSwarm>,
  from: number,
  isEnough: (runs: number, seconds: number) => boolean,
): Promise<number> {
  const startedMs = performance.now();
  const seconds = (): number => (performance.now() - startedMs) / 1000;
  const totals = noTotals();
  console.log(`seeds from ${from}`);
  for (let runs = 0; !isEnough(runs, seconds()); runs++) await run(from + runs, totals, swarmOf(from + runs));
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
  const from = flags.from === undefined ? undefined : wholeNumber("from", flags.from);
  if (flags.swarm) {
    const secondsMax = 60 * (flags.minutes === undefined ? defaultSwarmMinutes : wholeNumber("minutes", flags.minutes));
    const isFixed = Object.keys(settings).length > 0;
    const swarmOf = (seed: number): Partial<ClusterSwarm> =>
      isFixed || seed % aloneEvery > 0 ? settings : { nodes: 1 };
    return many(swarmOf, from ?? randomInt(2 ** 40), (_, seconds) => seconds >= secondsMax);
  }
  const runsMax = flags.seeds === undefined ? defaultSeeds : wholeNumber("seeds", flags.seeds);
  return many(
    () => settings,
    from ?? 1,
    (runs) => runs >= runsMax,
  );
}

process.exitCode = (await main()) > 0 ? 1 : 0;
