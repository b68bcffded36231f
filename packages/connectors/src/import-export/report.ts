/** What an import has done. */
import { namedMax } from "./limits.ts";
import type { Problem, Result } from "./result.ts";

export interface BadLine {
  readonly line: number;
  readonly why: string;
}

export class Report {
  read = 0;
  created = 0;
  /** Counters to which the difference was added. */
  added = 0;
  replaced = 0;
  unchanged = 0;
  /** All problems; some of them are in `problems`. */
  problemCount = 0;
  readonly problems: Problem[] = [];
  /** Of all runs: what only the user can correct, and where it is written down. Undefined: there is nothing. */
  conflicts: { readonly file: string; readonly count: number; readonly first: readonly string[] } | undefined =
    undefined;
  /** Keys of Redis that Quipu cannot store, by type. */
  skipped: Readonly<Record<string, number>> = {};
  /** Of a file. */
  rules = 0;
  badLineCount = 0;
  readonly badLines: BadLine[] = [];
  /** Ended early, because the user stopped it. */
  isStopped = false;

  count(result: Result): void {
    if (typeof result === "string") {
      this[result] += 1;
      return;
    }
    this.problemCount += 1;
    if (this.problems.length < namedMax) this.problems.push(result);
  }

  addBadLine(line: number, why: string): void {
    this.badLineCount += 1;
    if (this.badLines.length < namedMax) this.badLines.push({ line, why });
  }
}
