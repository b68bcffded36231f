/** The record of soak runs: one line of JSON for each commit and suite. It is also the state from which a soak resumes. */
import { execFileSync } from "node:child_process";
import { existsSync, readFileSync, renameSync, writeFileSync } from "node:fs";

/** The record's path in the repository. */
export const recordPath = "docs/soak.jsonl";

/** The runs of one suite at one commit. Their seeds count up from `firstSeed`. */
export interface Series {
  readonly commit: string;
  /** The day of the first run, as YYYY-MM-DD. */
  readonly date: string;
  readonly suite: string;
  readonly firstSeed: number;
  runs: number;
  seconds: number;
  failures: number;
  /** What the last run has measured, if the suite measures anything. */
  figures?: string;
  /** The first failures. */
  readonly examples: { readonly message: string; readonly replay: string }[];
}

export function readRecord(file: string): Series[] {
  const lines = existsSync(file) ? readFileSync(file, "utf8").split("\n") : [];
  return lines.filter((line) => line !== "").map((line) => JSON.parse(line) as Series);
}

/** Stores a series in place of its earlier line. A kill leaves either the old record or the new one. */
export function storeSeries(file: string, series: Series): void {
  const record = readRecord(file);
  const at = record.findIndex(({ commit, suite }) => commit === series.commit && suite === series.suite);
  record[at < 0 ? record.length : at] = series;
  const temporary = `${file}.${process.pid}`;
  writeFileSync(temporary, record.map((each) => `${JSON.stringify(each)}\n`).join(""));
  renameSync(temporary, file);
}

/** The product, its dependencies, and the code that generates and checks runs. */
const testedPaths = [
  ":(glob)packages/*/src/**",
  "packages/e2e/test/fuzz",
  "scripts/chaos.ts",
  "package-lock.json",
  ":!*.md",
];

/**
 * Names the code under test: the last commit that changed it, with "-dirty" if it has uncommitted changes. So a series
 * continues after a commit of the record, the documents or a directed test.
 */
export function testedCommit(root: string): string {
  const git = (...args: string[]): string =>
    execFileSync("git", [...args, "--", ...testedPaths], {
      cwd: root,
      encoding: "utf8",
      stdio: "pipe",
    }).trim();
  try {
    return git("log", "-1", "--format=%H").slice(0, 8) + (git("status", "--porcelain") === "" ? "" : "-dirty");
  } catch {
    return "unknown";
  }
}
