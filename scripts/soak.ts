/** `npm run soak`: looks for new bugs with fresh seeds, and records what it has tried (docs/testing.md#soak). */
import path from "node:path";
import { parseArgs } from "node:util";
import { withEvidence } from "./reference/evidence.ts";
import { readGenerated, updateGenerated } from "./reference/generated-file.ts";
import { Child, type Verdict } from "./soak/child.ts";
import { readRecord, recordPath, resultsOf, type Series, storeSeries, testedCommit } from "./soak/record.ts";
import { soak, type Suite, summaryOf } from "./soak/session.ts";
import type { SeedRequest } from "./soak/worker.ts";
import { deepFiles, isCore } from "./test/plan.ts";

const help = `Usage: npm run soak -- [--minutes M] [--runs N] [--jobs N] [--only SUITE,…] [--show]

Runs fresh seeds until you press Ctrl-C, and records them in ${recordPath} and docs/evidence.md.
Runs of a suite on one commit add up. Its first run on another commit replaces them.

  --minutes M   start no run after M minutes
  --runs N      stop when each suite has N runs on this commit
  --jobs N      run N seeds at a time (default 1)
  --only        some of the suites:
                  simulator   a simulated cluster, or a single node for every fourth seed
                  generated   a scenario of generated commands
                  chaos       a minute of real processes under faults
                  deep        one of the deep test files that CI leaves out
                These run only if you name them:
                  endurance-server, endurance-cluster, endurance-postgresql
                              an hour of real processes under a steady load, with faults, splits and merges
                  memory      90 minutes of the same on a cluster, in which one node's live memory must level off
                  all-tests   npm run test:all
  --show        print the results, and run nothing

The exit code is 1 if a run of these suites has failed on this commit, even in an earlier soak.`;

const root = path.resolve(import.meta.dirname, "..");
const file = path.join(root, recordPath);
const commits = { product: testedCommit(root, "product"), tests: testedCommit(root, "tests") };
const onBuild = ["--max-semi-space-size=64", "--import", "tsx"];
const onSources = ["--conditions=@quipu/source", ...onBuild];
const stopping = new AbortController();
const { signal } = stopping;
/** Workers stay for many seeds, because V8 needs the first ones to compile the code. */
const workers = new Map<string, Child>();

async function askWorker(
  name: string,
  job: number,
  nodeFlags: readonly string[],
  request: SeedRequest,
): Promise<Verdict> {
  const known = workers.get(`${name} ${job}`);
  const worker = known?.hasEnded === false ? known : new Child(root, [...nodeFlags, "scripts/soak/worker.ts", name]);
  workers.set(`${name} ${job}`, worker);
  return { failure: await worker.ask(request, signal) };
}

function chaosSuite(name: string, flags: string): Suite {
  const argumentsOf = (seed: number): string => `${flags} --seed ${seed}`;
  return {
    name,
    commit: commits.product,
    weight: 1,
    run: (seed) => new Child(root, [...onSources, "scripts/chaos.ts", ...argumentsOf(seed).split(" ")]).run(signal),
    replay: (seed) => `npm run chaos -- ${argumentsOf(seed)}`,
  };
}

const swarmOf = (seed: number): NonNullable<SeedRequest["swarm"]> => (seed % 4 === 0 ? { nodes: 1 } : {});
const otherDeepFiles = deepFiles(root).filter((each) => !isCore(each));
const deepFileOf = (seed: number): string => otherDeepFiles[seed % otherDeepFiles.length] as string;

const usualSuites: readonly Suite[] = [
  {
    name: "simulator",
    commit: commits.product,
    weight: 4,
    run: (seed, job) => askWorker("simulator", job, onBuild, { seed, swarm: swarmOf(seed) }),
    replay: (seed) => `npm run sim -- --seed ${seed} --set '${JSON.stringify(swarmOf(seed))}'`,
  },
  {
    name: "generated",
    commit: commits.product,
    weight: 2,
    run: (seed, job) => askWorker("generated", job, onSources, { seed }),
    replay: (seed) => `npm run fuzz -- --seed ${seed}`,
  },
  chaosSuite("chaos", "--minutes 1"),
  {
    name: "deep",
    commit: commits.tests,
    weight: 2,
    run: (seed) =>
      new Child(root, [...onBuild, "scripts/test.ts", "--deep", deepFileOf(seed)], { TEST_SEED: String(seed) }).run(
        signal,
      ),
    replay: (seed) => `TEST_SEED=${seed} npm run test:deep -- ${deepFileOf(seed)}`,
  },
];

const longSuites: readonly Suite[] = [
  chaosSuite("endurance-server", "--endurance --minutes 60 --nodes 1"),
  chaosSuite("endurance-cluster", "--endurance --minutes 60"),
  chaosSuite("endurance-postgresql", "--endurance --minutes 60 --datastore"),
  chaosSuite("memory", "--memory --minutes 90"),
  {
    name: "all-tests",
    commit: commits.tests,
    weight: 1,
    async run() {
      const startMs = performance.now();
      const { failure, figures } = await new Child(root, ["--import", "tsx", "scripts/test.ts", "--all"]).run(signal);
      const isLate = performance.now() - startMs > 60 * 60_000;
      return { figures, failure: failure ?? (isLate ? "the tests passed, but took more than an hour" : undefined) };
    },
    replay: () => "npm run test:all",
  },
];

/** Updates the page too, so that it never lacks a failure and `npm run check` never finds it stale. */
function store(series: Series): void {
  storeSeries(file, series);
  updateGenerated("docs/evidence.md", withEvidence(readGenerated("docs/evidence.md"), readRecord(file)));
}

function misused(problem: string): never {
  console.error(`${problem}\n\n${help}`);
  process.exit(2);
}

function limitOf(name: string, text: string | undefined): number {
  const value = Number(text ?? Infinity);
  return value > 0 ? value : misused(`--${name} takes a number above 0, not "${text}"`);
}

function readFlags(): {
  minutes?: string;
  runs?: string;
  jobs?: string;
  only?: string;
  show?: boolean;
  help?: boolean;
} {
  const [text, flag] = [{ type: "string" }, { type: "boolean" }] as const;
  try {
    return parseArgs({ options: { minutes: text, runs: text, jobs: text, only: text, show: flag, help: flag } }).values;
  } catch (error) {
    return misused((error as Error).message);
  }
}

const flags = readFlags();
if (flags.help === true) console.log(help);
else if (flags.show === true) console.log(resultsOf(readRecord(file)).map(summaryOf).join("\n"));
else {
  const suiteOf = (name: string): Suite =>
    [...usualSuites, ...longSuites].find((each) => each.name === name) ?? misused(`there is no suite "${name}"`);
  const suites = flags.only === undefined ? usualSuites : [...new Set(flags.only.split(","))].map(suiteOf);
  const limits = {
    jobs: Math.ceil(limitOf("jobs", flags.jobs ?? "1")),
    runsMax: limitOf("runs", flags.runs),
    secondsMax: 60 * limitOf("minutes", flags.minutes),
  };
  for (const name of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(name, () => stopping.abort());
  const all = await soak({ record: readRecord(file), store, suites, ...limits, signal, print: console.log });
  await Promise.all([...workers.values()].map((worker) => worker.finish(signal)));
  console.log(`\n${all.map(summaryOf).join("\n")}`);
  process.exitCode = all.some(({ failures }) => failures > 0) ? 1 : 0;
}
