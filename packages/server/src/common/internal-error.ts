/** Logs bugs that end a request or a connection. The node keeps running. */
import { InternalError } from "@quipu/core";
import type { Log } from "@quipu/platform/process/log";

/** Logs a bug with its stack. `error` is the exception, or the {@link InternalError} that wraps it. */
export function logInternalError(log: Log, error: unknown, fields: Readonly<Record<string, unknown>>): void {
  const cause = error instanceof InternalError ? error.cause : error;
  const stack = cause instanceof Error ? cause.stack : undefined;
  log.error({ ...fields, error: stack ?? String(cause) }, "a request failed with an internal error; please report it");
}
