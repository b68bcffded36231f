/** The record of soak runs: for each suite, the runs on the commit that it has tested last (docs/testing.md#soak). */
import { execFileSync } from "node:child_process";
import { existsSync, readFileSync, renameSync, writeFileSync } from "node:fs";

/** The record's path in the repository. `.gitattributes` lets git merge it by keeping the lines of both sides. */
export const recordPath = "docs/soak.jsonl";

/** These limits keep the record small, even if a commit fails every run. */
const examplesMax = 10;
const figuresMax = 3;

export interface Result {
  readonly commit: string;
  /** When the last run ended, in ISO 8601. */
  readonly date: string;
  readonly suite: string;
  readonly runs: number;
  readonly seconds: number;
  readonly failures: number;
  /** What the last runs have measured, a sentence for each, if the suite measures anything. */
  readonly figures?: string | undefined;
  /** The first failures. */
  readonly examples: readonly { readonly message: string; readonly replay: string }[];
}

/** A line of the record: the runs of one suite in one soak. Their seeds count up from `firstSeed`, which is random. */
export interface Series extends Result {
  readonly firstSeed: number;
}

/** Returns the series that count, oldest first. A merge may have left others in the file. */
export function readRecord(file: string): readonly Series[] {
  const lines = existsSync(file) ? readFileSync(file, "utf8").split("\n") : [];
  return latestOf(lines.filter((line) => line !== "").map((line) => JSON.parse(line) as Series));
}

/** Stores a series in place of all that it supersedes. A kill leaves either the old record or the new one. */
export function storeSeries(file: string, series: Series): void {
  const lines = latestOf([...readRecord(file), series]).map((each) => `${JSON.stringify(each)}\n`);
  const temporary = `${file}.${process.pid}`;
  writeFileSync(temporary, lines.join(""));
  renameSync(temporary, file);
}

/** Keeps the last state of each series, and for each suite only the commit of its last run. */
function latestOf(all: readonly Series[]): readonly Series[] {
  const sorted = all.toSorted((left, right) => Date.parse(left.date) - Date.parse(right.date));
  const commits = new Map(sorted.map(({ suite, commit }) => [suite, commit]));
  const current = sorted.filter(({ suite, commit }) => commits.get(suite) === commit);
  return current.filter(
    (series) =>
      series === current.findLast(({ suite, firstSeed }) => suite === series.suite && firstSeed === series.firstSeed),
  );
}

/** Adds up the series of each suite, which must be on one commit. The results are in the order of the suites' names. */
export function resultsOf(record: readonly Series[]): readonly Result[] {
  const results = new Map<string, Result>();
  for (const series of record) {
    const earlier = results.get(series.suite);
    results.set(series.suite, earlier === undefined ? series : sumOf(earlier, series));
  }
  return [...results.values()].toSorted((left, right) => (left.suite < right.suite ? -1 : 1));
}

export function sumOf<Later extends Result>(earlier: Result, later: Later): Later {
  const figures = [earlier, later].flatMap((each) => each.figures?.split(". ") ?? []);
  return {
    ...later,
    runs: earlier.runs + later.runs,
    seconds: Math.round((earlier.seconds + later.seconds) * 100) / 100,
    failures: earlier.failures + later.failures,
    figures: figures.length === 0 ? undefined : figures.slice(-figuresMax).join(". "),
    examples: [...earlier.examples, ...later.examples].slice(0, examplesMax),
  };
}

const testedPaths = {
  /** The product, its dependencies, and the code that generates and checks runs. */
  product: [":(glob)packages/*/src/**", "packages/e2e/test/fuzz", "scripts/chaos.ts", "package-lock.json", ":!*.md"],
  /** Test files also run scripts, other languages and the examples in the docs. */
  tests: [".", `:!${recordPath}*`, ":!docs/evidence.md", ":!docs/benchmarks.md"],
} as const;

/** Names the code under test: the last commit that changed it. Undefined if it has uncommitted changes, or no history. */
export function testedCommit(root: string, scope: keyof typeof testedPaths): string | undefined {
  const git = (...args: string[]): string =>
    execFileSync("git", [...args, "--", ...testedPaths[scope]], { cwd: root, encoding: "utf8", stdio: "pipe" }).trim();
  try {
    return git("status", "--porcelain") === "" ? git("log", "-1", "--format=%H").slice(0, 8) : undefined;
  } catch {
    return undefined;
  }
}
