/**
 * The KeyValueStore port on LevelDB (`classic-level`).
 *
 * LevelDB writes batches in order through its own log. So after a crash, a batch without sync is lost only together
 * with all later batches, as the port promises. Writes run on a worker thread. Filling a batch does not, so callers
 * fill large batches in slices.
 */
import { mkdirSync, statSync } from "node:fs";
import { link, mkdir, open, readdir, rename, rm, statfs } from "node:fs/promises";
import path from "node:path";
import { QuipuError, type KeyValueBatch, type KeyValueStore, type KeyValueView } from "@quipu/core";
import { ClassicLevel } from "classic-level";
import { checkLevelFiles } from "./level-files.ts";
import { listOrMissing, statOrMissing } from "./known-files.ts";

type Level = ClassicLevel<Uint8Array, Uint8Array>;
type Snapshot = ReturnType<Level["snapshot"]>;
type Page = readonly (readonly [Uint8Array, Uint8Array])[];

/**
 * Entries per page of {@link KeyValueStore.entries}. Each entry becomes two buffers, which takes 2 to 6 µs of the event
 * loop.
 */
const pageLength = 1000;
/** A view is read for a backup or for another node while clients are served, and they wait for each page. */
const viewPageLength = 128;
/** Bytes per page, because a value may have a megabyte. */
const pageBytesMax = 1024 * 1024;
/** A checkpoint of a busy node fills several megabytes. Up to two such buffers may be in memory. */
const writeBufferBytes = 8 * 1024 * 1024;
/**
 * Free space needed to open the store again: LevelDB then writes the content of its log into tables, which is at most
 * the failed batch and the buffer before it.
 */
const reopenRoomBytes: number = 128 * 1024 * 1024;

export class LevelStore implements KeyValueStore {
  readonly #level: Level;
  readonly #key = new Scratch();
  readonly #value = new Scratch();
  readonly #directory: string;
  /** Inode of the lock file. LevelDB keeps it open, so no other file gets the same number. */
  #lockInode: number;

  private constructor(level: Level, directory: string) {
    this.#level = level;
    this.#directory = directory;
    this.#lockInode = inodeOfLock(directory);
  }

  /**
   * Opens or creates the store and takes its lock, which the operating system releases when the process dies. Rejects
   * with DATA_DIRECTORY_IN_USE if the store is already open in this or another process, STORE_CORRUPT if LevelDB finds
   * damaged files, otherwise DATA_DIRECTORY_UNUSABLE.
   */
  static async open(directory: string): Promise<LevelStore> {
    // Check the files first: a new ClassicLevel opens them by itself.
    await prepareFiles(directory);
    const level: Level = new ClassicLevel(directory, {
      keyEncoding: "view",
      valueEncoding: "view",
      writeBufferSize: writeBufferBytes,
    });
    await openLevel(level, directory);
    return new LevelStore(level, directory);
  }

  /** Rejects with STORE_CORRUPT if LevelDB finds damaged files; so does `entries`. */
  async get(key: Uint8Array): Promise<Uint8Array | undefined> {
    try {
      return await this.#level.get(key);
    } catch (error) {
      throw readFailure(error);
    }
  }

  batch(): KeyValueBatch {
    const chained = this.#level.batch();
    return {
      // LevelDB's batch copies the bytes before the call returns.
      put: (key, value) => void chained.put(this.#key.hold(key), this.#value.hold(value)),
      delete: (key) => void chained.del(this.#key.hold(key)),
      write: async (options) => {
        try {
          await chained.write({ sync: options.sync });
        } catch (error) {
          throw writeFailure(error);
        }
      },
      abandon: () => chained.close(),
    };
  }

  entries(from: Uint8Array, to: Uint8Array): AsyncIterable<Page> {
    return this.#entries(from, to, undefined, () => pageLength);
  }

  view(): KeyValueView {
    const snapshot = this.#level.snapshot();
    return {
      entries: (from, to, length = () => viewPageLength) => this.#entries(from, to, snapshot, length),
      close: () => snapshot.close(),
    };
  }

  async *#entries(
    from: Uint8Array,
    to: Uint8Array,
    snapshot: Snapshot | undefined,
    length: () => number,
  ): AsyncIterable<Page> {
    const iterator = this.#level.iterator({ gte: from, lt: to, highWaterMarkBytes: pageBytesMax, snapshot });
    try {
      let next = iterator.nextv(length());
      for (;;) {
        const page = await next;
        if (page.length === 0) return;
        // Read the next page while the caller processes this one.
        next = iterator.nextv(length());
        next.catch(() => undefined); // The await above reports the error, if the caller continues.
        yield page;
      }
    } catch (error) {
      throw readFailure(error);
    } finally {
      await iterator.close();
    }
  }

  /**
   * Opens the store again after a failed write. Such a write leaves LevelDB's log in an unknown state, so LevelDB
   * accepts no more writes until it starts a new log. Opening fails without free space, so this method checks the space
   * first. LevelDB's own lock is free for a moment, so the data directory has a second lock (data-directory.ts).
   */
  async reopen(): Promise<void> {
    const { bavail, bsize } = await statfs(this.#directory);
    if (bavail * bsize < reopenRoomBytes) {
      throw new QuipuError(
        "DISK_FULL",
        `${bavail * bsize} bytes are free, but the state store needs ${reopenRoomBytes} to continue`,
      );
    }
    await this.#level.close();
    await this.#openAgain();
  }

  /**
   * Starts an empty store. Entries cannot be deleted from unreadable files, and these must not be compacted together
   * with new ones.
   */
  async renew(): Promise<void> {
    await this.#level.close();
    await setStoreAside(this.#directory);
    await this.#openAgain();
  }

  async #openAgain(): Promise<void> {
    await prepareFiles(this.#directory);
    await openLevel(this.#level, this.#directory);
    this.#lockInode = inodeOfLock(this.#directory);
  }

  /**
   * Returns a description of a file that another process removed, moved or replaced, or undefined. LevelDB itself
   * continues with its open files, but no later start would find them.
   */
  async findLost(): Promise<string | undefined> {
    if (this.#level.status !== "open") return undefined;
    const lockInode = this.#lockInode;
    const tables = this.#tables();
    const lock = await statOrMissing(path.join(this.#directory, lockName));
    const files = await listOrMissing(this.#directory);
    // The store was closed or reopened in the meantime.
    if (this.#level.status !== "open" || this.#lockInode !== lockInode) return undefined;
    const name = path.basename(this.#directory);
    if (files === undefined) return `${name}/ is gone`;
    if (lock === undefined) return `${name}/${lockName} is gone`;
    if (lock.ino !== lockInode) return `${name}/ was replaced by another directory`;
    if (!files.has("CURRENT")) return `${name}/CURRENT is gone`;
    // A table that is in use before and after the listing was in use during it, so no compaction has removed it.
    const stillUsed = this.#tables();
    const isThere = (table: string): boolean => files.has(`${table}.ldb`) || files.has(`${table}.sst`);
    const missing = [...tables].find((table) => stillUsed.has(table) && !isThere(table));
    return missing === undefined ? undefined : `${name}/${missing}.ldb is gone`;
  }

  /** Numbers of the tables in use, in the form of their file names. */
  #tables(): ReadonlySet<string> {
    const listing = this.#level.getProperty("leveldb.sstables");
    return new Set([...listing.matchAll(/^ (\d+):\d+\[/gmu)].map(([, number = ""]) => number.padStart(6, "0")));
  }

  close(): Promise<void> {
    return this.#level.close();
  }
}

const lockName = "LOCK";

async function prepareFiles(directory: string): Promise<void> {
  try {
    // LevelDB would create a directory that every user can read.
    mkdirSync(directory, { recursive: true, mode: 0o700 });
  } catch (error) {
    throw openingFailure(error, directory);
  }
  await checkLevelFiles(directory);
}

async function openLevel(level: Level, directory: string): Promise<void> {
  try {
    await level.open();
  } catch (error) {
    throw openingFailure(error, directory);
  }
}

function inodeOfLock(directory: string): number {
  return statSync(path.join(directory, lockName)).ino;
}

/**
 * Rebuilds a lost or damaged manifest from the tables and the log, which contain the same information. The caller must
 * compare the result with the hash of the state. The old files are kept in the returned directory.
 */
export async function repairStore(directory: string): Promise<string> {
  const kept = `${directory}.damaged`;
  await rm(kept, { recursive: true, force: true });
  await mkdir(kept, { mode: 0o700 });
  // Hard links are enough, because LevelDB changes no file in place except its own text log.
  for (const name of await readdir(directory)) await link(path.join(directory, name), path.join(kept, name));
  try {
    await ClassicLevel.repair(directory);
  } catch (error) {
    throw openingFailure(error, directory);
  }
  return kept;
}

/**
 * Moves the files of a closed store to another directory and returns its path. Deletes files that were set aside
 * before.
 */
export async function setStoreAside(directory: string): Promise<string> {
  const kept = `${directory}.damaged`;
  await rm(kept, { recursive: true, force: true });
  await rename(directory, kept);
  const parent = await open(path.dirname(directory), "r");
  try {
    await parent.sync();
  } finally {
    await parent.close();
  }
  return kept;
}

/** After a failed write, LevelDB accepts no more writes until it is opened again. */
function writeFailure(error: unknown): QuipuError {
  const text = error instanceof Error ? error.message : String(error);
  if (isCorruption(error)) return corrupt(error);
  const code = text.includes("No space left") ? "DISK_FULL" : "DISK_FAILED";
  return new QuipuError(code, `the state store accepts no more writes: ${text}`, { cause: error });
}

/**
 * Converts only corruption errors. Other errors stay as they are: a closed store is a bug in Quipu, and a failed read
 * is a disk error.
 */
function readFailure(error: unknown): unknown {
  return isCorruption(error) ? corrupt(error) : error;
}

function isCorruption(error: unknown): boolean {
  if (!(error instanceof Error)) return false;
  if ((error as { readonly code?: unknown }).code === "LEVEL_CORRUPTION") return true;
  // Writes and iterators pass on only LevelDB's message, without the code.
  return error.message.startsWith("Corruption:") || (error.cause !== undefined && isCorruption(error.cause));
}

function corrupt(error: unknown): QuipuError {
  const text = error instanceof Error ? error.message : String(error);
  return new QuipuError("STORE_CORRUPT", `LevelDB reports: ${text}`, { cause: error });
}

/** Returns true if only the manifest is damaged. LevelDB has not read the tables and the log at that point. */
export function isOfManifest({ message }: QuipuError): boolean {
  return !/\.(ldb|sst)\b/u.test(message);
}

/**
 * Returns true if LevelDB misses a file: the manifest in CURRENT, or a table in the manifest. LevelDB reports this as
 * an IO error, but it is damage.
 */
function lacksFile(text: string): boolean {
  return /^IO error: .*\/(MANIFEST-|\d+\.(ldb|sst|log)).*: No such file or directory/u.test(text);
}

function openingFailure(error: unknown, directory: string): QuipuError {
  const cause = error instanceof Error && error.cause instanceof Error ? error.cause : error;
  const code = (cause as { readonly code?: unknown }).code;
  const text = cause instanceof Error ? cause.message : String(cause);
  if (code === "LEVEL_LOCKED") return new QuipuError("DATA_DIRECTORY_IN_USE", `${directory} is locked`, { cause });
  if (isCorruption(cause) || lacksFile(text)) return corrupt(cause);
  return new QuipuError("DATA_DIRECTORY_UNUSABLE", `cannot open the state store ${directory}: ${text}`, { cause });
}

/** Longer arrays are outside V8's heap anyway. */
const scratchBytes = 256;

/**
 * Passes small byte arrays to a native addon.
 *
 * V8 stores arrays of up to 64 bytes inside its heap. To pass such an array to native code, V8 must first allocate
 * external memory for it, which costs more than the whole call and makes major garbage collections frequent. This class
 * copies the bytes into one external scratch buffer instead. With it, adding an entry to a LevelDB batch takes 0.3 µs
 * instead of 0.9 µs (300,000 entries of 38 bytes).
 */
class Scratch {
  readonly #bytes: Uint8Array = new Uint8Array(scratchBytes);
  /** Views by length, because creating one costs as much as the copy. */
  readonly #views: Uint8Array[];

  constructor() {
    this.#views = Array.from({ length: scratchBytes + 1 }, (_, length) => this.#bytes.subarray(0, length));
  }

  /** Returns a view with the same bytes, valid until the next call. The addon must have copied them by then. */
  hold(bytes: Uint8Array): Uint8Array {
    const view = this.#views[bytes.length];
    if (view === undefined) return bytes;
    this.#bytes.set(bytes);
    return view;
  }
}
