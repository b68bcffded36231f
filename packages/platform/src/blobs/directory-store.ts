/** A blob store in a directory. A file gets its final name only when it is complete and synced. */
import { randomBytes } from "node:crypto";
import { constants } from "node:fs";
import { type FileHandle, mkdir, open, readdir, readFile, rename, rm, stat } from "node:fs/promises";
import path from "node:path";
import { QuipuError } from "@quipu/core";
import type { BlobStore } from "@quipu/log";
import { unsyncedBytesMax } from "@quipu/store";
import { undefinedIfMissing } from "../ports/known-files.ts";
import { fileProblem } from "../process/file-problem.ts";

/** The suffix of files that are still being written. */
const temporarySuffix = ".incomplete";

export class DirectoryStore implements BlobStore {
  readonly #root: string;

  constructor(root: string) {
    this.#root = path.resolve(root);
  }

  /** Returns the path of a blob. Rejects names that leave the directory, since names may come from untrusted files. */
  #fileOf(name: string): string {
    if (!name.split(/[/\\]/).includes("..")) return path.join(this.#root, name);
    throw new QuipuError("BACKUP_CORRUPT", `${JSON.stringify(name)} points outside ${this.#root}`);
  }

  async put(name: string, bytes: Uint8Array): Promise<void> {
    const file = this.#fileOf(name);
    const temporary = `${file}-${randomBytes(4).toString("hex")}${temporarySuffix}`;
    try {
      await makeDirectory(path.dirname(file));
      await writeSynced(temporary, bytes);
      await rename(temporary, file);
      await syncDirectory(path.dirname(file));
    } catch (cause) {
      await rm(temporary, { force: true }).catch(() => undefined);
      failing("write", file)(cause);
    }
  }

  async get(name: string): Promise<Uint8Array | undefined> {
    const file = this.#fileOf(name);
    return await readFile(file).catch(undefinedIfMissing).catch(failing("read", file));
  }

  async remove(name: string): Promise<void> {
    const file = this.#fileOf(name);
    await rm(file, { force: true }).catch(failing("remove", file));
  }

  async list(prefix: string): Promise<readonly string[]> {
    const directory = path.dirname(this.#fileOf(`${prefix}x`));
    const listing = readdir(directory, { recursive: true, withFileTypes: true });
    const entries = await listing.catch(undefinedIfMissing).catch(failing("list", directory));
    return (entries ?? [])
      .filter((entry) => entry.isFile() && !entry.name.endsWith(temporarySuffix))
      .map((entry) => path.relative(this.#root, path.join(entry.parentPath, entry.name)).replaceAll(path.sep, "/"))
      .filter((name) => name.startsWith(prefix))
      .sort();
  }
}

/**
 * Creates a directory and its parents. The option `recursive` is avoided because it reports a read-only file system as
 * ENOENT.
 */
async function makeDirectory(directory: string): Promise<void> {
  const make = async (): Promise<void> => {
    try {
      await mkdir(directory, { mode: 0o700 });
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === "EEXIST") return;
      throw error;
    }
    // Whoever may write to the parent could have put a link in its place.
    const handle = await open(directory, constants.O_DIRECTORY | constants.O_NOFOLLOW);
    try {
      await shareLikeParent(handle, directory, 0o770);
    } finally {
      await handle.close();
    }
  };
  try {
    await make();
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ENOENT" || path.dirname(directory) === directory) throw error;
    await makeDirectory(path.dirname(directory));
    await make();
  }
}

const groupWriteBit = 0o020;
/** Marks a directory such as /tmp, whose users don't trust each other. */
const stickyBit = 0o1000;

/**
 * Opens a new, private entry to the other writers of its directory, since servers and backup commands may run as different
 * users. It gets `sharedMode` if the directory's group may write there, whatever the umask. Root gives it to the
 * directory's owner.
 */
async function shareLikeParent(handle: FileHandle, entry: string, sharedMode: number): Promise<void> {
  const { mode, uid, gid } = await stat(path.dirname(entry));
  if ((mode & stickyBit) !== 0) return;
  const isShared = (mode & groupWriteBit) !== 0;
  const isRoot = process.getuid?.() === 0;
  try {
    if (isRoot || isShared) await handle.chown(isRoot ? uid : -1, gid);
    if (isShared) await handle.chmod(sharedMode);
  } catch {
    // This user is not in that group, or the file system has no owners. The entry stays private.
  }
}

async function writeSynced(file: string, bytes: Uint8Array): Promise<void> {
  const handle = await open(file, "wx", 0o600);
  try {
    await shareLikeParent(handle, file, 0o660);
    // The log of a server may be on the same disk.
    for (let at = 0; at < bytes.length; at += unsyncedBytesMax) {
      if (at > 0) await handle.datasync();
      await handle.writeFile(bytes.subarray(at, at + unsyncedBytesMax));
    }
    await handle.sync();
  } finally {
    await handle.close();
  }
}

async function syncDirectory(directory: string): Promise<void> {
  const handle = await open(directory, "r");
  try {
    await handle.sync();
  } finally {
    await handle.close();
  }
}

function failing(verb: string, file: string): (cause: unknown) => never {
  return (cause) => {
    const isFull = ["ENOSPC", "EDQUOT"].includes((cause as NodeJS.ErrnoException | null)?.code ?? "");
    const text = `cannot ${verb} ${file}: ${fileProblem(cause)}`;
    throw new QuipuError(isFull ? "DISK_FULL" : "BACKUP_LOCATION_UNUSABLE", text, { cause });
  };
}
