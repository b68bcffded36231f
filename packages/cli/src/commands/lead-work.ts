/** Commands that run on several machines, of which one does the work: `quipu outbox`, `quipu changes`. */
import { setTimeout as pause } from "node:timers/promises";
import { type ErrorCode, QuipuError } from "@quipu/core";
import { standardLines } from "@quipu/platform/process/line-output";
import type { Log } from "@quipu/platform/process/log";
import type { Client, Lock } from "quipudb-client";
import { handleSignals } from "./signals.ts";

/** After a kill, another process continues when this time is over. Much longer than a pause for garbage collection. */
const leaseMs = 5_000;
/** The late writes of the last process are refused, so nobody has to wait for them. */
const delayMs = 0;
const temporary: ReadonlySet<ErrorCode> = new Set([
  "CONNECTION_LOST",
  "NOQUORUM",
  "NOT_READY",
  "OVERLOADED",
  "SHUTTING_DOWN",
]);
/** Between two attempts to become the one that does the work. */
const candidacyPauseMs = 1_000;

export interface LeadWorkOptions {
  readonly client: Client;
  /** Of the lock. Asked again before each attempt to get it. */
  readonly name: () => Promise<string>;
  /** Gets a signal that aborts when the lock is lost, or the process ends. */
  readonly work: (leadership: Lock, signal: AbortSignal) => Promise<void>;
  readonly log: Log;
  readonly onTrouble: (why: string) => void;
  readonly signal: AbortSignal;
}

/** Repeats the first requests to Quipu and PostgreSQL until both are there: after a restart of the machine, they may come later than this process. */
export async function whenReachable<Result>(log: Log, work: () => Promise<Result>): Promise<Result> {
  const onTrouble = changesOf((why) => log.warn({ why }, "waiting until Quipu and PostgreSQL are there"));
  for (;;) {
    try {
      return await work();
    } catch (error) {
      if (!(error instanceof QuipuError) || !canEnd(error)) throw error;
      onTrouble(error.message);
      await pause(candidacyPauseMs);
    }
  }
}

/** A server may start soon. But a wrong password, or a database that does not exist, needs the operator. */
function canEnd({ code, cause }: QuipuError): boolean {
  const { code: state } = (cause ?? {}) as { readonly code?: unknown };
  // 42P07: another process has just created the table.
  const isRefused = typeof state === "string" && /^(?:28|3D|42(?!P07))/.test(state);
  return temporary.has(code) && !isRefused;
}

/** Does the work until the process is asked to stop. `close`: then, or after a failure. `command` tells when it is ready. */
export async function leadUntilStopped(
  command: string,
  options: Omit<LeadWorkOptions, "signal">,
  close: () => Promise<void>,
): Promise<void> {
  const ending = new AbortController();
  const served = leadWork({ ...options, signal: ending.signal });
  handleSignals({
    end: async () => {
      ending.abort();
      await served;
      await close();
    },
    log: options.log,
  });
  standardLines(1).write(`${command} is ready\n`);
  await served;
}

/** Does the work whenever this process is the leader, until `signal` aborts. */
async function leadWork({ client, name, work, log, onTrouble, signal }: LeadWorkOptions): Promise<void> {
  while (!signal.aborted) {
    try {
      await client.lead(
        await name(),
        async (leadership) => {
          log.info({ token: String(leadership.token) }, "this process does the work");
          // oxlint-disable-next-line no-restricted-properties -- Neither is a timeout, and their controllers live as long.
          await work(leadership, AbortSignal.any([signal, leadership.signal]));
          if (leadership.signal.aborted)
            log.warn({}, "this process has lost its lock, and waits until it gets it again");
        },
        { forMs: leaseMs, delayMs, signal },
      );
    } catch (error) {
      if (signal.aborted) return;
      const isFinal =
        !(error instanceof QuipuError) || error.code === "UNAUTHENTICATED" || error.code === "NOT_PERMITTED";
      if (isFinal) throw error;
      onTrouble(error.message);
      await pause(candidacyPauseMs);
    }
  }
}

/** A trouble that lasts is told again after this time, so that it is among the last lines of the log. */
const reminderMs = 60_000;

/** Tells each reason once in a minute, until another one or none follows. */
export function changesOf(tell: (why: string) => void): (why: string | undefined) => void {
  let last: string | undefined;
  let toldAtMs = 0;
  return (why) => {
    if (why !== undefined && (why !== last || performance.now() - toldAtMs >= reminderMs)) {
      toldAtMs = performance.now();
      tell(why);
    }
    last = why;
  };
}

/** @throws QuipuError INVALID_CONFIGURATION */
export function checkDatabaseAddress(command: string, address: string | undefined): string {
  if (address !== undefined && /^postgres(?:ql)?:\/\//.test(address)) return address;
  const text = `name the database: quipu ${command} postgresql://user:password@host/database`;
  throw new QuipuError("INVALID_CONFIGURATION", text);
}
