/**
 * The state directory of an import, which lets it continue after a crash. `read` has the entries that this run has
 * found in Redis, `taken` those imported into Quipu, and `adding` the additions in progress. `conflicts.txt` lists the
 * conflicts that the user must resolve.
 */
import path from "node:path";
import { createReadStream, existsSync } from "node:fs";
import { appendFile, mkdir, readdir, readFile, rm } from "node:fs/promises";
import { createInterface } from "node:readline";
import { hasCode, invalidConfiguration, messageOf, QuipuError, requireSupported } from "@quipu/core";
import { type DirectoryLock, lockDirectory } from "@quipu/platform/data-directory/directory-lock";
import { undefinedIfMissing } from "@quipu/platform/ports/known-files";
import { EntryWriter, readPart, replaceFile, replacePart, type Taken } from "./entry-file.ts";
import { namedMax } from "./limits.ts";
import type { Report } from "./report.ts";
import type { ServerMark } from "./redis-source.ts";

export interface ImportNames {
  /** The database numbers in Redis and in Quipu, as in "2 to 0". */
  readonly database: string;
  readonly match: string;
}

/** The version of the whole directory. */
const format = 1;

export interface Progress extends ImportNames {
  readonly format: number;
  /** The time at which the reading of Redis ended, so that changes can be made. Null until it has ended. */
  readonly readAtMs: number | null;
  /** The number of skipped keys, by reason. */
  readonly skipped: Readonly<Record<string, number>>;
  /** The hashes that are too large for one part. The fields of any other are in the same part, in their order. */
  readonly spreadHashes: readonly string[];
  /** True once every key has been copied. */
  readonly isCopied: boolean;
  /**
   * True if Quipu had some of the integers before the first copy, so that an import with another directory may be
   * copying them too.
   */
  readonly hasRival: boolean;
  /** The marks of the servers at the start and at the end of the last reading. Empty before the first one. */
  readonly marksBefore: readonly ServerMark[];
  readonly marksAfter: readonly ServerMark[];
  /**
   * The `--counters` patterns of the last reading. An interrupted run continues with these, whatever the next command
   * line says.
   */
  readonly counters: readonly string[];
  readonly mayHaveLost: boolean;
  /** The session for additions. `nextNumber` is its first batch number that was never used. */
  readonly session?: { readonly id: string; readonly expiresAtMs: number };
  readonly nextNumber: number;
}

export interface Addition {
  /** The name of a counter or field: see `nameText`. */
  readonly key: string;
  /** The amount to add, in decimal, because JSON has no exact 64-bit integers. */
  readonly delta: string;
  /**
   * The value in Redis, in decimal. After the addition, Quipu should have at least as much, because both sides only
   * count up.
   */
  readonly total: string;
  /** The new expiry of the counter. Null removes the expiry, and undefined keeps it. */
  readonly expiresAtMs?: number | null;
  readonly keepsLaterExpiry?: boolean;
}

/** Additions that are sent in numbered batches. */
export interface AdditionJob {
  readonly session: string;
  readonly firstNumber: number;
  readonly additions: readonly Addition[];
}

export interface PartContent {
  /** The entries by name: see `nameText`. */
  readonly read: ReadonlyMap<string, Taken>;
  readonly taken: Map<string, Taken>;
}

const progressName = "import.json";

export class ImportDirectory {
  readonly #directory: string;
  readonly #paths: Readonly<Record<"conflicts" | "adding" | "read" | "taken", string>>;
  readonly #guard: DirectoryLock;
  progress: Progress;

  private constructor(directory: string, guard: DirectoryLock, progress: Progress) {
    this.#directory = directory;
    const at = (name: string): string => path.join(directory, name);
    this.#paths = { conflicts: at("conflicts.txt"), adding: at("adding"), read: at("read"), taken: at("taken") };
    this.#guard = guard;
    this.progress = progress;
  }

  /** Opens the directory. Only one process can use it at a time. */
  static async open(directory: string, names: ImportNames): Promise<ImportDirectory> {
    const guard = await lockDirectory(directory).catch((cause: unknown) => {
      if (!hasCode(cause, "DATA_DIRECTORY_IN_USE")) throw cause;
      throw new QuipuError("DATA_DIRECTORY_IN_USE", `another import is using the directory ${directory}`, { cause });
    });
    try {
      return new ImportDirectory(directory, guard, await readProgress(directory, names));
    } catch (error) {
      await guard.close();
      throw error;
    }
  }

  close(): Promise<void> {
    return this.#guard.close();
  }

  async save(progress: Partial<Progress>): Promise<void> {
    this.progress = { ...this.progress, ...progress };
    await replaceFile(path.join(this.#directory, progressName), JSON.stringify(this.progress));
  }

  /** Returns a writer for the current entries of Redis. Deletes the entries that an interrupted run has read. */
  async newReading(): Promise<EntryWriter> {
    await rm(this.#paths.read, { recursive: true, force: true });
    return new EntryWriter(this.#paths.read);
  }

  async part(part: number): Promise<PartContent> {
    const [read, taken] = await Promise.all([readPart(this.#paths.read, part), readPart(this.#paths.taken, part)]);
    return { read, taken };
  }

  async replaceTaken(part: number, entries: readonly Taken[]): Promise<void> {
    await mkdir(this.#paths.taken, { recursive: true, mode: 0o700 });
    await replacePart(this.#paths.taken, part, entries);
  }

  /** Reads the unfinished addition jobs, by part. */
  async additionJobs(): Promise<Map<number, AdditionJob>> {
    await mkdir(this.#paths.adding, { recursive: true, mode: 0o700 });
    const jobs = new Map<number, AdditionJob>();
    for (const name of await readdir(this.#paths.adding)) {
      // Other files were not written completely, so none of their additions was sent.
      if (!/^\d+$/.test(name)) continue;
      jobs.set(Number(name), JSON.parse(await readFile(path.join(this.#paths.adding, name), "utf8")) as AdditionJob);
    }
    return jobs;
  }

  saveAdditions(part: number, job: AdditionJob): Promise<void> {
    return replaceFile(path.join(this.#paths.adding, String(part)), JSON.stringify(job));
  }

  removeAdditions(part: number): Promise<void> {
    return rm(path.join(this.#paths.adding, String(part)));
  }

  /** Appends conflicts, one line each. They are on disk when it resolves. */
  async addConflicts(texts: readonly string[]): Promise<void> {
    if (texts.length === 0) return;
    const time = new Date().toISOString();
    const lines = texts.map((text) => `${time} ${text.replaceAll("\n", " ")}\n`);
    await appendFile(this.#paths.conflicts, lines.join(""), { mode: 0o600, flush: true });
  }

  /** Reads the conflicts of all runs. They stay until the user deletes the file. */
  async conflicts(): Promise<Report["conflicts"]> {
    const file = this.#paths.conflicts;
    if (!existsSync(file)) return undefined;
    const first: string[] = [];
    let count = 0;
    for await (const line of createInterface(createReadStream(file)))
      if (line !== "" && count++ < namedMax) first.push(line);
    return count === 0 ? undefined : { file, count, first };
  }

  /** Marks the run as finished, so that the next one reads Redis again. */
  async finishRun(): Promise<void> {
    await this.save({ readAtMs: null, isCopied: true });
    await rm(this.#paths.read, { recursive: true, force: true });
  }
}

async function readProgress(directory: string, names: ImportNames): Promise<Progress> {
  let earlier: Progress | undefined;
  try {
    const file = path.join(directory, progressName);
    const text = await readFile(file, "utf8").catch(undefinedIfMissing);
    earlier = text === undefined ? undefined : (JSON.parse(text) as Progress);
  } catch (cause) {
    throw invalidConfiguration(`cannot use the directory ${directory}: ${messageOf(cause)}`, cause);
  }
  if (earlier !== undefined) requireSupported(`${directory} has format`, earlier.format, format);
  for (const [name, value] of Object.entries(names) as [keyof ImportNames, string][]) {
    if (earlier === undefined || earlier[name] === value) continue;
    const text = `${directory} belongs to an import whose ${name} is "${earlier[name]}", not "${value}": choose another directory with --state`;
    throw invalidConfiguration(text);
  }
  const first: Progress = {
    ...names,
    format,
    readAtMs: null,
    skipped: {},
    spreadHashes: [],
    isCopied: false,
    hasRival: false,
    marksBefore: [],
    marksAfter: [],
    counters: [],
    mayHaveLost: false,
    nextNumber: 1,
  };
  return earlier ?? first;
}
