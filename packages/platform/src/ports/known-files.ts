/**
 * Tracks the files that this process expects on its disk, and finds out if any was removed or replaced.
 *
 * If another process removes or replaces an open file, writes and syncs through the open descriptor still succeed, but
 * the data is lost. The only sign is that the path no longer leads to the same file. All changes of names go through
 * one {@link Disk}, so it knows which names must exist.
 */
import fs from "node:fs/promises";
import path from "node:path";
import { WatchedPath } from "./watched-path.ts";

/** Identifies a file. While it is open, no other file can get its inode number. */
export interface Inode {
  readonly dev: number;
  readonly ino: number;
}

/** A file that this process has open, or is opening. */
interface Use {
  /** The name under which it was opened. */
  readonly name: string;
  /** Undefined until the file is open. */
  inode: Inode | undefined;
  /** False if this process has removed, renamed or replaced the file, so that the name need not lead to it. */
  isWatched: boolean;
}

interface KnownDirectory {
  /** The names of its files. A name is removed here before it is removed or renamed on the disk. */
  readonly names: Set<string>;
  readonly watched: WatchedPath;
}

export class KnownFiles {
  readonly #root: string;
  readonly #directories: Map<string, KnownDirectory> = new Map();
  readonly #uses: Set<Use> = new Set();
  /** The names of each removal and rename in progress. */
  readonly #changing: Set<readonly string[]> = new Set();

  constructor(root: string) {
    this.#root = root;
  }

  /**
   * Runs `action`, which opens a file. The file is watched unless this process removed or replaced it at the same time:
   * nobody knows which of the two calls came first.
   */
  async open<File extends Inode>(
    name: string,
    action: () => Promise<File>,
  ): Promise<{ readonly file: File; readonly onClose: () => void }> {
    const use: Use = { name, inode: undefined, isWatched: ![...this.#changing].some((names) => names.includes(name)) };
    this.#uses.add(use);
    try {
      const file = await action();
      use.inode = file;
      if (use.isWatched) this.#add(name);
      return { file, onClose: () => this.#uses.delete(use) };
    } catch (error) {
      this.#uses.delete(use);
      throw error;
    }
  }

  /** True if a file is open, under any name, or an open of its `name` is in progress. */
  isInUse(name: string, file: Inode): boolean {
    return [...this.#uses].some((use) => (use.inode === undefined ? use.name === name : isSame(use.inode, file)));
  }

  /** Runs `action`, which removes a file. */
  remove(name: string, action: () => Promise<void>): Promise<void> {
    this.#forget(name);
    return this.#change([name], action);
  }

  /**
   * Runs `action`, which renames a file or a directory. A renamed directory is no longer tracked: it was set aside, and
   * operators may delete it.
   */
  async rename(from: string, to: string, action: () => Promise<void>): Promise<void> {
    const isFile = this.#isKnown(from);
    this.#forget(from);
    this.#directories.delete(from);
    await this.#change([from, to], action);
    if (isFile) this.#add(to);
  }

  /** Stops watching the open files with these names, and runs the `action` that changes the names. */
  async #change(names: readonly string[], action: () => Promise<void>): Promise<void> {
    for (const use of this.#uses) if (names.includes(use.name)) use.isWatched = false;
    this.#changing.add(names);
    await action().finally(() => this.#changing.delete(names));
  }

  /** Returns a description of the first file that is missing or replaced, or undefined if all are in place. */
  async findLost(): Promise<string | undefined> {
    for (const [directory, { names, watched }] of this.#directories) {
      if (names.size === 0) continue;
      const find = async (): Promise<string | undefined> =>
        (await this.#missingIn(directory, names)) ?? (await this.#replacedIn(directory));
      const lost = await watched.findIfChanged(find);
      if (lost !== undefined) return lost;
    }
    return undefined;
  }

  async #replacedIn(directory: string): Promise<string | undefined> {
    for (const use of this.#uses) {
      const { name, inode } = use;
      if (inode === undefined || path.dirname(name) !== directory) continue;
      const found = await statOrMissing(path.join(this.#root, name));
      if (found !== undefined && isSame(found, inode)) continue;
      // Ignore a file that this process has closed, renamed or removed, perhaps in the meantime.
      if (!use.isWatched || !this.#uses.has(use) || !this.#isKnown(name)) continue;
      return found === undefined ? `${name} is gone` : `${name} was replaced by another file`;
    }
    return undefined;
  }

  async #missingIn(directory: string, names: ReadonlySet<string>): Promise<string | undefined> {
    const expected = [...names];
    const found = await listOrMissing(path.join(this.#root, directory));
    const missing = expected.find((name) => names.has(name) && found?.has(name) !== true);
    if (missing === undefined) return undefined;
    const name = path.join(directory, missing);
    // A listing may miss a file that is renamed at the same time.
    const isThere = (await statOrMissing(path.join(this.#root, name))) !== undefined;
    if (isThere || !this.#isKnown(name)) return undefined;
    return found === undefined ? `${directory}/ is gone` : `${name} is gone`;
  }

  #add(name: string): void {
    const directory = path.dirname(name);
    const names = (this.#directories.get(directory)?.names ?? new Set()).add(path.basename(name));
    // No earlier search has looked for this file.
    this.#directories.set(directory, { names, watched: new WatchedPath(path.join(this.#root, directory)) });
  }

  #forget(name: string): void {
    this.#directories.get(path.dirname(name))?.names.delete(path.basename(name));
  }

  #isKnown(name: string): boolean {
    return this.#directories.get(path.dirname(name))?.names.has(path.basename(name)) === true;
  }
}

function isSame(left: Inode, right: Inode): boolean {
  return left.ino === right.ino && left.dev === right.dev;
}

/** Error codes for a path that leads to nothing. Other codes, such as EIO, do not say whether the file exists. */
const missingCodes: ReadonlySet<string> = new Set(["ENOENT", "ENOTDIR", "ESTALE", "ELOOP"]);

/** Returns undefined if the path leads to nothing. Rejects if the disk cannot tell. */
export async function statOrMissing(file: string): Promise<Inode | undefined> {
  return fs.stat(file).catch(undefinedIfMissing);
}

/** Returns the names in a directory, or undefined if the path leads to nothing. */
export async function listOrMissing(directory: string): Promise<ReadonlySet<string> | undefined> {
  const names = await fs.readdir(directory).catch(undefinedIfMissing);
  return names === undefined ? undefined : new Set(names);
}

export function undefinedIfMissing(error: unknown): undefined {
  if (missingCodes.has((error as NodeJS.ErrnoException).code ?? "")) return undefined;
  throw error;
}
