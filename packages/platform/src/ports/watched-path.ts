/**
 * A file or directory that a watch looks at several times a second. A call through the thread pool wakes two threads,
 * which costs ten times as much as the call itself. So on a local file system, which has the answer in memory, the event
 * loop asks directly. Any other one may hang while it asks its server, and is left to the pool.
 */
import { statfsSync, statSync } from "node:fs";
import { statfs } from "node:fs/promises";

/** The numbers by which Linux' statfs(2) names ext4, XFS, Btrfs, tmpfs and OverlayFS. */
const localTypes: ReadonlySet<number> = new Set([0xef53, 0x58465342, 0x9123683e, 0x01021994, 0x794c7630]);

/** File times are coarse, so a second change within this time may leave them as they are. */
const fileTimeStepMs = 2_000;

export class WatchedPath {
  readonly #path: string;
  #isLocal = false;
  /** The version of the path in which the last search found nothing. */
  #searched: string | undefined;

  constructor(path: string) {
    this.#path = path;
  }

  /** Returns the size of the path's file system, and its free space without what it reserves for root. */
  async readDisk(): Promise<Readonly<Record<"diskBytes" | "freeDiskBytes", number>>> {
    const { type, blocks, bavail, bsize } = this.#isLocal ? statfsSync(this.#path) : await statfs(this.#path);
    this.#isLocal = localTypes.has(type);
    return { diskBytes: blocks * bsize, freeDiskBytes: bavail * bsize };
  }

  /**
   * Returns the result of `find`, but skips it if it found nothing the last time and the path has not changed since. A
   * directory changes when one of its entries is created, removed or replaced.
   */
  async findIfChanged(find: () => Promise<string | undefined>): Promise<string | undefined> {
    if (this.#searched !== undefined && this.#version === this.#searched) return undefined;
    // Another file system may have been mounted. `find` reports a path that is gone.
    [this.#searched, this.#isLocal] = [undefined, false];
    await this.readDisk().catch(() => undefined);
    const [version, found] = [this.#version, await find()];
    if (found === undefined) this.#searched = version;
    return found;
  }

  /** Undefined if the next change might not be noticed. */
  get #version(): string | undefined {
    if (!this.#isLocal) return undefined;
    try {
      const { dev, ino, ctimeMs } = statSync(this.#path);
      return Math.abs(Date.now() - ctimeMs) > fileTimeStepMs ? `${dev} ${ino} ${ctimeMs}` : undefined;
    } catch {
      return undefined;
    }
  }
}
