/** Errors of nodes under test, for traces and verdicts. */
import { QuipuError } from "@quipu/core";
import { SimulationFailure } from "../failure.ts";

/** Returns the root cause of an error, or the first `SimulationFailure` among its causes. */
export function rootOf(error: unknown): unknown {
  let cause = error;
  while (cause instanceof Error && !(cause instanceof SimulationFailure) && cause.cause instanceof Error)
    cause = cause.cause;
  return cause;
}

/** True if the error reports a corrupt log or store. */
export function isDamage(error: unknown): boolean {
  return error instanceof QuipuError && (error.code === "LOG_CORRUPT" || error.code === "STORE_CORRUPT");
}

export function describe(error: unknown): string {
  return error instanceof Error ? `${error.name}: ${error.message}` : String(error);
}
