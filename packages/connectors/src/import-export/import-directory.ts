/**
 * What an import remembers, in a directory: `read` has what this run has found in Redis, `taken` what Quipu has of it, and `adding` the
 * additions that are in progress. So an import continues after a crash. `conflicts.txt` has what the user must look at.
 */
import path from "node:path";
import { createReadStream, existsSync } from "node:fs";
import { appendFile, mkdir, readdir, readFile, rm } from "node:fs/promises";
import { createInterface } from "node:readline";
import { QuipuError } from "@quipu/core";
import { LevelStore } from "@quipu/platform/ports/level-store";
import { EntryWriter, readPart, replaceFile, replacePart, type Taken } from "./entry-file.ts";
import { namedMax } from "./limits.ts";
import type { Report } from "./report.ts";
import type { ServerMark } from "./source-history.ts";

export interface ImportNames {
  /** Of Redis and of Quipu: "2 to 0". */
  readonly database: string;
  readonly match: string;
}

export interface Progress extends ImportNames {
  /** When all was read, so that changes can be made. Null: nothing is read yet. */
  readonly readAtMs: number | null;
  /** Keys that were not read, by reason. */
  readonly skipped: Readonly<Record<string, number>>;
  /** Every key was copied once. */
  readonly isCopied: boolean;
  /** Quipu had some integers before the first copy. Another directory may be importing them. */
  readonly hasRival: boolean;
  /** The servers when the last reading began, and when it ended. Empty: there was none. */
  readonly marksBefore: readonly ServerMark[];
  readonly marksAfter: readonly ServerMark[];
  /** Of the last reading. An interrupted run continues with these, whatever the next command line says. */
  readonly counters: readonly string[];
  readonly mayHaveLost: boolean;
  /** The session of additions, and its first number that was never used. */
  readonly session?: { readonly id: string; readonly expiresAtMs: number };
  readonly nextNumber: number;
}

export interface Addition {
  /** Of a counter or field: see `nameText`. */
  readonly key: string;
  /** Decimal: JSON has no exact 64-bit integers. */
  readonly delta: string;
  /** What Redis has, in decimal digits. Quipu has at least as much after the addition, because both sides only count up. */
  readonly total: string;
  /** The expiry of the counter from now on; null: none. Undefined: it stays. */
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
  /** By name: see `nameText`. */
  readonly read: ReadonlyMap<string, Taken>;
  readonly taken: Map<string, Taken>;
}

const progressName = "import.json";

export class ImportDirectory {
  readonly #directory: string;
  readonly #guard: LevelStore;
  progress: Progress;

  private constructor(directory: string, guard: LevelStore, progress: Progress) {
    this.#directory = directory;
    this.#guard = guard;
    this.progress = progress;
  }

  /** Only one process can use the directory at a time. */
  static async open(directory: string, names: ImportNames): Promise<ImportDirectory> {
    // An empty LevelDB: the operating system releases its lock when the process dies (data-directory.ts).
    const guard = await LevelStore.open(path.join(directory, "guard")).catch((cause: unknown) => {
      if (!(cause instanceof QuipuError) || cause.code !== "DATA_DIRECTORY_IN_USE") throw cause;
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

  /** For what Redis has now. Deletes what an interrupted run has read. */
  async newReading(): Promise<EntryWriter> {
    await rm(this.#read, { recursive: true, force: true });
    return new EntryWriter(this.#read);
  }

  async part(part: number): Promise<PartContent> {
    const [read, taken] = await Promise.all([readPart(this.#read, part), readPart(this.#taken, part)]);
    return { read, taken };
  }

  async replaceTaken(part: number, entries: readonly Taken[]): Promise<void> {
    await mkdir(this.#taken, { recursive: true, mode: 0o700 });
    await replacePart(this.#taken, part, entries);
  }

  /** By part. */
  async additionJobs(): Promise<Map<number, AdditionJob>> {
    await mkdir(this.#adding, { recursive: true, mode: 0o700 });
    const jobs = new Map<number, AdditionJob>();
    for (const name of await readdir(this.#adding)) {
      // Others were not written to their end, so nothing of them was sent.
      if (!/^\d+$/.test(name)) continue;
      jobs.set(Number(name), JSON.parse(await readFile(path.join(this.#adding, name), "utf8")) as AdditionJob);
    }
    return jobs;
  }

  saveAdditions(part: number, job: AdditionJob): Promise<void> {
    return replaceFile(path.join(this.#adding, String(part)), JSON.stringify(job));
  }

  removeAdditions(part: number): Promise<void> {
    return rm(path.join(this.#adding, String(part)));
  }

  /** They are on disk when it resolves. Each is one line. */
  async addConflicts(texts: readonly string[]): Promise<void> {
    if (texts.length === 0) return;
    const time = new Date().toISOString();
    const lines = texts.map((text) => `${time} ${text.replaceAll("\n", " ")}\n`);
    await appendFile(this.#conflicts, lines.join(""), { mode: 0o600, flush: true });
  }

  /** Those of all runs, until the user deletes the file. */
  async conflicts(): Promise<Report["conflicts"]> {
    const file = this.#conflicts;
    if (!existsSync(file)) return undefined;
    const first: string[] = [];
    let count = 0;
    for await (const line of createInterface(createReadStream(file)))
      if (line !== "" && count++ < namedMax) first.push(line);
    return count === 0 ? undefined : { file, count, first };
  }

  /** The next run reads Redis again. */
  async finishRun(): Promise<void> {
    await this.save({ readAtMs: null, isCopied: true });
    await rm(this.#read, { recursive: true, force: true });
  }

  get #conflicts(): string {
    return path.join(this.#directory, "conflicts.txt");
  }

  get #adding(): string {
    return path.join(this.#directory, "adding");
  }

  get #read(): string {
    return path.join(this.#directory, "read");
  }

  get #taken(): string {
    return path.join(this.#directory, "taken");
  }
}

async function readProgress(directory: string, names: ImportNames): Promise<Progress> {
  let earlier: Progress | undefined;
  try {
    const file = path.join(directory, progressName);
    const text = await readFile(file, "utf8").catch((error: NodeJS.ErrnoException) => {
      if (error.code === "ENOENT") return undefined;
      throw error;
    });
    earlier = text === undefined ? undefined : (JSON.parse(text) as Progress);
  } catch (cause) {
    const why = cause instanceof Error ? cause.message : String(cause);
    throw new QuipuError("INVALID_CONFIGURATION", `cannot use the directory ${directory}: ${why}`, { cause });
  }
  for (const [name, value] of Object.entries(names) as [keyof ImportNames, string][]) {
    if (earlier === undefined || earlier[name] === value) continue;
    const text = `${directory} belongs to an import whose ${name} is "${earlier[name]}", not "${value}": choose another directory with --state`;
    throw new QuipuError("INVALID_CONFIGURATION", text);
  }
  const first: Progress = {
    ...names,
    readAtMs: null,
    skipped: {},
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
