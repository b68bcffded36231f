/** Errors of nodes under test, for traces and verdicts. */

import { SimulationFailure } from "../failure.ts";

/** Returns the root cause of an error, or the first `SimulationFailure` among its causes. */
export function rootOf(error: unknown): unknown {
  let cause = error;
  while (cause instanceof Error && !(cause instanceof SimulationFailure) && cause.cause instanceof Error)
    cause = cause.cause;
  return cause;
}

export function describe(error: unknown): string {
  return error instanceof Error ? `${error.name}: ${error.message}` : String(error);
}

/** True if the text has the message of a request that was refused for a time in doubt. */
export function tellsOfDoubt(text: string): boolean {
  return text.includes("does not trust its clock");
}
