/** Runs suites on fresh seeds in turn, and records each run as soon as it has ended. */
import { randomInt } from "node:crypto";
import type { Verdict } from "./child.ts";
import { type Result, resultsOf, type Series, sumOf } from "./record.ts";

/** A kind of randomized test. */
export interface Suite {
  readonly name: string;
  /** The code that it tests. Undefined if that isn't committed: nobody could replay such runs, so they aren't recorded. */
  readonly commit: string | undefined;
  /** Its share of the time, relative to the other suites. */
  readonly weight: number;
  /** Runs one seed. Each of the jobs that run side by side has its own number. */
  run(seed: number, job: number): Promise<Verdict>;
  /** Returns the command that repeats a run. */
  replay(seed: number): string;
}

export interface SoakOptions {
  /** The series of earlier soaks. */
  readonly record: readonly Series[];
  readonly store: (series: Series) => void;
  readonly suites: readonly Suite[];
  /** The number of runs that each suite should have on its commit, including those of earlier soaks. */
  readonly runsMax: number;
  /** The number of runs at a time. */
  readonly jobs: number;
  /** No run begins after this time. */
  readonly secondsMax: number;
  /** Stops the soak. The runs that it interrupts do not count. */
  readonly signal: AbortSignal;
  readonly print: (text: string) => void;
}

const messageLengthMax = 200;

interface Progress {
  readonly suite: Suite;
  /** The result of earlier soaks on the same commit. */
  readonly earlier: Result;
  /** The runs of this soak that have ended. */
  series: Series;
  begun: number;
}

const totalOf = ({ earlier, series }: Progress): Result => sumOf(earlier, series);

/** Returns the results of the suites, including the runs of earlier soaks on the same commit. */
export async function soak(options: SoakOptions): Promise<readonly Result[]> {
  const { record, store, suites, runsMax, jobs, secondsMax, signal, print } = options;
  const all = suites.map((suite): Progress => {
    const series = newSeries(suite);
    const earlier = resultsOf(record).find((each) => each.suite === suite.name && each.commit === suite.commit);
    if (suite.commit === undefined) print(`${suite.name}: its code has uncommitted changes, so no run is recorded`);
    return { suite, earlier: earlier ?? series, series, begun: 0 };
  });
  const shareOf = (progress: Progress): number => totalOf(progress).seconds / progress.suite.weight;
  const endMs = performance.now() + secondsMax * 1000;
  const work = async (job: number): Promise<void> => {
    while (performance.now() < endMs) {
      const [next] = all
        .filter(({ earlier, begun }) => earlier.runs + begun < runsMax)
        .sort((left, right) => shareOf(left) - shareOf(right));
      if (next === undefined) return;
      const { suite } = next;
      const seed = next.series.firstSeed + next.begun++;
      const startMs = performance.now();
      const verdict = await suite.run(seed, job);
      const replay = suite.replay(seed);
      if (signal.aborted) return print(`interrupted: ${replay}`);
      if (verdict.failure !== undefined) print(`FAILED ${suite.name}: ${verdict.failure}\n  replay: ${replay}`);
      next.series = withRun(next.series, verdict, (performance.now() - startMs) / 1000, replay);
      if (suite.commit !== undefined) store(next.series);
      const total = totalOf(next);
      if (Number.isInteger(Math.log2(total.runs)) || total.runs % 100 === 0) print(summaryOf(total));
    }
  };
  await Promise.all(Array.from({ length: jobs }, (_, job) => work(job)));
  return all.map(totalOf);
}

function withRun(series: Series, { failure, figures }: Verdict, seconds: number, replay: string): Series {
  const message = failure?.replaceAll(/\s+/g, " ").slice(0, messageLengthMax);
  const examples = message === undefined ? [] : [{ message, replay }];
  const date = new Date().toISOString();
  return sumOf(series, { ...series, date, runs: 1, seconds, failures: examples.length, figures, examples });
}

export function summaryOf({ commit, suite, runs, failures, seconds, figures }: Result): string {
  const summary = `${commit} ${suite}: ${failures} of ${runs} runs failed, in ${(seconds / 60).toFixed(1)} min`;
  return figures === undefined ? summary : `${summary}; ${figures}`;
}

function newSeries({ name: suite, commit = "uncommitted" }: Suite): Series {
  const date = new Date().toISOString();
  return { commit, date, suite, firstSeed: randomInt(1, 2 ** 30), runs: 0, seconds: 0, failures: 0, examples: [] };
}
