/** The report of an import: its counts and its problems. */
import { namedMax } from "./limits.ts";
import type { Problem, Result } from "./result.ts";

export interface BadLine {
  readonly line: number;
  readonly why: string;
}

export class Report {
  read = 0;
  created = 0;
  /** The number of counters to which a difference was added. */
  added = 0;
  replaced = 0;
  unchanged = 0;
  /** The number of all problems. `problems` lists only the first ones. */
  problemCount = 0;
  readonly problems: Problem[] = [];
  /**
   * The conflicts of all runs, which only the user can resolve, and the file that lists them. Undefined if there are
   * none.
   */
  conflicts: { readonly file: string; readonly count: number; readonly first: readonly string[] } | undefined =
    undefined;
  /** The number of Redis keys that Quipu cannot store, by type. */
  skipped: Readonly<Record<string, number>> = {};
  /** The number of rules set from a file. */
  rules = 0;
  badLineCount = 0;
  readonly badLines: BadLine[] = [];
  /** True if the user stopped the import before its end. */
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
