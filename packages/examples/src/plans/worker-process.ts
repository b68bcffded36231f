/** One worker of the plans demo, as its callers see it. */
import { type ChildProcessByStdio, spawn } from "node:child_process";
import path from "node:path";
import { createInterface } from "node:readline";
import type { Readable, Writable } from "node:stream";
import type { DemoResources } from "../demo.ts";
import type { Delivery, Ending, Job, Order } from "./jobs.ts";

/** What a caller has received. */
export interface Received {
  readonly ending: Ending | "crashed";
  readonly tokens: number;
}

interface Call {
  tokens: number;
  chunksLeft: number;
  readonly resolve: (received: Received) => void;
  readonly reject: (error: Error) => void;
}

export class WorkerProcess {
  readonly #child: ChildProcessByStdio<Writable, Readable, null>;
  readonly #calls = new Map<string, Call>();
  readonly #closed: Promise<void>;
  #failure: Error | undefined;

  constructor(url: string, resources: DemoResources) {
    const script = path.join(import.meta.dirname, `worker${path.extname(import.meta.filename)}`);
    const words = ["--conditions=@quipu/source", "--import", "tsx", script, url];
    this.#child = spawn(process.execPath, words, { stdio: ["pipe", "pipe", "inherit"] });
    resources.children.push(this.#child);
    // Orders to a dead process are lost, and the end of the process ends their calls.
    this.#child.stdin.on("error", () => undefined);
    createInterface(this.#child.stdout).on("line", (line) => this.#receive(JSON.parse(line) as Delivery));
    this.#closed = new Promise((resolve) => this.#child.on("close", () => resolve(this.#endCalls())));
  }

  /** True if a caller is in the middle of an answer. */
  get isStreaming(): boolean {
    return [...this.#calls.values()].some(({ tokens }) => tokens > 0);
  }

  /** Sends a request, and disconnects after `chunksWanted` chunks. */
  call(job: Job, chunksWanted: number): Promise<Received> {
    if (this.#failure !== undefined) return Promise.reject(this.#failure);
    return new Promise((resolve, reject) => {
      this.#calls.set(job.id, { tokens: 0, chunksLeft: chunksWanted, resolve, reject });
      this.#send({ type: "start", ...job });
    });
  }

  kill(): Promise<void> {
    this.#child.kill("SIGKILL");
    return this.#closed;
  }

  stop(): Promise<void> {
    this.#child.stdin.end();
    return this.#closed;
  }

  #send(order: Order): void {
    this.#child.stdin.write(`${JSON.stringify(order)}\n`);
  }

  #receive(delivery: Delivery): void {
    const { id } = delivery;
    const call = this.#calls.get(id) as Call;
    if ("ending" in delivery) {
      this.#calls.delete(id);
      return call.resolve({ ending: delivery.ending, tokens: call.tokens });
    }
    call.tokens += delivery.tokens;
    if (--call.chunksLeft === 0) this.#send({ type: "disconnect", id });
  }

  #endCalls(): void {
    this.#failure = new Error(`a worker has ended with ${this.#child.signalCode ?? this.#child.exitCode}`);
    for (const { tokens, resolve, reject } of this.#calls.values()) {
      if (this.#child.killed) resolve({ ending: "crashed", tokens });
      else reject(this.#failure);
    }
  }
}
