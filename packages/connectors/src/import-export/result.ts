/** What became of one entry. */
import { type ErrorCode, QuipuError } from "@quipu/core";
import type { Reply } from "quipudb-client";
import { type Entry, shownName, shownText } from "./entry.ts";

export type Result = "created" | "added" | "replaced" | "unchanged" | Problem;

export interface Problem {
  readonly key: string;
  readonly why: string;
  /**
   * What becomes of the entry. `again`: the next run tries the same again. `left alone`: Quipu has a value of its own, which stays. `taken`:
   * the next run continues from the present value of the source, so the problem is a conflict that the import directory keeps.
   */
  readonly next: "again" | "left alone" | "taken";
}

/** Errors about this one counter. After others the import stops, and continues in the next run. */
const counterErrors: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  ...(["OUT_OF_BOUNDS", "OVERFLOW", "NOT_AN_INTEGER", "ONLY_UP", "HELD", "INVALID_ARGUMENT"] as const),
  ...(["VALUE_TOO_LARGE", "KEY_TOO_LARGE", "CONFLICT", "BOUND_EXCLUDES_VALUE", "WRONG_TYPE"] as const),
]);

export function problem(entry: Entry, why: string, next: Problem["next"]): Problem {
  return { key: shownName(entry), why, next };
}

/** Throws errors that are not about this one counter, and those after which the change may have been made. */
export function refused(entry: Entry, error: unknown): Problem {
  const isRefusal = error instanceof QuipuError && error.outcome === "definite" && counterErrors.has(error.code);
  if (!isRefusal) throw error;
  return problem(entry, `${shownText(entry.value)} in the source: ${error.message}`, "again");
}

export function different(entry: Entry, present: Reply): Problem {
  const shown = present instanceof Uint8Array ? shownText(present) : "nothing";
  return problem(entry, `${shownText(entry.value)} in the source, ${shown} in Quipu`, "left alone");
}
