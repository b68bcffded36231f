/** The server's log: JSON lines on standard error (pino). Standard output is for results. */
import type { Logger } from "@quipu/core";
import { pino } from "pino";
import { inertText } from "../terminal/inert-text.ts";
import { type LineOutput, standardLines } from "./line-output.ts";

export const logLevels = ["fatal", "error", "warn", "info", "debug", "trace", "silent"] as const;
export type LogLevel = (typeof logLevels)[number];

/** The logger that all parts of the server use: structured fields first, then a message. */
export interface Log extends Logger {
  readonly debug: Logger["info"];
  readonly fatal: Logger["info"];
  /** Number of lines lost since the start because the reader was too slow. Absent if lines are never lost. */
  readonly linesLost?: () => number;
}

/**
 * Creates the logger. It does not use pino's own destinations: a synchronous one blocks if the reader is slow, and an
 * asynchronous one loses the last lines of a process.
 */
export function createLog(level: LogLevel, output: LineOutput = standardLines(2)): Log {
  const logger = pino({ level, base: null }, { write: (line: string) => output.write(inertText(line)) });
  // Report lost lines at a level that is always shown, so that a gap in the log is never silent.
  const warningLevel = level === "fatal" || level === "error" ? level : "warn";
  output.recoveries.add((lost) =>
    logger[warningLevel](
      { lost, lostSinceStart: output.linesLost },
      "log lines were lost here because they could not be written",
    ),
  );
  return {
    linesLost: () => output.linesLost,
    debug: (fields, message) => logger.debug(fields, message),
    info: (fields, message) => logger.info(fields, message),
    warn: (fields, message) => logger.warn(fields, message),
    error: (fields, message) => logger.error(fields, message),
    fatal: (fields, message) => logger.fatal(fields, message),
  };
}

/** A logger that drops everything, for tests and embedded use. */
export const silentLog: Log = {
  debug: () => {},
  info: () => {},
  warn: () => {},
  error: () => {},
  fatal: () => {},
};
