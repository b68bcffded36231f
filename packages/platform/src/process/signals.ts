/**
 * Signal handling of a server process (docs/design/interfaces.md#overload). SIGTERM and SIGINT stop it gracefully; a
 * second one ends it at once. Signals that log rotation and terminals send to many servers are only logged, as in
 * Redis.
 */
import { constants } from "node:os";
import { isatty } from "node:tty";
import type { Log } from "./log.ts";

export type EndingSignal = "SIGINT" | "SIGTERM" | "SIGHUP";

export interface SignalHandlers {
  /** Shuts down gracefully. Called once; when it resolves, the process ends. */
  readonly end: (signal: EndingSignal) => Promise<void>;
  /** Called before a second signal ends the process at once. */
  readonly endAtOnce?: () => void;
  readonly log?: Log;
}

/** Installs the signal handlers, replacing those of an earlier call. During startup, a process has simpler handlers. */
export function handleSignals({ end, endAtOnce, log }: SignalHandlers): void {
  // Check this now: after the terminal is closed, the system no longer reports it as a terminal.
  const hasTerminal = isatty(0);
  let isEnding = false;
  const endOn = (signal: EndingSignal): void => {
    if (isEnding) {
      endAtOnce?.();
      process.exit(128 + constants.signals[signal]);
    }
    isEnding = true;
    void end(signal).then(() => leave(signal));
  };
  const handlers: Readonly<Record<string, () => void>> = {
    SIGINT: () => endOn("SIGINT"),
    SIGTERM: () => endOn("SIGTERM"),
    // If the process was started in a terminal, SIGHUP means that the terminal was closed, and the process ends.
    // Otherwise it comes from log rotation.
    SIGHUP: () => (hasTerminal ? endOn("SIGHUP") : ignore("SIGHUP")),
    SIGUSR1: () => ignore("SIGUSR1"),
    SIGUSR2: () => ignore("SIGUSR2"),
  };
  const ignore = (signal: string): void =>
    log?.info({ signal }, "signal ignored: the log goes to standard error, so there are no log files to reopen");
  for (const [signal, handler] of Object.entries(handlers)) {
    const earlier = process.listeners(signal as NodeJS.Signals);
    // Add the new handler before removing the old one: without any handler, the signal would end the process.
    process.on(signal, handler);
    for (const each of earlier) process.removeListener(signal, each);
  }
}

function leave(signal: EndingSignal): void {
  if (signal !== "SIGHUP") process.exit(0);
  // Node.js 20 crashes if it exits normally after its terminal is gone, because it tries to restore the terminal's
  // settings. So end the process by the signal itself.
  process.removeAllListeners(signal);
  process.kill(process.pid, signal);
}
