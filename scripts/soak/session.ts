/** Runs suites on fresh seeds in turn, and records each run as soon as it has ended. */
import { randomInt } from "node:crypto";
import type { Verdict } from "./child.ts";
import { readRecord, type Series, storeSeries } from "./record.ts";

/** A kind of randomized test. */
export interface Suite {
  readonly name: string;
  /** Its share of the time, relative to the other suites. */
  readonly weight: number;
  /** Runs one seed. Each of the jobs that run side by side has its own number. */
  run(seed: number, job: number): Promise<Verdict>;
  /** Returns the command that repeats a run. */
  replay(seed: number): string;
}

export interface SoakOptions {
  readonly file: string;
  readonly commit: string;
  readonly suites: readonly Suite[];
  /** The number of runs that each suite should have at this commit, including those of earlier sessions. */
  readonly runsMax: number;
  /** The number of runs at a time. */
  readonly jobs: number;
  /** No run begins after this time. */
  readonly secondsMax: number;
  /** Stops the soak. The runs that it interrupts do not count, and are the first of the next session. */
  readonly signal: AbortSignal;
  readonly print: (text: string) => void;
}

/** These limits keep the record small, even if a commit fails every run. */
const examplesMax = 10;
const messageLengthMax = 200;

/** A suite's series, and its runs that are not in the record yet. */
interface Progress {
  readonly suite: Suite;
  readonly series: Series;
  nextSeed: number;
  /** Runs that have ended before one with a lower seed. The record has no gaps, so they wait for it. */
  readonly ended: Map<number, Verdict & { readonly seconds: number }>;
}

/** Returns the series of the suites, including the runs of earlier sessions. */
export async function soak(options: SoakOptions): Promise<readonly Series[]> {
  const { file, commit, suites, runsMax, jobs, secondsMax, signal, print } = options;
  const record = readRecord(file);
  const all = suites.map((suite): Progress => {
    const stored = record.find((each) => each.commit === commit && each.suite === suite.name);
    const series = stored ?? newSeries(commit, suite.name);
    return { suite, series, nextSeed: series.firstSeed + series.runs, ended: new Map() };
  });
  const endMs = performance.now() + secondsMax * 1000;
  const work = async (job: number): Promise<void> => {
    while (performance.now() < endMs) {
      const [next] = all
        .filter(({ series, nextSeed }) => nextSeed < series.firstSeed + runsMax)
        .sort((left, right) => left.series.seconds / left.suite.weight - right.series.seconds / right.suite.weight);
      if (next === undefined) return;
      const [seed, startMs] = [next.nextSeed++, performance.now()];
      const verdict = await next.suite.run(seed, job);
      if (signal.aborted) return;
      if (verdict.failure !== undefined)
        print(`FAILED ${next.suite.name}: ${verdict.failure}\n  replay: ${next.suite.replay(seed)}`);
      next.ended.set(seed, { ...verdict, seconds: (performance.now() - startMs) / 1000 });
      recordEnded(next, options);
    }
  };
  await Promise.all(Array.from({ length: jobs }, (_, job) => work(job)));
  return all.map(({ series }) => series);
}

function recordEnded({ suite, series, ended }: Progress, { file, print }: SoakOptions): void {
  for (let seed = series.firstSeed + series.runs; ; seed++) {
    const run = ended.get(seed);
    if (run === undefined) return;
    ended.delete(seed);
    series.runs += 1;
    series.seconds = Math.round((series.seconds + run.seconds) * 100) / 100;
    if (run.figures !== undefined) series.figures = run.figures;
    if (run.failure !== undefined && series.failures++ < examplesMax) {
      const message = run.failure.replaceAll(/\s+/g, " ").slice(0, messageLengthMax);
      series.examples.push({ message, replay: suite.replay(seed) });
    }
    storeSeries(file, series);
    if (Number.isInteger(Math.log2(series.runs)) || series.runs % 100 === 0) print(summaryOf(series));
  }
}

export function summaryOf({ commit, suite, runs, failures, seconds }: Series): string {
  return `${commit} ${suite}: ${failures} of ${runs} runs failed, in ${(seconds / 60).toFixed(1)} min`;
}

function newSeries(commit: string, suite: string): Series {
  const date = new Date().toISOString().slice(0, 10);
  return { commit, date, suite, firstSeed: randomInt(1, 2 ** 30), runs: 0, seconds: 0, failures: 0, examples: [] };
}
