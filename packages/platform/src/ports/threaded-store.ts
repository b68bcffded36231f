/**
 * The state store on a real disk. A worker thread sorts, compacts and verifies its files, so clients do not wait for
 * that. The thread starts with the first large job and ends when it is idle, so a small server does not pay for it.
 */
import { existsSync, mkdtempSync, renameSync, rmSync } from "node:fs";
import { rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { Worker } from "node:worker_threads";
import { type Clock, DiskError, type ErrorCode, invalidConfiguration, QuipuError } from "@quipu/core";
import { type StateFile, StateStore, storeDirectory, storeSettingsFor, Workspace } from "@quipu/store";
import { bytesOfJob, type Job, runJob } from "@quipu/store/jobs";
import { NodeClock } from "./node-clock.ts";
import { NodeDisk } from "./node-disk.ts";
import { SpareFile } from "./spare-file.ts";
import { WatchedPath } from "./watched-path.ts";
import path from "node:path";

/** Starts a job, or aborts it if `job` is absent. */
export interface JobRequest {
  readonly id: number;
  readonly job?: Job;
}

/** An error in a form that survives the way between threads. */
export type JobFailure =
  | { readonly type: "disk"; readonly code: string; readonly path: string; readonly message: string }
  | { readonly type: "expected"; readonly code: ErrorCode; readonly message: string }
  | { readonly type: "bug"; readonly error: unknown };

export type JobReply = { readonly id: number } & ({ readonly file: StateFile } | { readonly failure: JobFailure });

/** A smaller job takes less than a millisecond, and runs on the calling thread. */
const threadBytesMin = 32 * 1024;
/** A new thread compiles its code again, which delays replies on a small machine. So it outlasts short breaks of the load. */
const idleMs = 60_000;
/** After a job of this size, the thread has tens of megabytes to give back. It then outlasts only the pause between checkpoints. */
const largeJobBytes = 32 * 1024 * 1024;
const idleAfterLargeJobMs = 7_000;
/** A worker thread cannot load the TypeScript sources, on which some tests run. */
const hasThread = import.meta.url.endsWith(".js");

export class ThreadedStore extends StateStore {
  readonly #disk: NodeDisk;
  readonly #thread: JobThread;

  /** The store is in a subdirectory of `root`, which must exist. A node with little memory gets smaller buffers. */
  constructor(root: string, memoryBytes: number = Infinity) {
    const [disk, thread] = [new NodeDisk(root), new JobThread(root)];
    const [spare, directory] = [new SpareFile(root), new WatchedPath(root)];
    super(disk, {
      settings: storeSettingsFor(memoryBytes),
      readRoom: async () => ({ ...(await directory.readDisk()), spareBytes: await spare.bytesFor(storeDirectory) }),
      runJob: async (job, signal) => {
        if (!hasThread || bytesOfJob(job) < threadBytesMin) return await runJob(disk, job, signal);
        const file = await thread.run(job, signal);
        // A disk notices the loss only of files that it has opened.
        if (job.type === "write") await (await disk.open(job.path, { create: "no" })).close();
        return file;
      },
    });
    this.#disk = disk;
    this.#thread = thread;
  }

  /** Returns a description of a file that another process removed, moved or replaced, or undefined. */
  findLost(): Promise<string | undefined> {
    return this.#disk.findLost();
  }

  override async close(): Promise<void> {
    await super.close();
    await this.#thread.end();
  }
}

function temporaryDirectory(): string {
  try {
    return mkdtempSync(path.join(tmpdir(), "quipu-"));
  } catch (cause) {
    const text = `cannot write temporary files to ${tmpdir()}: set TMPDIR to a writable directory`;
    throw invalidConfiguration(text, cause);
  }
}

/** Runs `action` with a workspace in the directory for temporary files. Deletes it afterwards, or at `process.exit`. */
export async function withWorkspace<Result>(
  action: (options: {
    readonly clock: Clock;
    readonly store: StateStore;
    readonly workspace: Workspace;
    /** The temporary directory, in which the caller may keep files of its own. */
    readonly directory: string;
  }) => Promise<Result>,
): Promise<Result> {
  const root = temporaryDirectory();
  const removeNow = (): void => {
    // Other threads still run, and could add a file under the old name.
    if (existsSync(root)) renameSync(root, `${root}.removed`);
    rmSync(`${root}.removed`, { recursive: true, force: true });
  };
  process.once("exit", removeNow);
  const store = new ThreadedStore(root);
  const clock = new NodeClock();
  const workspace = new Workspace(store, clock);
  try {
    return await action({ clock, store, workspace, directory: root });
  } finally {
    await workspace.close();
    await store.close();
    await rm(root, { recursive: true, force: true });
    process.off("exit", removeNow);
  }
}

class JobThread {
  readonly #root: string;
  #worker: Worker | undefined;
  readonly #waiting = new Map<number, (reply: JobReply) => void>();
  #lastId = 0;
  #idleMs = idleMs;
  #idleTimer: NodeJS.Timeout | undefined;

  constructor(root: string) {
    this.#root = path.resolve(root);
  }

  async run(job: Job, signal: AbortSignal | undefined): Promise<StateFile> {
    signal?.throwIfAborted();
    clearTimeout(this.#idleTimer);
    const [worker, id] = [(this.#worker ??= this.#start()), ++this.#lastId];
    const abort = (): void => worker.postMessage({ id } satisfies JobRequest, []);
    signal?.addEventListener("abort", abort);
    worker.ref();
    if (bytesOfJob(job) >= largeJobBytes) this.#idleMs = idleAfterLargeJobMs;
    const moved = job.type === "write" && job.from instanceof Uint8Array ? [job.from.buffer] : [];
    worker.postMessage({ id, job } satisfies JobRequest, moved);
    const reply = await new Promise<JobReply>((resolve) => void this.#waiting.set(id, resolve));
    this.#waiting.delete(id);
    signal?.removeEventListener("abort", abort);
    if (this.#waiting.size === 0) {
      worker.unref();
      this.#idleTimer = setTimeout(() => void this.end(), this.#idleMs).unref();
    }
    if ("failure" in reply) throw errorOf(reply.failure);
    return reply.file;
  }

  async end(
    failure: JobFailure = { type: "expected", code: "SHUTTING_DOWN", message: "the state store is closed" },
  ): Promise<void> {
    const worker = this.#worker;
    this.#worker = undefined;
    this.#idleMs = idleMs;
    for (const [id, resolve] of this.#waiting) resolve({ id, failure });
    await worker?.terminate();
  }

  #start(): Worker {
    // The flags of an application that embeds Quipu, such as loaders, are not meant for this thread.
    const options = { workerData: this.#root, execArgv: [], resourceLimits: { maxYoungGenerationSizeMb: 4 } };
    return new Worker(new URL("store-worker.js", import.meta.url), options)
      .on("message", (reply: JobReply) => this.#waiting.get(reply.id)?.(reply))
      .on("error", (error) => void this.end({ type: "bug", error }));
  }
}

function errorOf(failure: JobFailure): unknown {
  if (failure.type === "bug") return failure.error;
  if (failure.type === "expected") return new QuipuError(failure.code, failure.message);
  return Object.assign(new DiskError(failure.code, failure.path, "use"), { message: failure.message });
}
