/** `quipu lock`: takes the lock, runs the command, and stops it if the lock is lost. */
import { setTimeout as pause } from "node:timers/promises";
import { QuipuError } from "@quipu/core";
import { ExitWith } from "@quipu/platform/process/exit";
import type { Lock } from "quipudb-client";
import { connectTo } from "quipudb-client/admin";
import { LockedJob } from "./locked-job.ts";

export interface LockedOptions {
  readonly endpoint: string;
  readonly wait: number;
  readonly for: number;
  readonly permits?: number;
  readonly shared?: boolean;
  readonly owner: string;
}

/**
 * The time between SIGTERM and SIGKILL, as a share of the lease. The SDK reports the loss when a tenth of the lease is
 * left, and the command must have ended before the server gives the lock to others.
 */
const graceShare = 1 / 20;

export async function runLocked(name: string, words: readonly string[], options: LockedOptions): Promise<void> {
  const { endpoint, wait, for: forMs, permits, shared = false, owner } = options;
  const client = await connectTo(endpoint, process.env);
  try {
    const kind = permits === undefined ? { shared } : { permits };
    const lock = await client.lock(name, { waitMs: wait, forMs, owner, ...kind });
    if (lock === null) throw new QuipuError("CONFLICT", `others have the lock ${name}`);
    let code: number;
    try {
      code = await run(lock, words, forMs * graceShare);
    } finally {
      await lock[Symbol.asyncDispose]();
    }
    if (lock.signal.aborted) throw new QuipuError("FENCED", `the lock ${name} was lost, so the command was stopped`);
    if (code !== 0) throw new ExitWith(code);
  } finally {
    await client.close();
  }
}

/** The signals that are forwarded to the command. A terminal already sends SIGINT to both processes. */
const forwarded: readonly NodeJS.Signals[] = ["SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT", "SIGUSR1", "SIGUSR2"];

/**
 * The interval between checks for processes that the command has left behind. Each check reads two small files for
 * every process on the machine.
 */
const checkIntervalMs = 100;

/** Resolves to the exit code of the command, when all its processes have ended. */
async function run(lock: Lock, words: readonly string[], graceMs: number): Promise<number> {
  const environment = { ...process.env, QUIPU_LOCK_NAME: lock.name, QUIPU_LOCK_TOKEN: lock.token.toString() };
  const job = new LockedJob(words, environment);
  let hasExited = false;
  const forward = (signal: NodeJS.Signals): void => {
    if (signal !== "SIGINT" || !job.hasTerminal) job.signal(signal);
    // Processes that a shell has put into the background ignore SIGINT.
    else if (hasExited) job.signal("SIGTERM");
  };
  for (const signal of forwarded) process.on(signal, forward);
  let killTimer: NodeJS.Timeout | undefined;
  // Kill repeatedly, because a process may start another one meanwhile.
  const kill = (): void => {
    job.signal("SIGKILL");
    killTimer = setTimeout(kill, checkIntervalMs);
  };
  const stop = (): void => {
    job.signal("SIGTERM");
    killTimer = setTimeout(kill, graceMs);
  };
  lock.signal.addEventListener("abort", stop, { once: true });
  if (lock.signal.aborted) stop();
  try {
    const code = await job.exited;
    hasExited = true;
    await untilNoneIsLeft(job, lock);
    return code;
  } finally {
    clearTimeout(killTimer);
    lock.signal.removeEventListener("abort", stop);
    for (const signal of forwarded) process.removeListener(signal, forward);
    job.close();
  }
}

async function untilNoneIsLeft(job: LockedJob, { name, signal }: Lock): Promise<void> {
  // Check twice, because one scan can miss a process that starts another one and exits meanwhile.
  const isOver = (): boolean => job.processes().length === 0 && job.processes().length === 0;
  for (let checks = 0; !isOver(); checks++) {
    // Delay the message, because most processes exit a moment after the command.
    if (checks === 5 && !signal.aborted) {
      const left = job.processes().join(", ");
      process.stderr.write(
        `quipu: the command has ended; keeping the lock ${name} until its processes have too: ${left}\n`,
      );
    }
    await pause(checkIntervalMs);
  }
}
