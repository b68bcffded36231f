/** The report of an import: its counts and its problems. */
import { type ErrorCode, QuipuError } from "@quipu/core";
import { ReplyError } from "@quipu/protocol";
import type { Reply } from "quipudb-client";
import { type Entry, shownName, shownText, shownValue } from "./entry.ts";
import { namedMax } from "./limits.ts";

interface BadLine {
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
  /** The number of members of sorted sets that were named as counters, which has no effect. */
  namedScores = 0;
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
  /** From a complete export: the open holds, and the idempotency keys and ids of grants, ended holds and passes. */
  holds = 0;
  ids = 0;
  /** From a complete export: the users that were added, with their tokens and without them. */
  users = 0;
  usersWithoutToken = 0;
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

// The result of importing one entry.

export type Result = "created" | "added" | "replaced" | "unchanged" | Problem;

export interface Problem {
  readonly key: string;
  readonly why: string;
  /**
   * The next step for the entry. `again`: the next run tries the same change again. `left alone`: Quipu has its own
   * value, which stays. `taken`: the next run continues from the current value of the source, so the problem is a
   * conflict that the import directory records.
   */
  readonly next: "again" | "left alone" | "taken";
}

/** The errors that concern only one counter. Any other error stops the import, which continues in the next run. */
const counterErrors: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  ...(["OUT_OF_BOUNDS", "OVERFLOW", "NOT_AN_INTEGER", "ONLY_UP", "HELD", "INVALID_ARGUMENT"] as const),
  ...(["VALUE_TOO_LARGE", "KEY_TOO_LARGE", "ABORTED", "BOUND_EXCLUDES_VALUE", "WRONG_TYPE", "KEPT"] as const),
]);

export function problem(entry: Entry, why: string, next: Problem["next"]): Problem {
  return { key: shownName(entry), why, next };
}

/**
 * Converts a refusal to a problem. Rethrows errors that do not concern only this counter, and those after which the
 * change may have been made.
 */
export function refused(entry: Entry, error: unknown): Problem {
  const isRefusal = error instanceof QuipuError && error.outcome === "definite" && counterErrors.has(error.code);
  if (!isRefusal) throw error;
  if (isWrongType(error))
    return problem(entry, "the key has a different type in Quipu; use --overwrite to replace it", "again");
  // The place in a script of the import means nothing to the user.
  const why = error.message.replace(/ script: [\da-f]{40}, on @user_script:\d+\./, "");
  return problem(entry, `${shownValue(entry)} in the source: ${why}`, "again");
}

/** The SDK has the same code for this error as for a string that is no integer. */
export function isWrongType(error: unknown): boolean {
  return error instanceof QuipuError && error.cause instanceof ReplyError && error.cause.code === "WRONGTYPE";
}

export function different(entry: Entry, present: Reply): Problem {
  const shown = present instanceof Uint8Array ? shownText(present) : "nothing";
  return problem(entry, `${shownText(entry.value)} in the source, ${shown} in Quipu`, "left alone");
}
