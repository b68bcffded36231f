/** The result of importing one entry. */
import { type ErrorCode, QuipuError } from "@quipu/core";
import type { Reply } from "quipudb-client";
import { type Entry, shownName, shownText } from "./entry.ts";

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
  ...(["VALUE_TOO_LARGE", "KEY_TOO_LARGE", "CONFLICT", "BOUND_EXCLUDES_VALUE", "WRONG_TYPE"] as const),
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
  return problem(entry, `${shownText(entry.value)} in the source: ${error.message}`, "again");
}

export function different(entry: Entry, present: Reply): Problem {
  const shown = present instanceof Uint8Array ? shownText(present) : "nothing";
  return problem(entry, `${shownText(entry.value)} in the source, ${shown} in Quipu`, "left alone");
}
