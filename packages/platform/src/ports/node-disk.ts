/**
 * The Disk port on node:fs. Every failure becomes a {@link DiskError} with its POSIX code.
 *
 * Uses callbacks instead of node:fs/promises: a write with fdatasync takes 0.15 ms with callbacks and 0.23 ms with
 * promises (measured on a virtual disk), and every reply waits for one.
 */
import { bulkWriteBytesMin, type Disk, DiskError, type DiskFile } from "@quipu/core";
import { KnownFiles } from "./known-files.ts";
import { SpareFile } from "./spare-file.ts";

import fs, { type Stats, constants } from "node:fs";
import { type FileHandle, open, stat } from "node:fs/promises";
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";

/** Only the owner may read and write: counters may be private. */
const fileMode = 0o600;
const directoryMode = 0o700;

function diskError(error: unknown, name: string, doing: string): DiskError {
  if (error instanceof DiskError) return error;
  const code = (error as NodeJS.ErrnoException | null)?.code;
  return new DiskError(code ?? "EIO", name, doing);
}

/** Converts a node:fs function with a callback into a promise that rejects with a DiskError. */
function settle<T>(
  name: string,
  doing: string,
  start: (callback: (error: Error | null, value: T) => void) => void,
): Promise<T> {
  return new Promise((resolve, reject) => {
    start((error, value) => {
      if (error === null || error === undefined) resolve(value);
      else reject(diskError(error, name, doing));
    });
  });
}

/** A disk that can check whether its files are still in place. */
export interface WatchedDisk extends Disk {
  /**
   * Returns a description of a file that another process removed, moved or replaced, or undefined. Costs a few system
   * calls.
   */
  findLost(): Promise<string | undefined>;
}

export interface NodeDiskOptions {
  /** Called with the duration of each fdatasync of a file. This time limits the latency of every write. */
  readonly onSync?: (durationMs: number) => void;
  /** Measures syncs, to choose where they run. Default: `performance.now`. */
  readonly nowMs?: () => number;
}

class NodeDiskFile implements DiskFile {
  /** Undefined after the file is closed, because the next opened file may get the same number. */
  #descriptor: number | undefined;
  readonly #name: string;
  readonly #timing: Required<NodeDiskOptions>;
  readonly #onClose: () => void;
  readonly #spare: SpareFile;
  readonly #syncPolicy = new SyncPolicy();
  /** The number of reads in the thread pool. */
  #reads = 0;
  /** The descriptor of a closed file, until its last read has ended. */
  #closing: number | undefined;

  constructor(
    descriptor: number,
    name: string,
    timing: Required<NodeDiskOptions>,
    spare: SpareFile,
    onClose: () => void,
  ) {
    this.#spare = spare;
    this.#descriptor = descriptor;
    this.#name = name;
    this.#timing = timing;
    this.#onClose = onClose;
  }

  async read(into: Uint8Array, position: number): Promise<number> {
    let filled = 0;
    while (filled < into.length) {
      const at = filled;
      // A read may return fewer bytes than requested before the end of the file; only 0 bytes mean the end.
      const count = await settle<number>(this.#name, "read", (done) => {
        fs.read(this.#open("read"), into, at, into.length - at, position + at, (error, bytesRead) => {
          if (--this.#reads === 0 && this.#closing !== undefined) fs.close(this.#closing, () => undefined);
          done(error, bytesRead);
        });
        this.#reads++;
      });
      if (count === 0) break;
      filled += count;
    }
    return filled;
  }

  readNow(into: Uint8Array, position: number): number {
    for (let filled = 0; ;) {
      const at = filled;
      const count = this.#now("read", () => fs.readSync(this.#open("read"), into, at, into.length - at, position + at));
      filled += count;
      if (count === 0 || filled === into.length) return filled;
    }
  }

  write(bytes: Uint8Array, position: number): Promise<number> {
    return this.#spare.withRoom(this.#name, () =>
      settle<number>(this.#name, "write", (done) =>
        fs.write(this.#open("write"), bytes, 0, bytes.length, position, done),
      ),
    );
  }

  writeNow(bytes: Uint8Array, position: number): number {
    return this.#now("write", () => fs.writeSync(this.#open("write"), bytes, 0, bytes.length, position));
  }

  async sync(): Promise<void> {
    const startMs = this.#timing.nowMs();
    await this.#syncInPool();
    this.#timing.onSync(this.#timing.nowMs() - startMs);
  }

  writeAndSync(bytes: Uint8Array, position: number): number | Promise<number> {
    const startMs = this.#timing.nowMs();
    // This write goes to the page cache and takes microseconds. If the device's queue is full, the sync waits, not the
    // write.
    const written = this.writeNow(bytes, position);
    if (written < bytes.length) return written;
    if (written >= bulkWriteBytesMin) return this.sync().then(() => written);
    if (!this.#syncPolicy.inline) return this.#syncInPool().then(() => this.#committed(startMs, written));
    this.#now("sync", () => fs.fdatasyncSync(this.#open("sync")));
    return this.#committed(startMs, written);
  }

  #committed(startMs: number, written: number): number {
    const elapsedMs = this.#timing.nowMs() - startMs;
    this.#syncPolicy.took(elapsedMs);
    this.#timing.onSync(elapsedMs);
    return written;
  }

  #syncInPool(): Promise<void> {
    return settle<void>(this.#name, "sync", (done) => fs.fdatasync(this.#open("sync"), done as fs.NoParamCallback));
  }

  #now<T>(doing: string, action: () => T): T {
    try {
      return action();
    } catch (error) {
      // A failed sync must never be repeated: the kernel has dropped its pages.
      if (doing === "write" && this.#spare.lend(this.#name, error)) return this.#now(doing, action);
      throw diskError(error, this.#name, doing);
    }
  }

  async size(): Promise<number> {
    const stats = await settle<Stats>(this.#name, "stat", (done) => fs.fstat(this.#open("stat"), done));
    return stats.size;
  }

  async close(): Promise<void> {
    const descriptor = this.#open("close");
    this.#descriptor = undefined;
    this.#onClose();
    // A read that waits for a thread must not get another file with this number. It may hang, so nobody waits for it.
    if (this.#reads > 0) return void (this.#closing = descriptor);
    await settle<void>(this.#name, "close", (done) => fs.close(descriptor, done as fs.NoParamCallback));
  }

  #open(doing: string): number {
    if (this.#descriptor === undefined) throw new DiskError("EBADF", this.#name, doing);
    return this.#descriptor;
  }
}

/** All files below one directory; names are relative to it. */
export class NodeDisk implements WatchedDisk {
  readonly #root: string;
  readonly #files: KnownFiles;
  readonly #spare: SpareFile;
  readonly #timing: Required<NodeDiskOptions>;

  constructor(root: string, options: NodeDiskOptions = {}) {
    this.#root = path.resolve(root);
    this.#files = new KnownFiles(this.#root);
    this.#spare = new SpareFile(this.#root);
    this.#timing = { onSync: () => {}, nowMs: () => performance.now(), ...options };
  }

  async open(name: string, options: { readonly create: "no" | "new" }): Promise<DiskFile> {
    const creation = options.create === "new" ? constants.O_CREAT | constants.O_EXCL : 0;
    const { file, onClose } = await this.#files.open(name, async () => {
      const descriptor = await this.#spare.withRoom(name, () =>
        settle<number>(name, options.create === "new" ? "create" : "open", (done) =>
          fs.open(this.#at(name), constants.O_RDWR | creation, fileMode, done),
        ),
      );
      const { dev, ino } = fs.fstatSync(descriptor);
      return { dev, ino, descriptor };
    });
    return new NodeDiskFile(file.descriptor, name, this.#timing, this.#spare, onClose);
  }

  findLost(): Promise<string | undefined> {
    return this.#files.findLost();
  }

  async list(directory: string): Promise<readonly string[]> {
    const names = await settle<string[]>(directory, "list", (done) => fs.readdir(this.#at(directory), done));
    return names.sort();
  }

  async exists(name: string): Promise<boolean> {
    try {
      await settle<Stats>(name, "stat", (done) => fs.stat(this.#at(name), done));
      return true;
    } catch (error) {
      if (error instanceof DiskError && (error.code === "ENOENT" || error.code === "ENOTDIR")) return false;
      throw error;
    }
  }

  async makeDirectory(name: string): Promise<void> {
    // A data directory that was moved away must not come back as an empty one.
    await settle<void>(name, "create", (done) => fs.access(this.#at("."), done as fs.NoParamCallback));
    await this.#spare.withRoom(name, () =>
      settle<string | undefined>(name, "create", (done) =>
        fs.mkdir(this.#at(name), { recursive: true, mode: directoryMode }, done),
      ),
    );
  }

  rename(from: string, to: string): Promise<void> {
    return this.#files.rename(from, to, () =>
      this.#spare.withRoom(to, () =>
        settle<void>(to, "rename to", (done) => fs.rename(this.#at(from), this.#at(to), done as fs.NoParamCallback)),
      ),
    );
  }

  /**
   * The space of a very large file becomes free only some time after the promise has resolved. Another process that has
   * the file open sees it shrink.
   */
  async remove(name: string): Promise<void> {
    const large = await openIfLarge(this.#at(name));
    try {
      await this.#files.remove(name, () =>
        settle<void>(name, "remove", (done) => fs.unlink(this.#at(name), done as fs.NoParamCallback)),
      );
      if (large === undefined) return;
      // Only now can no further open get this file. It must stay readable for those that did.
      if (this.#files.isInUse(name, large.stats)) return await large.file.close();
      // Otherwise a crash could bring the file back, shortened.
      await this.syncDirectory(path.dirname(name));
    } catch (error) {
      await large?.file.close();
      throw error;
    }
    await new Promise<void>((resolve) => void freeInSteps(large.file, resolve));
  }

  async syncDirectory(directory: string): Promise<void> {
    const descriptor = await settle<number>(directory, "open", (done) =>
      fs.open(this.#at(directory), constants.O_RDONLY, done),
    );
    try {
      await settle<void>(directory, "sync", (done) => fs.fsync(descriptor, done as fs.NoParamCallback));
    } finally {
      await settle<void>(directory, "close", (done) => fs.close(descriptor, done as fs.NoParamCallback));
    }
  }

  #at(name: string): string {
    return path.join(this.#root, name);
  }
}

/**
 * The part of a deleted file that is freed at once. A file system that discards free blocks lets every sync of the log
 * wait meanwhile: 0.6 ms for each MiB on a virtual disk, and so seconds for a whole state file.
 */
const freedBytesAtOnce = 2 * 1024 * 1024;
/** A removal waits for this much, so that the log on a full disk can use the space of its last segment at once. */
const awaitedBytes = 64 * 1024 * 1024;

/** Also returns the file's status, which some file systems no longer report after its removal. */
function openIfLarge(location: string): Promise<{ file: FileHandle; stats: fs.Stats } | undefined> {
  return stat(location)
    .then(async (stats) => (stats.size > freedBytesAtOnce ? { file: await open(location, "r+"), stats } : undefined))
    .catch(() => undefined);
}

/** Shortens a deleted file step by step, and closes it. Calls `onEnough` when nobody needs to wait longer. Never rejects. */
async function freeInSteps(file: FileHandle, onEnough: () => void): Promise<void> {
  try {
    // A file with another link is part of somebody's copy.
    const { size, nlink } = await file.stat();
    for (let freed = freedBytesAtOnce; nlink === 0 && freed < size; freed += freedBytesAtOnce) {
      await file.truncate(size - freed);
      if (freed >= awaitedBytes) onEnough();
      await pause(1, undefined, { ref: freed < awaitedBytes });
    }
  } catch {
    // Closing frees the rest.
  }
  await file.close().catch(() => undefined);
  onEnough();
}

/**
 * If the average sync is slower than this, syncs go to the pool. On the event loop, each commit blocks for about this
 * long. On a machine with busy cores, every sync looks slower, and the pool is slower still, so below this value the
 * pool gains nothing. Three nodes that shared two cores and one disk had syncs of 0.8 ms: 12k increments/s through the
 * pool, 14k on the event loop.
 */
const inlineAverageMsMax = 2;
/** After one sync this slow on the event loop, the next ones go to the pool at once. */
const inlineOutlierMs = 10;
/**
 * Number of commits that stay in the pool after a slow one, so that an unreliable disk does not block the event loop
 * again and again.
 */
const poolCommitsAfterOutlier = 256;
/** Weight of the newest commit in the moving average. */
const newestWeight = 1 / 16;

/**
 * Decides where a commit's fdatasync runs: on the event loop, or in libuv's thread pool.
 *
 * On a disk that syncs in 0.1 ms, the way to the pool and back costs more than the sync: redis-benchmark at depth 1
 * measured 67k increments/s on the event loop and 50k through the pool, on two cores. On a disk that takes
 * milliseconds, the event loop must not be blocked. So syncs run on the event loop while they are fast, and in the pool
 * after a slow one, until they are fast again.
 */
export class SyncPolicy {
  #averageMs = 0;
  #poolCommitsLeft = 0;

  /** True if the next commit should sync on the event loop. */
  get inline(): boolean {
    return this.#poolCommitsLeft === 0 && this.#averageMs < inlineAverageMsMax;
  }

  /** Reports the duration of a commit's write and sync, wherever it ran. */
  took(elapsedMs: number): void {
    const wasInline = this.inline;
    this.#averageMs += (elapsedMs - this.#averageMs) * newestWeight;
    if (this.#poolCommitsLeft > 0) this.#poolCommitsLeft -= 1;
    if (wasInline && elapsedMs >= inlineOutlierMs) this.#poolCommitsLeft = poolCommitsAfterOutlier;
  }
}
