/**
 * The command of `quipu lock`, together with all processes that it starts (decision 0074).
 *
 * Two things tell which processes belong to the job: its session, which it has only without a terminal, and a variable in its environment,
 * which Linux shows in /proc. The variable also finds a process that has begun a session of its own.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { constants } from "node:os";
import { isatty } from "node:tty";
import { QuipuError } from "@quipu/core";

/**
 * Kills the job when its standard input ends, that is when `quipu lock` has died. It first reads what to give to `kill`. `$1` is the variable.
 * A negative target is also the session, the fourth field behind the name in `stat` (proc(5)). It looks several times, because a process may start another one meanwhile.
 */
const watchdogScript = `read target; read _
[ -z "$target" ] || kill -s KILL -- "$target"
for attempt in 1 2 3 4 5 6 7 8 9 10; do
  files=$(grep -ls "$1" /proc/[0-9]*/environ
    case $target in -*) grep -ls ") [^Z] [0-9]* [0-9]* \${target#-} [^)]*$" /proc/[0-9]*/stat; esac)
  [ -n "$files" ] || break
  for file in $files; do file=\${file#/proc/}; kill -s KILL "\${file%/*}"; done
done`;

export class LockedJob {
  /** A job in a session of its own could not read from the terminal. So there it stays in ours, and the terminal sends SIGINT to both. */
  readonly hasTerminal: boolean = isatty(0);
  /** The exit code of the command itself. Rejects with INVALID_CONFIGURATION if it cannot be started. */
  readonly exited: Promise<number>;
  /** The name differs for each job, so that a job under two locks has both variables. */
  readonly #variable = `QUIPU_JOB_${randomBytes(12).toString("hex")}`;
  readonly #watchdog: ChildProcess;
  readonly #child: ChildProcess;

  constructor([file = "", ...args]: readonly string[], environment: NodeJS.ProcessEnv) {
    // In a session of its own, it survives a signal to our process group. Its environment lacks the variables of outer jobs.
    this.#watchdog = spawn("/bin/sh", ["-c", watchdogScript, "quipu-lock-watchdog", this.#variable], {
      stdio: ["pipe", "ignore", "ignore"],
      env: { PATH: environment["PATH"] },
      detached: true,
    });
    this.#watchdog.on("error", () => undefined).stdin?.on("error", () => undefined);
    if (this.#watchdog.pid === undefined) {
      const text = `${file} was not started: quipu lock needs /bin/sh, to end the command if it is killed itself`;
      throw new QuipuError("INVALID_CONFIGURATION", text);
    }
    const env = { ...environment, [this.#variable]: "1" };
    this.#child = spawn(file, args, { stdio: "inherit", env, detached: !this.hasTerminal });
    this.#watchdog.stdin?.write(`${this.#target ?? ""}\n`);
    this.exited = once(this.#child, "exit").then(
      ([code, signal]) => (code as number | null) ?? 128 + constants.signals[signal as NodeJS.Signals],
      (cause: Error) => {
        throw new QuipuError("INVALID_CONFIGURATION", `${file} cannot be started: ${cause.message}`, { cause });
      },
    );
  }

  /** The ids of the processes that still run. Without /proc: the process group as a negative id, or in a terminal only the command. */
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

  /** Call it when no process is left. */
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
      // It has ended, but its parent has not noticed; in a container without an init process, nobody ever does.
      if (state === "Z") return false;
      if (pid === this.#child.pid || Number(session) === this.#child.pid) return true;
      return readFileSync(`/proc/${pid}/environ`).includes(this.#variable);
    } catch {
      // It has ended, or belongs to another user.
      return false;
    }
  }
}

/** False: there is no such process, or it belongs to another user. */
function send(pid: number, signal: NodeJS.Signals | 0): boolean {
  try {
    return process.kill(pid, signal);
  } catch {
    return false;
  }
}
