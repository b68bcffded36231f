/** Exit codes, which scripts may rely on: 0 success, 1 failure (or a difference was found), 2 wrong usage. */
import { type ErrorCode, QuipuError } from "@quipu/core";
import { inertText } from "../terminal/inert-text.ts";

export const exitFailure = 1;
export const exitUsage = 2;

/** The errors that exit with code 2, because the operator has to change a flag, a setting or a permission. */
const usageCodes: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  ...(["INVALID_CONFIGURATION", "PUBLIC_BIND_REFUSED", "BACKUP_LOCATION_UNUSABLE"] as const),
]);

/**
 * The command has already reported the problem on standard output. The process prints nothing more, and exits with code 1.
 */
export class AlreadyReported extends Error {}

/** An already reported failure with its own exit code, such as the exit code of the command that `quipu lock` ran. */
export class ExitWith extends AlreadyReported {
  readonly code: number;
  constructor(code: number) {
    super(`exit code ${code}`);
    this.code = code;
  }
}

export function exitCodeOf(error: unknown): number {
  if (error instanceof ExitWith) return error.code;
  return error instanceof QuipuError && usageCodes.has(error.code) ? exitUsage : exitFailure;
}

/** Formats an error as one line. An unexpected error also shows its stack trace. */
export function describeError(error: unknown): string {
  if (error instanceof QuipuError) return inertText(`quipu: ${error.message} [${error.code}]`);
  return inertText(`quipu: ${error instanceof Error ? (error.stack ?? error.message) : String(error)}`);
}
