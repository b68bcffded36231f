/** `npm run soak`: looks for new bugs with fresh seeds, and records what it has tried (docs/testing.md#soak). */
import path from "node:path";
import { parseArgs } from "node:util";
import { Child, type Verdict } from "./soak/child.ts";
import { readRecord, recordPath, testedCommit } from "./soak/record.ts";
import { soak, type Suite, summaryOf } from "./soak/session.ts";
import type { SeedRequest } from "./soak/worker.ts";
import { deepFiles, isCore } from "./test/plan.ts";

const help = `Usage: npm run soak -- [--minutes M] [--runs N] [--jobs N] [--only SUITE,…] [--show]

Runs fresh seeds until you press Ctrl-C, and records them in ${recordPath}. Run it again to resume.

  --minutes M   start no run after M minutes
  --runs N      stop when each suite has N runs at this commit
  --jobs N      run N seeds at a time (default 1)
  --only        some of the suites:
                  simulator   a simulated cluster, or a single node for every fourth seed
                  generated   a scenario of generated commands
                  chaos       a minute of real processes under faults
                  deep        one of the deep test files that CI leaves out
                These take an hour or less each, and run only if you name them:
                  endurance-server, endurance-cluster, endurance-postgresql
                              real processes under a steady load, with faults, splits and merges
                  all-tests   npm run test:all
  --show        print the record, and run nothing

The exit code is 1 if a run of these suites has failed at this commit, even in an earlier session.`;

const root = path.resolve(import.meta.dirname, "..");
const file = path.join(root, recordPath);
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
    weight: 4,
    run: (seed, job) => askWorker("simulator", job, onBuild, { seed, swarm: swarmOf(seed) }),
    replay: (seed) => `npm run sim -- --seed ${seed} --set '${JSON.stringify(swarmOf(seed))}'`,
  },
  {
    name: "generated",
    weight: 2,
    run: (seed, job) => askWorker("generated", job, onSources, { seed }),
    replay: (seed) => `npm run fuzz -- --seed ${seed}`,
  },
  chaosSuite("chaos", "--minutes 1"),
  {
    name: "deep",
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
  {
    name: "all-tests",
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
else if (flags.show === true) for (const series of readRecord(file)) console.log(`${series.date} ${summaryOf(series)}`);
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
  const all = await soak({ file, commit: testedCommit(root), suites, ...limits, signal, print: console.log });
  await Promise.all([...workers.values()].map((worker) => worker.finish(signal)));
  console.log(`\n${all.map(summaryOf).join("\n")}\nThe record is ${recordPath}. The same command resumes.`);
  process.exitCode = all.some(({ failures }) => failures > 0) ? 1 : 0;
}
