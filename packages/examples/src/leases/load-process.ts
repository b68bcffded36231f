/** A process that runs `serveLoad`, as its parent sees it. */
import { type ChildProcessByStdio, spawn } from "node:child_process";
import { EventEmitter, once } from "node:events";
import path from "node:path";
import { createInterface } from "node:readline";
import type { Readable, Writable } from "node:stream";
import type { Figures, News, Order, Pace } from "./load.ts";

/** The arguments of Node.js that start a client of Quipu. */
export const workerWords: readonly string[] = [
  ...["--conditions=@quipu/source", "--import", "tsx"],
  path.join(import.meta.dirname, `worker${path.extname(import.meta.filename)}`),
];

export class LoadProcess {
  readonly child: ChildProcessByStdio<Writable, Readable, null>;
  admitted = 0;
  /** The requests without an answer, at its last news. */
  open = 0;
  readonly #events = new EventEmitter();
  /** Rejects unless the process has ended as it was told to. */
  readonly #ended: Promise<undefined>;
  readonly ready: Promise<unknown>;

  constructor(words: readonly string[]) {
    const child = (this.child = spawn(process.execPath, words, { stdio: ["pipe", "pipe", "inherit"] }));
    // Orders to a dead process are lost.
    child.stdin.on("error", () => undefined);
    createInterface(child.stdout).on("line", (line) => {
      const news = JSON.parse(line) as News;
      if (!("admitted" in news)) return void this.#events.emit("news", news);
      this.admitted += news.admitted;
      this.open = news.open;
    });
    this.#ended = once(child, "close").then(() => {
      if (child.exitCode === 0 || child.killed) return undefined;
      throw new Error(`a client has ended with ${child.signalCode ?? child.exitCode}`);
    });
    this.ready = Promise.race([once(this.#events, "news"), this.#ended]);
  }

  /** Resolves to undefined if the process is killed meanwhile. */
  async run(pace: Pace): Promise<Figures | undefined> {
    await this.ready;
    this.#send({ run: pace });
    const [news] = (await Promise.race([once(this.#events, "news"), this.#ended])) ?? [];
    return (news as { readonly figures: Figures } | undefined)?.figures;
  }

  /** Sets its wall clock. */
  jump(jumpMs: number): void {
    this.#send({ jumpMs });
  }

  #send(order: Order): void {
    this.child.stdin.write(`${JSON.stringify(order)}\n`);
  }

  stop(): Promise<undefined> {
    this.child.stdin.end();
    return this.#ended;
  }
}
