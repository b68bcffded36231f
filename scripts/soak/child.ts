/** The child process in which a soak run takes place, so that a crash or an endless loop fails only that run. */
import { type ChildProcess, spawn } from "node:child_process";
import { tmpdir } from "node:os";

/** Longer than the slowest run takes on a busy machine. */
const runMinutesMax = 100;
/** The time in which an interrupted child may stop its servers. */
const graceMs = 5_000;
/** How much of the end of the output is searched for failures. */
const outputLengthMax = 100_000;
/** How much of it is reported if no line names a failure. */
const tailLength = 4_000;

/** The result of a run. */
export interface Verdict {
  /** What the run has measured. */
  readonly figures?: string | undefined;
  /** A description of the failure. Undefined if the run passed. */
  readonly failure?: string | undefined;
}

export class Child {
  readonly #root: string;
  readonly #process: ChildProcess;
  /** Resolves when the process has ended: to a description of the failure, or to undefined after exit code 0. */
  readonly #ended: Promise<string | undefined>;
  #output = "";
  hasEnded = false;

  /** Starts Node.js with `args` in the directory `root`. */
  constructor(root: string, args: readonly string[], env: NodeJS.ProcessEnv = {}) {
    this.#root = root;
    // In a process group of its own, so that its servers can be ended with it.
    const child = spawn(process.execPath, args, {
      cwd: root,
      env: { ...process.env, NO_COLOR: "1", ...env },
      stdio: ["ignore", "pipe", "pipe", "ipc"],
      detached: true,
    });
    this.#process = child;
    for (const stream of [child.stdout, child.stderr]) {
      stream?.on("data", (chunk: Buffer) => (this.#output = (this.#output + String(chunk)).slice(-outputLengthMax)));
    }
    child.on("exit", () => this.#signal("SIGKILL"));
    this.#ended = new Promise((resolve) => {
      child.on("close", (code, signal) => {
        this.hasEnded = true;
        const failures = this.#output.match(/^(?:FAILED|PROBLEM|seed \d+ FAILED).*/gm);
        const text = failures?.join("\n") ?? this.#output.slice(-tailLength);
        resolve(code === 0 ? undefined : `ended with ${signal ?? `exit code ${code}`}: ${text}`);
      });
    });
  }

  /** Sends a request to a worker. Resolves to a description of the failure, or to undefined if the run passed. */
  ask(request: object, signal: AbortSignal): Promise<string | undefined> {
    const answered = new Promise<Verdict>((resolve) => this.#process.once("message", resolve));
    this.#output = "";
    // If it cannot be sent, the end of the process tells why.
    this.#process.send(request, () => undefined);
    const ended = this.#ended.then((failure) => failure ?? "ended without an answer");
    return this.#watch(Promise.race([answered.then(({ failure }) => failure), ended]), signal);
  }

  /** Lets the process run to its end. Resolves like {@link Child.ask}. */
  finish(signal: AbortSignal): Promise<string | undefined> {
    this.#process.send("end", () => undefined);
    return this.#watch(this.#ended, signal);
  }

  /** Lets the process run to its end. Its figures are a line `FIGURES …`, or the totals of its tests. */
  async run(signal: AbortSignal): Promise<Verdict> {
    const failure = await this.finish(signal);
    return { failure, figures: this.#output.match(/(?<=^FIGURES ).*|^\d+ passed, .*/gm)?.at(-1) };
  }

  async #watch(result: Promise<string | undefined>, signal: AbortSignal): Promise<string | undefined> {
    const stop = (): void => {
      this.#signal("SIGINT");
      setTimeout(() => this.#signal("SIGKILL"), graceMs).unref();
    };
    const timer = setTimeout(() => {
      this.#output += `\nFAILED to end within ${runMinutesMax} minutes\n`;
      stop();
    }, runMinutesMax * 60_000);
    signal.addEventListener("abort", stop);
    const failure = await result;
    clearTimeout(timer);
    signal.removeEventListener("abort", stop);
    // The record is committed, so it names no path of this machine.
    return failure?.replaceAll(`${this.#root}/`, "").replaceAll(tmpdir(), "$TMPDIR");
  }

  #signal(name: NodeJS.Signals): void {
    try {
      if (!this.hasEnded && this.#process.pid !== undefined) process.kill(-this.#process.pid, name);
    } catch {
      // No process of the group is left.
    }
  }
}
