/**
 * The spare file of a data directory: disk space that no other program can take (docs/design/storage.md#a-full-disk). A
 * write that finds the disk full shortens the file, and tries again. Its size is its only state, so all threads share it.
 */
import { constants, statSync, truncateSync } from "node:fs";
import { appendFile, stat } from "node:fs/promises";
import path from "node:path";
import { WatchedPath } from "./watched-path.ts";

export const spareName = "spare";

const mebibyte = 1024 * 1024;
const spareBytesMax = 16 * mebibyte;
/** What writes to each directory leave: the log for a checkpoint, which trims it, and the store for the next start. */
const keptBytes: Readonly<Record<string, number>> = { wal: spareBytesMax / 2, store: mebibyte };
const stepBytes = mebibyte / 4;

export class SpareFile {
  readonly #path: string;
  readonly #watched: WatchedPath;
  #goalBytes = 0;

  /** If `root` has no spare file, there is nothing to lend or to fill. */
  constructor(root: string) {
    this.#path = path.join(root, spareName);
    this.#watched = new WatchedPath(this.#path);
  }

  /** Resolves to the bytes that writes to this directory may still take. */
  async bytesFor(directory: string): Promise<number> {
    const stats = await stat(this.#path).catch(() => undefined);
    return Math.max(0, (stats?.size ?? 0) - (keptBytes[directory] ?? 0));
  }

  /** Runs `write`, which is for the file `name`, and repeats it while it finds the disk full and there is more to lend. */
  async withRoom<Result>(name: string, write: () => Result | Promise<Result>): Promise<Result> {
    for (;;) {
      try {
        return await write();
      } catch (error) {
        if (!this.lend(name, error)) throw error;
      }
    }
  }

  /** Frees some space if a write to `name` has failed for lack of it. Returns true if so. */
  lend(name: string, error: unknown): boolean {
    if (!isOfFullDisk(error)) return false;
    const kept = keptBytes[path.dirname(name)] ?? 0;
    try {
      const { size } = statSync(this.#path);
      if (size > kept) truncateSync(this.#path, Math.max(kept, size - stepBytes));
      return size > kept;
    } catch {
      return false;
    }
  }

  /** Takes back what was lent, as far as the disk allows. A new file grows with each call, so that no start waits for it. */
  async refill(): Promise<void> {
    await this.#watched.findIfChanged(async () => ((await this.#grow()) ? undefined : "the file is too small"));
  }

  /** Resolves to true if the file has its full size. */
  async #grow(): Promise<boolean> {
    try {
      let { size } = await stat(this.#path);
      this.#goalBytes = Math.min(spareBytesMax, Math.max(size, this.#goalBytes) + 2 * stepBytes);
      for (; size < this.#goalBytes; size += stepBytes) {
        const zeros = new Uint8Array(Math.min(stepBytes, this.#goalBytes - size));
        await appendFile(this.#path, zeros, { flag: constants.O_WRONLY | constants.O_APPEND });
      }
      return this.#goalBytes === spareBytesMax;
    } catch {
      // The next call goes on. Other parts report a disk that is full, failing or gone.
      return false;
    }
  }
}

function isOfFullDisk(error: unknown): boolean {
  const { code, cause } = (error ?? {}) as NodeJS.ErrnoException;
  return code === "ENOSPC" || code === "EDQUOT" || (cause !== undefined && isOfFullDisk(cause));
}
