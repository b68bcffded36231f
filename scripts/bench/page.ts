/** Writes the tables of docs/benchmarks.md, and refuses to do so unless their figures can be trusted and repeated. */
import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import os from "node:os";
import { setTimeout as pause } from "node:timers/promises";
import { groupsOf, originsOf, withFigures } from "./page-text.ts";
import { type BenchOptions, printed } from "./report.ts";

const pairsMin = 3;
/** The share of one core that other processes, and idle servers of the benchmark, may use. */
const busyCoresMax = 0.15;
/** Servers of the last group may need some time to end, or to finish a checkpoint. */
const quietSecondsMax = 60;

const output = (command: string, ...words: string[]): string =>
  execFileSync(command, words, { encoding: "utf8" }).trim();

/** Returns the reason why this run must not write the page, or undefined if it may. */
export function refusalOfPage({ pairs }: BenchOptions): string | undefined {
  if (pairs < pairsMin) return `--write needs at least ${pairsMin} pairs`;
  const changed = output("git", "status", "--porcelain", "--", ":/packages", ":/scripts");
  return changed === "" ? undefined : "--write names the commit that it has measured: commit your changes first";
}

/** Resolves after a second in which the machine was idle. Rejects if other work goes on. */
export async function untilQuiet(): Promise<void> {
  const busyMs = (): number => os.cpus().reduce((sum, { times }) => sum + times.user + times.nice + times.sys, 0);
  for (let second = 0; second < quietSecondsMax; second++) {
    const beforeMs = busyMs();
    await pause(1_000);
    if (busyMs() - beforeMs <= 1_000 * busyCoresMax) return;
  }
  throw new Error("other processes keep this machine busy, so the page was not written; stop them first");
}

const page = new URL("../../docs/benchmarks.md", import.meta.url);
const readPage = (): string => readFileSync(page, "utf8");

/** Returns the groups of the page, in its order. */
export function pageGroups(): readonly string[] {
  return groupsOf(readPage());
}

/** Returns those whose figures are from another commit. */
export function staleGroups(commit: string): readonly string[] {
  const origins = originsOf(readPage());
  return pageGroups().filter((group) => origins.get(group)?.commit !== commit);
}

/** Replaces the tables of one group by what was printed since the last call. */
export function writeSection(group: string, commit: string): void {
  const flags = process.argv
    .slice(2)
    .join(" ")
    .replaceAll(/ ?--write| ?--only[ =]\S+/g, "")
    .trim();
  const cpus = os.cpus();
  const machine = `${cpus.length} cores (${cpus[0]?.model}), Node.js ${process.versions.node}`;
  writeFileSync(page, withFigures(readPage(), group, printed.splice(0).join("\n"), { flags, commit, machine }));
}
