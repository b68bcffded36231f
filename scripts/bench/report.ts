/** Prints results as rows of Markdown tables, with medians and ranges. */
import type { PairSummary, Spread } from "./pairs.ts";

export interface BenchOptions {
  /** Interleaved pairs per figure. */
  readonly pairs: number;
  /** Multiplies numbers of requests, seconds and repetitions. */
  readonly scale: number;
  /** Nodes of our cluster; 1 means a single process. */
  readonly nodes: number;
  /** The rows of `sick-nodes`, and the systems of that group and of `hand-overs`. Undefined means all. */
  readonly rows: readonly string[] | undefined;
  readonly systems: readonly string[] | undefined;
  /** The duration of `hand-overs`. */
  readonly minutes: number;
  /** The directory of another built checkout, whose nodes the groups of `ordinary` and `growth` measure too. */
  readonly beside: string | undefined;
}

/** Everything that {@link print} has printed. */
export const printed: string[] = [];

export function print(text: string): void {
  printed.push(text);
  process.stdout.write(`${text}\n`);
}

export function thousands({ minimum, median, maximum }: Spread): string {
  const k = (value: number): string => {
    if (value >= 1e6) return `${(value / 1e6).toFixed(2)}M`;
    return value >= 1e3 ? `${(value / 1e3).toFixed(1)}k` : value.toFixed(0);
  };
  return `${k(median)} (${k(minimum)}–${k(maximum)})`;
}

export function withRange({ minimum, median, maximum }: Spread, digits: number): string {
  return `${median.toFixed(digits)} (${minimum.toFixed(digits)}–${maximum.toFixed(digits)})`;
}

/** The cell of a target that is the highest ratio. */
export function verdict(ratio: number, target: number): string {
  return `≤ ${target}${ratio > target ? ": **missed**" : ""}`;
}

export function heading(title: string, theirs: string): void {
  print(`\n### ${title}\n\n| workload | Quipu, per second | ${theirs} | ratio | target |\n|---|--:|--:|--:|--:|`);
}

/** Prints a comparison. `target` is the lowest ratio, as "0.8" or "≥ 5", or the lowest rate, as "≥ 30k/s". */
export function row(name: string, summary: PairSummary, target: string): void {
  const { minimum, median, maximum } = summary.ratio;
  const digits = median >= 10 ? 0 : 2;
  const [, goal, isRate] = /^(?:≥ )?([\d.]+)(k\/s)?$/.exec(target) ?? [];
  const isMissed = (isRate === undefined ? median : summary.ours.median / 1_000) < Number(goal);
  print(
    `| ${name} | ${thousands(summary.ours)} | ${thousands(summary.theirs)} | ` +
      `**${median.toFixed(digits)}** (${minimum.toFixed(digits)}–${maximum.toFixed(digits)}) | ${target}${isMissed ? ": **missed**" : ""} |`,
  );
}
