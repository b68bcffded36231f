/** Runs suites on fresh seeds in turn, and records each run as soon as it has ended. */
import { randomInt } from "node:crypto";
import { readRecord, type Series, storeSeries } from "./record.ts";

/** A kind of randomized test. */
export interface Suite {
  readonly name: string;
  /** Its share of the time, relative to the other suites. */
  readonly weight: number;
  /** Runs one seed. Resolves to a description of the failure, or to undefined if the run passed. */
  run(seed: number): Promise<string | undefined>;
  /** Returns the command that repeats a run. */
  replay(seed: number): string;
}

export interface SoakOptions {
  readonly file: string;
  readonly commit: string;
  readonly suites: readonly Suite[];
  /** The number of runs that each suite should have at this commit, including those of earlier sessions. */
  readonly runsMax: number;
  /** No run begins after this time. */
  readonly secondsMax: number;
  /** Stops the soak. The run that it interrupts does not count, and is the first of the next session. */
  readonly signal: AbortSignal;
  readonly print: (text: string) => void;
}

/** These limits keep the record small, even if a commit fails every run. */
const examplesMax = 10;
const messageLengthMax = 200;

/** Returns the series of the suites, including the runs of earlier sessions. */
export async function soak({
  file,
  commit,
  suites,
  runsMax,
  secondsMax,
  signal,
  print,
}: SoakOptions): Promise<readonly Series[]> {
  const record = readRecord(file);
  const all = suites.map((suite) => ({
    suite,
    series: record.find((each) => each.commit === commit && each.suite === suite.name) ?? newSeries(commit, suite.name),
  }));
  for (const endMs = performance.now() + secondsMax * 1000; performance.now() < endMs;) {
    const [next] = all
      .filter(({ series }) => series.runs < runsMax)
      .sort((left, right) => left.series.seconds / left.suite.weight - right.series.seconds / right.suite.weight);
    if (next === undefined) break;
    const { suite, series } = next;
    const seed = series.firstSeed + series.runs;
    const startMs = performance.now();
    const failure = await suite.run(seed);
    if (signal.aborted) break;
    series.runs += 1;
    series.seconds = Math.round(series.seconds * 100 + (performance.now() - startMs) / 10) / 100;
    if (failure !== undefined) {
      const replay = suite.replay(seed);
      const message = failure.replaceAll(/\s+/g, " ").slice(0, messageLengthMax);
      if (series.failures++ < examplesMax) series.examples.push({ message, replay });
      print(`FAILED ${suite.name}: ${failure}\n  replay: ${replay}`);
    }
    storeSeries(file, series);
    if (Number.isInteger(Math.log2(series.runs)) || series.runs % 100 === 0) print(summaryOf(series));
  }
  return all.map(({ series }) => series);
}

export function summaryOf({ commit, suite, runs, failures, seconds }: Series): string {
  return `${commit} ${suite}: ${failures} of ${runs} runs failed, in ${(seconds / 60).toFixed(1)} min`;
}

function newSeries(commit: string, suite: string): Series {
  const date = new Date().toISOString().slice(0, 10);
  return { commit, date, suite, firstSeed: randomInt(1, 2 ** 30), runs: 0, seconds: 0, failures: 0, examples: [] };
}
