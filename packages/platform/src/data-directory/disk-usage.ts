/** Measures how full the disk is, and how much of it this node uses. */
import { lstat, readdir, stat } from "node:fs/promises";
import { type Clock, withTimeout } from "@quipu/core";
import { WatchedPath } from "../ports/watched-path.ts";
import { volumeEntries } from "./data-directory.ts";
import path from "node:path";

export interface DiskFigures {
  readonly sizeBytes: number;
  readonly freeBytes: number;
  readonly usedBytes: Readonly<Record<string, number>>;
}

/**
 * The time for which a measurement is reused. A large store has hundreds of files, so they are not counted for each
 * request.
 */
const freshMs = 5_000;
/** The longest wait for a measurement. A disk that hangs must not block the other metrics. */
const timeoutMs = 500;
/**
 * The parts of the data directory that have their own label. Everything else, such as logs that were set aside, is
 * `other`.
 */
const parts: ReadonlySet<string> = new Set(["wal", "store"]);
/** The unit of `Stats.blocks` on every system. */
const blockBytes = 512;

export class DiskUsage {
  readonly #directory: string;
  readonly #clock: Pick<Clock, "monotonicMs" | "setTimer">;
  #measuring: Promise<void> | undefined;
  #measuredMs = Number.NEGATIVE_INFINITY;
  /** The last measurement. Undefined before the first one, or if it failed. */
  figures: DiskFigures | undefined;

  constructor(directory: string, clock: Pick<Clock, "monotonicMs" | "setTimer">) {
    this.#directory = directory;
    this.#clock = clock;
  }

  /** Updates {@link figures}, but waits at most {@link timeoutMs}. Never rejects. */
  async refresh(): Promise<void> {
    if (this.#measuring === undefined && this.#clock.monotonicMs() - this.#measuredMs >= freshMs) {
      this.#measuring = this.#measure().finally(() => {
        this.#measuring = undefined;
        this.#measuredMs = this.#clock.monotonicMs();
      });
    }
    if (this.#measuring !== undefined) await withTimeout(this.#clock, timeoutMs, this.#measuring);
  }

  async #measure(): Promise<void> {
    try {
      const { diskBytes, freeDiskBytes } = await new WatchedPath(this.#directory).readDisk();
      const usedBytes = await this.#used();
      this.figures = { sizeBytes: diskBytes, freeBytes: freeDiskBytes, usedBytes };
    } catch {
      // The directory is gone, or the disk is failing. These metrics then have no samples, and others show the reason.
      this.figures = undefined;
    }
  }

  async #used(): Promise<Readonly<Record<string, number>>> {
    const used: Record<string, number> = { wal: 0, store: 0, other: 0 };
    for (const name of await this.#names()) {
      const [top = ""] = name.split(path.sep);
      const part = parts.has(top) ? top : "other";
      // A file may be removed between the listing and this call.
      const stats = await lstat(path.join(this.#directory, name)).catch(() => undefined);
      used[part] = (used[part] ?? 0) + (stats?.blocks ?? 0) * blockBytes;
    }
    return used;
  }

  async #names(): Promise<readonly string[]> {
    const names: string[][] = [];
    for (const top of await readdir(this.#directory)) {
      if (volumeEntries.has(top)) continue;
      const file = path.join(this.#directory, top);
      // `stat` follows a symbolic link, which may lead to another disk.
      const isDirectory = (await stat(file).catch(() => undefined))?.isDirectory() === true;
      const below = isDirectory ? await readdir(file, { recursive: true }) : [];
      names.push([top, ...below.map((name) => path.join(top, name))]);
    }
    return names.flat();
  }
}
