/**
 * A node provider that runs a user's command: `COMMAND add`, `COMMAND remove NAME`. The command may start the node in
 * the background; the node keeps running after the command and this process have ended.
 */
import { type ChildProcessByStdio, spawn } from "node:child_process";
import type { Socket } from "node:net";
import type { Readable } from "node:stream";
import { type Clock, namePattern } from "@quipu/core";
import { type NodeProvider, ProviderFailure } from "./provisioner.ts";

/** The timeout of a command. Clouds take minutes to start a machine, but a command need not wait for that. */
export const commandMsMax = 600_000;
/** The limit on how much of a command's output is kept, for each of its two streams. */
const outputBytesMax = 4_096;
/**
 * The time to wait for the rest of the output after a command exits. Processes that it has started may keep the output
 * open forever.
 */
const lastOutputMs = 100;

export interface CommandLimits {
  /** The time after which a command gets SIGTERM. */
  readonly msMax: number;
  /** The time for cleaning up between SIGTERM and SIGKILL. */
  readonly graceMs: number;
}

const defaults: CommandLimits = { msMax: commandMsMax, graceMs: 10_000 };

type Child = ChildProcessByStdio<null, Readable, Readable>;

export class CommandProvider implements NodeProvider {
  readonly name: string;
  readonly #clock: Pick<Clock, "setTimer">;
  readonly #limits: CommandLimits;
  #running: { readonly what: string; readonly child: Child } | undefined;

  constructor(command: string, clock: Pick<Clock, "setTimer">, limits: Partial<CommandLimits> = {}) {
    this.name = command;
    this.#clock = clock;
    this.#limits = { ...defaults, ...limits };
  }

  async add(): Promise<string | undefined> {
    const name = (await this.#run("add")).trim();
    if (name === "") return undefined;
    if (namePattern.test(name)) return name;
    const shown = JSON.stringify(name.slice(0, 80));
    const text = `${this.name} add printed ${shown}: it must print the new node's name, or nothing`;
    // The command succeeded, so a machine may exist. Pause, because the next call would start another one.
    throw new ProviderFailure(text, commandMsMax);
  }

  async remove(name: string): Promise<void> {
    await this.#run("remove", name);
  }

  /** The running command as text for the operator. Undefined if none runs. */
  get running(): string | undefined {
    return this.#running?.what;
  }

  /** Sends SIGTERM to the running command and all processes that it has started. Returns their process group. */
  interrupt(): number | undefined {
    if (this.#running !== undefined) signalGroup(this.#running.child, "SIGTERM");
    return this.#running?.child.pid;
  }

  /** Runs the command, and resolves to its standard output. Rejects with a {@link ProviderFailure}. */
  async #run(...words: readonly string[]): Promise<string> {
    const what = [this.name, ...words].join(" ");
    // The shell interprets the command, which may have its own arguments, but not `words`. The command gets its own
    // process group, so that its children can be signalled too.
    const child = spawn("/bin/sh", ["-c", `${this.name} "$@"`, "sh", ...words], {
      stdio: ["ignore", "pipe", "pipe"],
      detached: true,
    });
    let output = "";
    let errors = "";
    child.stdout.setEncoding("utf8").on("data", (text: string) => (output = (output + text).slice(0, outputBytesMax)));
    child.stderr.setEncoding("utf8").on("data", (text: string) => (errors = (errors + text).slice(-outputBytesMax)));
    this.#running = { what, child };
    const limit = this.#limit(child);
    const end = await this.#ended(child);
    limit.cancel();
    leaveOutput(child);
    if (end instanceof Error) throw new ProviderFailure(`${what} cannot be run: ${end.message}`);
    if (limit.isOver) {
      throw new ProviderFailure(
        `${what} did not finish within ${Math.round(this.#limits.msMax / 1000)} s and was stopped`,
        commandMsMax,
      );
    }
    if (end === 0) return output;
    const said = errors.trim().split("\n").at(-1) ?? "";
    const how = typeof end === "number" ? `exit code ${end}` : end;
    // A command that was killed may have ordered a machine first, so pause. A shell reports a killed command as 128
    // plus the signal.
    const pauseMs = typeof end === "number" && end < 128 ? 0 : commandMsMax;
    throw new ProviderFailure(`${what} failed (${how})${said === "" ? "" : `: ${said.slice(0, 300)}`}`, pauseMs);
  }

  /** Resolves to the command's exit code, the signal that ended it, or the error that prevented its start. */
  #ended(child: Child): Promise<number | string | Error> {
    return new Promise((resolve) => {
      child.on("error", (error) => {
        this.#running = undefined;
        resolve(error);
      });
      child.on("exit", (code, signal) => {
        // From now on, the process group has only processes that are meant to keep running.
        this.#running = undefined;
        const end = code ?? signal ?? "unknown signal";
        const cancel = this.#clock.setTimer(lastOutputMs, () => setImmediate(resolve, end));
        child.on("close", () => {
          cancel();
          resolve(end);
        });
      });
    });
  }

  /** Ends the command if it takes too long. */
  #limit(child: Child): { readonly isOver: boolean; readonly cancel: () => void } {
    const { msMax, graceMs } = this.#limits;
    const limit = { isOver: false, cancel: () => cancelTimer() };
    const cancelTimer = this.#clock.setTimer(msMax, () => {
      limit.isOver = this.#running?.child === child;
      if (!limit.isOver) return;
      signalGroup(child, "SIGTERM");
      // The shell around the command ends at once, also if the command ignores the signal. So this timer is never
      // cancelled.
      this.#clock.setTimer(graceMs, () => signalGroup(child, "SIGKILL"));
    });
    return limit;
  }
}

/**
 * Discards further output without keeping this process alive. Processes that the command has started may still write
 * there, and would fail or hang if nobody read it.
 */
function leaveOutput({ stdout, stderr }: Child): void {
  for (const stream of [stdout, stderr] as readonly Readable[] as readonly Socket[]) {
    stream.removeAllListeners("data").resume();
    stream.unref();
  }
}

function signalGroup({ pid }: Child, signal: NodeJS.Signals): void {
  if (pid === undefined) return;
  try {
    process.kill(-pid, signal);
  } catch {
    // The process group has already ended.
  }
}
