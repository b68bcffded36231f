/**
 * Stores the marks of logs in a datastore, as files `marks/LOG` in the data directory. A mark records how far a log was
 * when this node last saw it, so that the node notices if the datastore loses data. Marks are written for every batch
 * without fsync: they survive `kill -9`, but a power failure loses the last few seconds.
 */
import { closeSync, constants, mkdirSync, openSync, readFileSync, rmSync, writeSync } from "node:fs";
import path from "node:path";
import type { Logger } from "@quipu/core";
import type { Mark, MarkStore } from "@quipu/log";

const marksDirectory = "marks";
/** The fixed size of a mark, so that each one completely overwrites the previous one. */
const markCharacters = 64;

export class LogMarks implements MarkStore {
  readonly #directory: string;
  readonly #log: Pick<Logger, "warn">;
  /** The file descriptors of the open files, by log. */
  readonly #files: Map<string, number> = new Map();
  #hasFailed = false;
  #isKeeping = false;

  constructor(dataDirectory: string, log: Pick<Logger, "warn">) {
    this.#directory = path.join(dataDirectory, marksDirectory);
    this.#log = log;
  }

  /** Until this call, the marks stay as they are, because the datastore may be a copy. */
  startKeeping(): void {
    this.#isKeeping = true;
  }

  /** Reads the mark of a log. Returns undefined if the file is missing or incomplete. */
  load(log: string): Mark | undefined {
    // A node is not told when a log ends. So each new log closes all files, and those in use are opened again.
    this.close();
    try {
      const text = readFileSync(path.join(this.#directory, log), "utf8");
      const { number, chain } = /^(?<number>\d+) (?<chain>[0-9a-f]{32}) *\n$/.exec(text)?.groups ?? {};
      return number === undefined || chain === undefined ? undefined : { number: Number(number), chain };
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== "ENOENT") this.#failed(error);
      return undefined;
    }
  }

  keep(log: string, { number, chain }: Mark): void {
    if (!this.#isKeeping) return;
    try {
      writeSync(this.#fileOf(log), `${`${number} ${chain}`.padEnd(markCharacters - 1)}\n`, 0);
      this.#hasFailed = false;
    } catch (error) {
      this.#failed(error);
    }
  }

  remove(log: string): void {
    const file = this.#files.get(log);
    if (file !== undefined) closeSync(file);
    this.#files.delete(log);
    rmSync(path.join(this.#directory, log), { force: true });
  }

  close(): void {
    for (const file of this.#files.values()) closeSync(file);
    this.#files.clear();
  }

  #fileOf(log: string): number {
    const known = this.#files.get(log);
    if (known !== undefined) return known;
    mkdirSync(this.#directory, { recursive: true, mode: 0o700 });
    const file = openSync(path.join(this.#directory, log), constants.O_WRONLY | constants.O_CREAT, 0o600);
    this.#files.set(log, file);
    return file;
  }

  /** Warns once about a failure. The log itself works without marks. */
  #failed(error: unknown): void {
    if (this.#hasFailed) return;
    this.#hasFailed = true;
    const what =
      "the node cannot record its position in the log; after a restart, it may not notice if the datastore has lost data";
    this.#log.warn({ error: (error as Error).message, directory: this.#directory }, what);
  }
}
