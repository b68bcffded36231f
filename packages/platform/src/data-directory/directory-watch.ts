/**
 * Detects that the data directory was removed, moved or replaced while the process runs, for instance by a clean-up
 * job, an unmounted volume, or a restored backup.
 *
 * The process still has its files open, and writes and syncs succeed, but no later start will find the files. So the
 * process compares the paths with the open files once a second, and once more before it reports a clean stop.
 */
import { type Clock, DiskError, QuipuError } from "@quipu/core";
import { Controller, type ControllerMonitor } from "@quipu/shard";
import type { WatchedDisk } from "../ports/node-disk.ts";
import type { Log } from "../process/log.ts";
import type { DataDirectory } from "./data-directory.ts";

export interface WatchedDirectory {
  readonly data: Pick<DataDirectory, "path" | "findLost">;
  readonly disk: Pick<WatchedDisk, "findLost">;
  /** Called with an error when a part is lost, and with undefined when everything is back. */
  readonly onChange: (lost: QuipuError | undefined) => void;
}

/**
 * The interval between checks. It is short because changes acknowledged between a loss and the next check are on no
 * disk. A check takes one system call for each directory that has not changed.
 */
const checkIntervalMs = 1_000;

export class DirectoryWatch {
  readonly #clock: Clock;
  readonly #log: Log;
  readonly #monitor: ControllerMonitor | undefined;
  #watched: WatchedDirectory | undefined;
  #lost: QuipuError | undefined;
  #controller: Controller | undefined;

  constructor(clock: Clock, log: Log, monitor?: ControllerMonitor) {
    this.#clock = clock;
    this.#log = log;
    this.#monitor = monitor;
  }

  /** The current problem, or undefined. */
  get lost(): QuipuError | undefined {
    return this.#lost;
  }

  start(watched: WatchedDirectory): void {
    this.#watched = watched;
    const options = { name: "data directory", intervalMs: checkIntervalMs, reconcile: () => this.check() };
    this.#controller = new Controller({ clock: this.#clock, monitor: this.#monitor }, options);
  }

  /** Checks a last time. Call it after the last write, while the files are still open. */
  async stop(): Promise<void> {
    await this.#controller?.close();
    await this.check();
  }

  /** Checks now. */
  async check(): Promise<void> {
    if (this.#watched === undefined) return;
    const { data, disk, onChange } = this.#watched;
    let what: string | undefined;
    try {
      what = (await disk.findLost()) ?? (await data.findLost());
    } catch (error) {
      // If the disk cannot answer, the next write fails too, and then the process ends.
      this.#controller?.failed(error);
      this.#log.warn({ error: String(error) }, "cannot check whether the data directory is still in place");
      return;
    }
    if ((what === undefined) === (this.#lost === undefined)) return;
    this.#lost = what === undefined ? undefined : directoryLost(data.path, what);
    onChange(this.#lost);
  }
}

function directoryLost(directory: string, what: string): QuipuError {
  const when = `the data directory ${directory} was removed, moved or replaced while the server was running`;
  return new QuipuError("DATA_DIRECTORY_LOST", `${when}: ${what}`);
}

/** True if the error means that a file or directory no longer exists. */
export function isOfMissingFile(error: unknown): boolean {
  if (error instanceof DiskError) return error.code === "ENOENT";
  return error instanceof Error && error.cause !== undefined && isOfMissingFile(error.cause);
}
