/** Logs the bugs that end a request or a connection. The node goes on. */
import { InternalError } from "@quipu/core";
import type { Log } from "@quipu/platform/process/log";

/** `error`: the exception, or the {@link InternalError} that carries it. */
export function logInternalError(log: Log, error: unknown, fields: Readonly<Record<string, unknown>>): void {
  const cause = error instanceof InternalError ? error.cause : error;
  const stack = cause instanceof Error ? cause.stack : undefined;
  log.error({ ...fields, error: stack ?? String(cause) }, "a request failed on an internal error; please report it");
}
