/**
 * Leader election for commands that run on several machines while only one does the work: `quipu outbox` and `quipu
 * changes`.
 */
import { setTimeout as pause } from "node:timers/promises";
import type { TableName } from "@quipu/connectors/outbox/postgres-link";
import { type ErrorCode, invalidConfiguration, QuipuError } from "@quipu/core";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { standardLines } from "@quipu/platform/process/line-output";
import type { Log } from "@quipu/platform/process/log";
import { handleSignals } from "@quipu/platform/process/signals";
import { watchSecrets } from "@quipu/platform/secrets/secret-watch";
import { TrustedAuthorities } from "@quipu/platform/tls/trusted-authorities";
import type { Client, Lock } from "quipudb-client";

/**
 * The lease of the lock. If the leader is killed, another process takes its place after this time. It is much longer
 * than a garbage collection pause.
 */
const leaseMs = 5_000;
/** The lock needs no delay after a lost lease, because late writes of the previous leader are refused. */
const delayMs = 0;
const temporary: ReadonlySet<ErrorCode> = new Set([
  "CONNECTION_LOST",
  "NOQUORUM",
  "NOT_READY",
  "OVERLOADED",
  "SHUTTING_DOWN",
]);
/** The pause between two attempts to become the leader. */
const candidacyPauseMs = 1_000;

export interface LeadWorkOptions {
  readonly client: Client;
  /** Returns the name for the locks. Called again before each attempt to acquire them. */
  readonly name: () => Promise<TableName>;
  /** Does the leader's work. The signal aborts when the lock is lost or the process is stopping. */
  readonly work: (leadership: Lock, signal: AbortSignal) => Promise<void>;
  readonly log: Log;
  readonly onTrouble: (why: string) => void;
  readonly signal: AbortSignal;
}

/** Retries `work` until Quipu and PostgreSQL are reachable. After a reboot, they may start later than this process. */
export async function whenReachable<Result>(log: Log, work: () => Promise<Result>): Promise<Result> {
  const onTrouble = changesOf((why) => log.warn({ why }, "waiting for Quipu and PostgreSQL"));
  for (;;) {
    try {
      return await work();
    } catch (error) {
      if (!(error instanceof QuipuError) || !canEnd(error)) throw error;
      if (error.cause instanceof QuipuError && error.cause.code === "INVALID_CONFIGURATION") throw error.cause;
      onTrouble(error.message);
      await pause(candidacyPauseMs);
    }
  }
}

/**
 * True if the error may go away by itself, as when a server is still starting. A wrong password or a missing database
 * needs the operator.
 */
function canEnd({ code, cause }: QuipuError): boolean {
  const { code: state } = (cause ?? {}) as { readonly code?: unknown };
  // 42P07: another process has just created the table.
  const isRefused = typeof state === "string" && /^(?:28|3D|42(?!P07))/.test(state);
  return temporary.has(code) && !isRefused;
}

/**
 * Does the work whenever this process is the leader, until the process is asked to stop, and then calls `close`. Prints
 * "`command` is ready" once it has started.
 */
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
  await served.finally(watchSecrets([TrustedAuthorities.ofProcess()], { clock: new NodeClock(), log: options.log }));
}

/**
 * Does the work whenever this process is the leader, until `signal` aborts. Each server has its own leader, because
 * physical copies of a database have the same name (docs/design/interfaces.md#outbox). The leaders share the lock with
 * the bare name, which excludes a process of Quipu 1.0.0.
 */
async function leadWork({ client, name, work, log, onTrouble, signal }: LeadWorkOptions): Promise<void> {
  const terms = { forMs: leaseMs, delayMs, signal };
  const lead = async (table: TableName, leadership: Lock): Promise<void> => {
    const shared = await client.lock(table.name, { ...terms, shared: true, waitMs: leaseMs });
    if (shared === null) return onTrouble(`a process of an earlier version holds the lock ${table.name}`);
    log.info({ token: String(leadership.token) }, "this process is active");
    // oxlint-disable-next-line no-restricted-properties -- None is a timeout, and their controllers live as long.
    const ends = AbortSignal.any([signal, leadership.signal, shared.signal]);
    try {
      await work(leadership, ends);
    } finally {
      await shared[Symbol.asyncDispose]();
    }
    if (leadership.signal.aborted) log.warn({}, "this process lost its lock and is waiting to reacquire it");
  };
  while (!signal.aborted) {
    try {
      const table = await name();
      await client.lead(`${table.name}@${table.server}`, (leadership) => lead(table, leadership), {
        ...terms,
        onError: ({ message }) => onTrouble(message),
      });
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

/** A lasting problem is logged again after this time, so that it stays among the last lines of the log. */
const reminderMs = 60_000;

/**
 * Returns a function that passes a problem to `tell` when it differs from the previous one, and otherwise once a
 * minute. Undefined means that there is no problem.
 */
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

/**
 * Returns `address` if it is a PostgreSQL URL.
 * @throws QuipuError INVALID_CONFIGURATION otherwise
 */
export function checkDatabaseAddress(command: string, address: string | undefined): string {
  if (address !== undefined && /^postgres(?:ql)?:\/\//.test(address)) return address;
  const text = `missing database address: quipu ${command} postgresql://user:password@host/database`;
  throw invalidConfiguration(text);
}

/** Logs the roles that have lost their privileges on a table. */
export function tellRevoked(log: Log, roles: readonly string[]): void {
  if (roles.length === 0) return;
  log.warn({ roles }, "revoked what the database's default privileges had granted; GRANT what these roles need");
}
