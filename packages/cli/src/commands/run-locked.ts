/** `quipu lock`: takes the lock, runs the command, and stops it if the lock is lost. */
import { type ChildProcess, spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { constants } from "node:os";
import { setTimeout as pause } from "node:timers/promises";
import { isatty } from "node:tty";
import { invalidConfiguration, QuipuError } from "@quipu/core";
import { ExitWith } from "@quipu/platform/process/exit";
import { connectTo } from "quipudb/admin/endpoint";
import type { Lock } from "quipudb-client";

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
    if (lock === null) throw new QuipuError("ABORTED", `the lock ${name} is held by another client`);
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
        `quipu: the command exited; holding the lock ${name} until its child processes exit: ${left}\n`,
      );
    }
    await pause(checkIntervalMs);
  }
}

/**
 * A shell script that kills the job when the script's standard input ends, which means that `quipu lock` has died. It
 * first reads the target for `kill`. `$1` is the job's variable. A negative target is also the session id, the fourth
 * field after the name in `stat` (proc(5)). The script scans several times, because a process may start another one
 * meanwhile.
 */
const watchdogScript = `read target; read _
[ -z "$target" ] || kill -s KILL -- "$target"
for attempt in 1 2 3 4 5 6 7 8 9 10; do
  files=$(grep -ls "$1" /proc/[0-9]*/environ
    case $target in -*) grep -ls ") [^Z] [0-9]* [0-9]* \${target#-} [^)]*$" /proc/[0-9]*/stat; esac)
  [ -n "$files" ] || break
  for file in $files; do file=\${file#/proc/}; kill -s KILL "\${file%/*}"; done
done`;

/**
 * The command that `quipu lock` runs, together with all processes that it starts
 * (docs/design/interfaces.md#recount-and-jobs).
 *
 * Two things identify the processes of the job: its session, which it has only if there is no terminal, and an
 * environment variable, which Linux shows in /proc. The variable also finds a process that has started its own session.
 */
class LockedJob {
  /**
   * True if standard input is a terminal. A job in its own session could not read from it, so the job then stays in our
   * session, and the terminal sends SIGINT to both.
   */
  readonly hasTerminal: boolean = isatty(0);
  /** The exit code of the command itself. Rejects with INVALID_CONFIGURATION if it cannot be started. */
  readonly exited: Promise<number>;
  /**
   * The environment variable that marks the job's processes. Its name differs for each job, so that a job under two
   * locks has both variables.
   */
  readonly #variable = `QUIPU_JOB_${randomBytes(12).toString("hex")}`;
  readonly #watchdog: ChildProcess;
  readonly #child: ChildProcess;

  constructor([file = "", ...args]: readonly string[], environment: NodeJS.ProcessEnv) {
    // The watchdog has its own session, so it survives a signal to our process group. Its environment lacks the
    // variables of outer jobs.
    this.#watchdog = spawn("/bin/sh", ["-c", watchdogScript, "quipu-lock-watchdog", this.#variable], {
      stdio: ["pipe", "ignore", "ignore"],
      env: { PATH: environment["PATH"] },
      detached: true,
    });
    this.#watchdog.on("error", () => undefined).stdin?.on("error", () => undefined);
    if (this.#watchdog.pid === undefined) {
      const text = `${file} was not started: quipu lock needs /bin/sh to stop the command if quipu lock is killed`;
      throw invalidConfiguration(text);
    }
    const env = { ...environment, [this.#variable]: "1" };
    this.#child = spawn(file, args, { stdio: "inherit", env, detached: !this.hasTerminal });
    this.#watchdog.stdin?.write(`${this.#target ?? ""}\n`);
    this.exited = once(this.#child, "exit").then(
      ([code, signal]) => (code as number | null) ?? 128 + constants.signals[signal as NodeJS.Signals],
      (cause: Error) => {
        throw invalidConfiguration(`${file} cannot be started: ${cause.message}`, cause);
      },
    );
  }

  /**
   * Returns the ids of the job's processes that still run. Without /proc, returns the process group as a negative id,
   * or on a terminal only the command's id.
   */
  processes(): readonly number[] {
    const target = this.#target;
    if (target === undefined) return [];
    if (!existsSync("/proc/self/stat")) return send(target, 0) ? [target] : [];
    const pids = readdirSync("/proc").filter((name) => /^\d+$/.test(name));
    return pids.map(Number).filter((pid) => this.#has(pid));
  }

  signal(signal: NodeJS.Signals): void {
    for (const pid of this.processes()) send(pid, signal);
  }

  /** Stops the watchdog. Call it when no process of the job is left. */
  close(): void {
    this.#watchdog.kill("SIGKILL");
  }

  get #target(): number | undefined {
    const { pid } = this.#child;
    return pid === undefined || this.hasTerminal ? pid : -pid;
  }

  #has(pid: number): boolean {
    try {
      const stat = readFileSync(`/proc/${pid}/stat`, "latin1");
      // See proc(5). The name before these fields can have spaces.
      const [state, , , session] = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
      // A zombie has exited but has not been reaped. In a container without an init process, it never is.
      if (state === "Z") return false;
      if (pid === this.#child.pid || Number(session) === this.#child.pid) return true;
      return readFileSync(`/proc/${pid}/environ`).includes(this.#variable);
    } catch {
      // The process has exited, or belongs to another user.
      return false;
    }
  }
}

/** Sends a signal. Returns false if there is no such process, or if it belongs to another user. */
function send(pid: number, signal: NodeJS.Signals | 0): boolean {
  try {
    return process.kill(pid, signal);
  } catch {
    return false;
  }
}
