/** A server as a child process. It ends with its parent. If it fails to start, the error has its output. */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { accessSync, constants } from "node:fs";
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { withTimeout } from "@quipu/core";
import { NodeClock } from "../ports/node-clock.ts";

export interface ProcessOptions {
  /** For messages, for example `etcd 2`. */
  readonly name: string;
  /** A path, or a name to find in PATH. */
  readonly program: string;
  readonly arguments: readonly string[];
  readonly environment?: Readonly<Record<string, string>>;
  /**
   * For Quipu's own programs: an IPC channel tells the child that its parent has ended, and it then stops gracefully.
   * The child gets its own process group, so that Ctrl-C in the terminal reaches only the parent, which then stops its
   * children.
   */
  readonly hasChannel?: boolean;
}

export interface Exit {
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
  readonly stdout: string;
  readonly stderr: string;
}

/** The number of most recent characters that are kept of each output stream, for messages and tests. */
const outputCharactersKept = 100_000;
const readyPollMs = 10;

/** The kernel kills a program started like this when its parent ends, also by SIGKILL (Linux). */
const endWithParent = ["/usr/bin/setpriv", "--pdeathsig", "KILL", "--"];

/** The path of an installed program; undefined if there is none. */
export function findProgram(program: string): string | undefined {
  const directories = program.includes("/") ? [""] : (process.env["PATH"] ?? "").split(path.delimiter);
  return directories.map((directory) => path.join(directory, program)).find(isExecutable);
}

function isExecutable(file: string): boolean {
  try {
    accessSync(file, constants.X_OK);
    return true;
  } catch {
    return false;
  }
}

export class ServerProcess {
  readonly name: string;
  /** Resolves when the process has ended, for whatever reason. */
  readonly exited: Promise<Exit>;
  readonly #child: ChildProcess;
  #stdout = "";
  #stderr = "";

  /** Throws if the program is not installed. */
  constructor(options: ProcessOptions) {
    const { name, hasChannel = false } = options;
    const program = findProgram(options.program);
    if (program === undefined) {
      throw new Error(`${name} cannot start: ${options.program} is not installed (see scripts/install-peers.sh)`);
    }
    const prefix = !hasChannel && isExecutable(endWithParent[0] as string) ? endWithParent : [];
    const [command = program, ...words] = [...prefix, program, ...options.arguments];
    this.name = name;
    const child = spawn(command, words, {
      stdio: hasChannel ? ["ignore", "pipe", "pipe", "ipc"] : ["ignore", "pipe", "pipe"],
      env: { ...process.env, ...options.environment },
      detached: hasChannel,
    });
    // Otherwise the channel would keep the parent running.
    child.channel?.unref();
    child.stdout?.setEncoding("utf8").on("data", (text: string) => (this.#stdout = kept(this.#stdout + text)));
    child.stderr?.setEncoding("utf8").on("data", (text: string) => (this.#stderr = kept(this.#stderr + text)));
    this.#child = child;
    this.exited = new Promise((resolve) => {
      const end = (code: number | null, signal: NodeJS.Signals | null): void =>
        resolve({ code, signal, stdout: this.#stdout, stderr: this.#stderr });
      child.once("close", end);
      child.once("error", (error) => {
        this.#stderr += `${error.message}\n`;
        if (child.pid === undefined) end(null, null);
      });
    });
    if (hasChannel) return;
    const kill = (): void => void child.kill("SIGKILL");
    process.once("exit", kill);
    void this.exited.then(() => process.off("exit", kill));
  }

  get pid(): number {
    return this.#child.pid ?? 0;
  }

  get isRunning(): boolean {
    return this.#child.pid !== undefined && this.#child.exitCode === null && this.#child.signalCode === null;
  }

  /** The most recent text on the standard output of the process. */
  get stdout(): string {
    return this.#stdout;
  }

  /** The most recent text on the standard error of the process. */
  get stderr(): string {
    return this.#stderr;
  }

  /**
   * Polls `isReady` until it returns true; an exception counts as false. Rejects if the process ends first. After
   * `timeoutMs`, kills the process and rejects.
   */
  async untilReady(isReady: () => boolean | Promise<boolean>, timeoutMs: number): Promise<void> {
    const clock = new NodeClock();
    const deadlineMs = performance.now() + timeoutMs;
    while (this.isRunning && performance.now() < deadlineMs) {
      // A server may accept the connection of a probe and never answer.
      const asked = Promise.resolve().then(isReady);
      const isAnswered = await withTimeout(clock, deadlineMs - performance.now(), asked).catch(() => false);
      if (isAnswered) return;
      await pause(readyPollMs);
    }
    const isLate = this.isRunning;
    const { code, signal, stdout, stderr } = await this.stop("SIGKILL");
    const reason = isLate ? `was not ready after ${timeoutMs} ms` : `exited with ${signal ?? `code ${code}`}`;
    throw new Error(`${this.name} ${reason}\n${stdout}${stderr}`);
  }

  /** Sends a signal, such as SIGSTOP or SIGCONT, without waiting for its effect. */
  signal(signal: NodeJS.Signals): void {
    this.#child.kill(signal);
  }

  /** Sends the signal, and resolves when the process has ended. */
  stop(signal: NodeJS.Signals): Promise<Exit> {
    if (this.isRunning) this.#child.kill(signal);
    return this.exited;
  }

  /** Sends a message over the channel. Resolves when the child answers, rejects if it ends before. */
  async tell(message: object): Promise<void> {
    if (!this.isRunning) throw new Error(`${this.name} is not running`);
    const answered = once(this.#child, "message");
    const ended = this.exited.then(({ code }) => Promise.reject(new Error(`${this.name} exited with code ${code}`)));
    // The promise that loses the race must not become an unhandled rejection.
    ended.catch(() => undefined);
    answered.catch(() => undefined);
    this.#child.send(message, () => undefined);
    await Promise.race([answered, ended]);
  }
}

function kept(text: string): string {
  return text.slice(-outputCharactersKept);
}
