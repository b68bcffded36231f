/** Drives python-load.py, with the Python package of this checkout. */
import { type ChildProcessByStdio, spawn } from "node:child_process";
import path from "node:path";
import { createInterface } from "node:readline";
import type { Readable, Writable } from "node:stream";
import { tokensUsed } from "./clients/decisions.ts";

export interface PythonSetup {
  readonly address: string;
  /** The number of counters and of customers that calls choose from. */
  readonly keys: number;
  readonly redisPort?: number;
  /** The SHA-1 of the Lua script that decides. */
  readonly script?: string;
}

export interface PythonRun {
  readonly count: number;
  readonly seconds: number;
  readonly cpuSeconds: number;
}

export type PythonCall = "add" | "decide" | "usage";

export class PythonLoad {
  /** The versions of Python and redis-py. */
  readonly versions: Promise<string>;
  readonly #child: ChildProcessByStdio<Writable, Readable, null>;
  readonly #lines: AsyncIterator<string>;

  constructor(setup: PythonSetup) {
    const source = path.resolve(import.meta.dirname, "../../python/src");
    const PYTHONPATH = [source, process.env["PYTHONPATH"] ?? []].flat().join(path.delimiter);
    const words = [
      "-B",
      path.join(import.meta.dirname, "python-load.py"),
      JSON.stringify({ ...setup, tokens: tokensUsed }),
    ];
    this.#child = spawn("/usr/bin/python3", words, {
      env: { ...process.env, PYTHONPATH },
      stdio: ["pipe", "pipe", "inherit"],
    });
    this.#lines = createInterface(this.#child.stdout)[Symbol.asyncIterator]();
    this.versions = this.#next();
  }

  get pid(): number {
    return this.#child.pid ?? 0;
  }

  /** With 0 `callers`, it uses the blocking client. */
  async run(system: "quipu" | "redis", call: PythonCall, callers: number, seconds: number): Promise<PythonRun> {
    await this.versions;
    this.#child.stdin.write(`${JSON.stringify([system, call, callers, seconds])}\n`);
    return await this.#next();
  }

  async #next<Value>(): Promise<Value> {
    const line = await this.#lines.next();
    if (line.done === true) throw new Error("python-load.py has failed; its error is above");
    return JSON.parse(line.value) as Value;
  }

  stop(): void {
    this.#child.kill();
  }
}
