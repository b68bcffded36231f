/** Interleaved measurements (A B A B …) and their summary. */
import { stolenSeconds } from "./process-usage.ts";

export interface PairSummary {
  readonly ours: Spread;
  readonly theirs: Spread;
  /** Our result divided by theirs, for each pair. */
  readonly ratio: Spread;
}

export interface Spread {
  readonly minimum: number;
  readonly median: number;
  readonly maximum: number;
}

/** Runs both in turns, `pairs` times, after a warm-up of each. */
export async function interleaved(
  pairs: number,
  ours: () => Promise<number>,
  theirs: () => Promise<number>,
): Promise<PairSummary> {
  await ours();
  await theirs();
  const left: number[] = [];
  const right: number[] = [];
  for (let pair = 0; pair < pairs; pair++) {
    left.push(await ours());
    right.push(await theirs());
  }
  return {
    ours: spread(left),
    theirs: spread(right),
    ratio: spread(left.map((value, pair) => value / (right[pair] ?? Number.NaN))),
  };
}

/** If the host gives more than this to other machines during a run, its latencies mean little. */
const stolenCoresMax = 0.1;

export interface UndisturbedRounds<Result> {
  /** For each round, the results of all runs. */
  readonly rounds: readonly (readonly Result[])[];
  /** The most that the host stole during one of these runs. */
  readonly stolenCores: number;
  readonly repeated: number;
}

/**
 * Does the runs in turns, `count` times, and repeats a round that the host disturbed. After `count` repetitions it gives
 * up, and keeps the rounds that were disturbed least.
 */
export async function undisturbedRounds<Result>(
  count: number,
  runs: readonly (() => Promise<Result>)[],
): Promise<UndisturbedRounds<Result>> {
  const all: { readonly results: readonly Result[]; readonly stolenCores: number }[] = [];
  while (all.length < 2 * count && all.filter(({ stolenCores }) => stolenCores <= stolenCoresMax).length < count) {
    const results: Result[] = [];
    let stolenCores = 0;
    for (const run of runs) {
      const [before, startMs] = [stolenSeconds(), performance.now()];
      results.push(await run());
      stolenCores = Math.max(stolenCores, (1000 * (stolenSeconds() - before)) / (performance.now() - startMs));
    }
    all.push({ results, stolenCores });
  }
  const kept = all.toSorted((left, right) => left.stolenCores - right.stolenCores).slice(0, count);
  const rounds = kept.map(({ results }) => results);
  return { rounds, stolenCores: kept.at(-1)?.stolenCores ?? 0, repeated: all.length - count };
}

export function spread(values: readonly number[]): Spread {
  const sorted = values.toSorted((left, right) => left - right);
  const middle = Math.floor(sorted.length / 2);
  const upper = sorted[middle] ?? Number.NaN;
  const lower = sorted.length % 2 === 0 ? (sorted[middle - 1] ?? Number.NaN) : upper;
  return { minimum: sorted[0] ?? Number.NaN, median: (lower + upper) / 2, maximum: sorted.at(-1) ?? Number.NaN };
}
