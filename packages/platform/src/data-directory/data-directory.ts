/**
 * The data directory, and its lock.
 *
 *     guard/     the real lock (directory-lock.ts)
 *     store/     the files of the last checkpoints
 *     wal/       the write-ahead log
 *     metadata/  the chains of the logs, and the identity of the node
 *     marks/     the last known positions of logs in PostgreSQL
 *     boot-time  when the machine was started, by a clock that was trusted (boot-time.ts in the server)
 *     spare      keeps some space for the time when the disk is full (spare-file.ts)
 *     restoring  exists while a restore or a recovery fills the directory
 *     lock       describes the process that uses the directory, for error messages; it is not a lock itself
 */
import {
  chmodSync,
  closeSync,
  existsSync,
  fsyncSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { readFile } from "node:fs/promises";
import { hostname } from "node:os";
import { brotliDecompressSync, crc32 } from "node:zlib";
import { AdvisedError, fromEarlyBuild, hasCode, QuipuError } from "@quipu/core";
import type { StateStore } from "@quipu/store";
import { undefinedIfMissing } from "../ports/known-files.ts";
import { SpareFile, spareName } from "../ports/spare-file.ts";
import { ThreadedStore } from "../ports/threaded-store.ts";
import { WatchedPath } from "../ports/watched-path.ts";
import { fileProblem } from "../process/file-problem.ts";
import { type DirectoryLock, lockDirectory } from "./directory-lock.ts";
import path from "node:path";

const holderFile = "lock";
const restoringFile = "restoring";

interface Holder {
  readonly pid: number;
  readonly host: string;
  readonly startedAt: string;
}

export interface DataDirectory {
  readonly path: string;
  readonly store: StateStore;
  /**
   * Returns a description of a part that another process removed, moved, replaced or locked, or undefined. Covers
   * everything except the log and the metadata, which the {@link WatchedDisk} checks.
   */
  findLost(): Promise<string | undefined>;
  /** Closes the store and releases the lock. */
  release(): Promise<void>;
}

/**
 * Creates the directory if needed and locks it. Rejects with DATA_DIRECTORY_IN_USE, whose message names the process
 * that uses it, and with VERSION_TOO_NEW. With `restoresAgain`, the remains of an interrupted restore are accepted, and the caller must remove
 * them. `memoryBytes` is the memory of the node, which sizes the buffers of the store.
 */
export async function takeDataDirectory(
  directory: string,
  { restoresAgain = false, memoryBytes }: { readonly restoresAgain?: boolean; readonly memoryBytes?: number } = {},
): Promise<DataDirectory> {
  const absolute = path.resolve(directory);
  refuseEarlyBuild(absolute);
  try {
    makeDirectories(absolute);
  } catch (error) {
    throw unusable(absolute, error);
  }
  if (!restoresAgain && existsSync(path.join(absolute, restoringFile))) {
    const text = `${absolute} is incomplete: a restore or recovery into it was interrupted. Delete the directory, and run that command again`;
    throw new QuipuError("DATA_DIRECTORY_UNUSABLE", text);
  }
  const spare = new SpareFile(absolute);
  // Some file systems need a free block even for a new name.
  const guard = await spare.withRoom(holderFile, () => lock(absolute));
  let holder: string;
  try {
    narrowPermissions(absolute);
    holder = await spare.withRoom(holderFile, () => writeHolder(absolute));
    writeFileSync(path.join(absolute, spareName), "", { flag: "a", mode: 0o600 });
  } catch (error) {
    await guard.close();
    throw unusable(absolute, error);
  }
  const store = new ThreadedStore(absolute, memoryBytes);
  const release = async (): Promise<void> => {
    // Remove the description before releasing the lock, because the next process writes its own.
    rmSync(path.join(absolute, holderFile), { force: true });
    await store.close();
    await guard.close();
  };
  const description = new WatchedPath(path.join(absolute, holderFile));
  const findLost = async (): Promise<string | undefined> =>
    (await guard.findLost()) ??
    (await description.findIfChanged(() => otherHolder(absolute, holder))) ??
    (await store.findLost());
  return { path: absolute, store, findLost, release };
}

/**
 * Marks the directory so that no server starts on it until {@link restoreEnded}. Both calls are durable when they
 * return.
 */
export function restoreBegun({ path: directory }: DataDirectory): void {
  writeFileSync(path.join(directory, restoringFile), "", { mode: 0o600 });
  syncNames(directory);
}

export function restoreEnded({ path: directory }: DataDirectory): void {
  rmSync(path.join(directory, restoringFile));
  syncNames(directory);
}

/**
 * Creates the directory and its missing parents, and syncs each new name: otherwise a power failure could remove the
 * directory with all its content. Does not use Node's `recursive` option, because that syncs nothing, and never returns
 * if an existing parent accepts no directories, as below /proc.
 */
function makeDirectories(directory: string): void {
  if (statSync(directory, { throwIfNoEntry: false })?.isDirectory() === true) return;
  const parent = path.dirname(directory);
  if (parent !== directory && !existsSync(parent)) makeDirectories(parent);
  try {
    mkdirSync(directory, { mode: 0o700 });
  } catch (error) {
    // Another process may have created the same directory first.
    const isThere = (error as NodeJS.ErrnoException).code === "EEXIST" && statSync(directory).isDirectory();
    if (!isThere) throw error;
  }
  syncNames(parent);
}

function syncNames(parent: string): void {
  const descriptor = openSync(parent, "r");
  try {
    fsyncSync(descriptor);
  } finally {
    closeSync(descriptor);
  }
}

/** Adds advice to errors about damage that a single node cannot repair. Other errors stay as they are. */
export function withAdvice(error: unknown): unknown {
  if (!(error instanceof QuipuError) || (error.code !== "LOG_CORRUPT" && error.code !== "STORE_CORRUPT")) return error;
  if (error instanceof AdvisedError) return error;
  const advice =
    "This is the only copy of the data. Restore a backup into a new data directory (quipu restore), or restore the entire directory from a copy taken while the server was stopped";
  return new AdvisedError(error.code, `${error.message}. ${advice}.`, { cause: error });
}

/** Takes only the lock, which changes only `guard/`. Rejects like {@link takeDataDirectory}. */
export async function lockDataDirectory(directory: string): Promise<DirectoryLock> {
  refuseEarlyBuild(directory);
  return await lock(directory);
}

/**
 * True if a build before 1.0.0 has written the directory: its metadata file is "QMD1", a CRC-32, and what that covers. The
 * checksum keeps a damaged file of a release from passing for one.
 */
export function isOfEarlyBuild(directory: string): boolean {
  try {
    const bytes = readFileSync(path.join(directory, "metadata", "metadata"));
    return bytes.toString("latin1", 0, 4) === "QMD1" && bytes.readUInt32LE(4) === crc32(bytes.subarray(8));
  } catch {
    // Whoever opens the file next reports the problem.
    return false;
  }
}

/**
 * True if a standby of such a build has written the directory. It has no metadata, but a backup: at first in `replica/`, and
 * later as today, with the version 0.1.0 in a manifest that is one compressed chunk between 34 and 16 other bytes.
 */
function isOfEarlyStandby(directory: string): boolean {
  if (existsSync(path.join(directory, "metadata"))) return false;
  if (existsSync(path.join(directory, "replica", "backups"))) return true;
  const manifests = path.join(directory, "standby", "backups");
  try {
    return readdirSync(manifests).some((name) => {
      const chunk = readFileSync(path.join(manifests, name)).subarray(34, -16);
      return brotliDecompressSync(chunk).toString().startsWith('{"version":"0.1.0"');
    });
  } catch {
    return false;
  }
}

function refuseEarlyBuild(directory: string): void {
  if (isOfEarlyBuild(directory) || isOfEarlyStandby(directory)) throw fromEarlyBuild(`the data directory ${directory}`);
}

async function lock(directory: string): Promise<DirectoryLock> {
  try {
    return await lockDirectory(directory);
  } catch (error) {
    if (!hasCode(error, "DATA_DIRECTORY_IN_USE")) throw error;
    const holder = readHolder(directory);
    const who = holder === undefined ? "another process" : describeHolder(holder);
    throw new QuipuError(
      "DATA_DIRECTORY_IN_USE",
      `the data directory ${directory} is in use by ${who}. Stop that process first, or use a different --data.`,
      { cause: error },
    );
  }
}

function describeHolder(holder: Holder): string {
  const which = holder.pid === process.pid ? "this process" : `process ${holder.pid}`;
  return `${which} (on ${holder.host}, since ${holder.startedAt})`;
}

/** Writes the description of this process, and returns the content of the file. */
function writeHolder(directory: string): string {
  const holder: Holder = { pid: process.pid, host: hostname(), startedAt: new Date().toISOString() };
  const content = `${JSON.stringify(holder)}\n`;
  writeFileSync(path.join(directory, holderFile), content, { mode: 0o600 });
  return content;
}

/**
 * On network file systems, locks may not reach other machines. There, a changed description shows that another process
 * has opened the directory too.
 */
async function otherHolder(directory: string, ownContent: string): Promise<string | undefined> {
  const content = await readFile(path.join(directory, holderFile), "utf8").catch(undefinedIfMissing);
  // Ignore a missing file, because it is not the lock, and an empty file, which is being written.
  if (content === undefined || content === "" || content === ownContent) return undefined;
  const holder = readHolder(directory);
  return `${holder === undefined ? "another process" : describeHolder(holder)} is also using it`;
}

/**
 * Reads the description of the process that uses the directory. It is only for messages, so invalid content counts as
 * unknown.
 */
function readHolder(directory: string): Holder | undefined {
  try {
    const holder = JSON.parse(readFileSync(path.join(directory, holderFile), "utf8")) as Partial<Holder>;
    if (typeof holder.pid !== "number") return undefined;
    return { pid: holder.pid, host: String(holder.host), startedAt: String(holder.startedAt) };
  } catch {
    return undefined;
  }
}

function unusable(directory: string, error: unknown): QuipuError {
  const text = `cannot use the data directory ${directory}: ${fileProblem(error)}; use --data to choose another`;
  return new QuipuError("DATA_DIRECTORY_UNUSABLE", text, {
    cause: error,
  });
}

/** The entries that a new, empty volume may have. They belong to the file system, and often only root may read them. */
export const volumeEntries: ReadonlySet<string> = new Set(["lost+found", ".snapshot", ".zfs"]);

// Makes the files in a data directory private: only their owner may read them, because counters may be private.
//
// Quipu creates files and directories with the modes 0600 and 0700. At each start, it also restricts files that a copy
// left readable for others. The data directory itself belongs to the operator and keeps its mode.

/** Names of Quipu's files. Files that were set aside begin with one of these names and a dot. */
const ownNames: ReadonlySet<string> = new Set(["guard", "store", "wal", "metadata", "lock", spareName]);

const ofGroupAndOthers = 0o077;

/** Throws DATA_DIRECTORY_UNUSABLE if others may read a file and this process cannot change its mode. */
function narrowPermissions(dataDirectory: string): void {
  for (const name of readdirSync(dataDirectory)) {
    const [ownName = ""] = name.split(".", 1);
    if (ownNames.has(ownName)) narrow(path.join(dataDirectory, name));
  }
}

function narrow(file: string): void {
  const stats = statSync(file, { throwIfNoEntry: false });
  if (stats === undefined) return;
  if ((stats.mode & ofGroupAndOthers) !== 0) {
    try {
      chmodSync(file, stats.mode & 0o700);
    } catch (cause) {
      const what = `other users can read ${file}, and this process is not allowed to change its mode`;
      throw new QuipuError("DATA_DIRECTORY_UNUSABLE", `${what}: make the user that runs quipu its owner (chown -R)`, {
        cause,
      });
    }
  }
  if (!stats.isDirectory()) return;
  for (const entry of readdirSync(file, { withFileTypes: true })) {
    // Quipu creates no links. On the first level, an operator may have placed one that leads to another disk, so only
    // deeper ones are skipped.
    if (!entry.isSymbolicLink()) narrow(path.join(file, entry.name));
  }
}
