/**
 * Answers history requests on a node. Each is read by a separate process, so that it neither delays clients nor uses
 * the node's memory.
 */
import { type ChildProcess, execFile } from "node:child_process";
import { errorCatalogue, type ErrorCode, QuipuError, Serial } from "@quipu/core";
import { readNow, type RequestHandler } from "@quipu/shard";
import { defaultLimits, fieldName, fieldNameBytes, isWithinShare, type KeyName, OwnerUsage } from "@quipu/state";
import type { ArchiveSettings } from "../config/settings.ts";
import { quipuCommand } from "../quipu-command.ts";
import type { HistoryDocument } from "./history-document.ts";

export interface HistoryQuestion {
  readonly database: number;
  readonly key: Uint8Array;
  /** The field, if the key is a hash. */
  readonly field?: Uint8Array | undefined;
  readonly sinceMs: number;
  readonly untilMs?: number | undefined;
  readonly limit: number;
  /** If set, only the last change in each interval of this length is returned. */
  readonly stepMs?: number | undefined;
}

/** The maximum number of waiting requests. Any more would wait longer than a client does. */
const waitingMax = 8;
const timeoutMs = 60_000;
/** The memory limit of the reading process. `quipu history --from` has no such limit. */
const memoryMebibytes = 1_024;
/** The maximum size of an answer, which is enough for 10,000 changes with long keys. */
const answerBytesMax = 64 * 1024 * 1024;

function noArchive(): QuipuError {
  return new QuipuError("NOT_FOUND", "this node has no archive, which history requires; start it with --archive");
}

export interface HistorySource {
  /** Returns the archive to read, or undefined if the node has none at present. */
  archive(): ArchiveSettings | undefined;
  /** Archives the newest records, so that the answer includes changes that the client has just made. */
  archiveNow(): Promise<void> | undefined;
  /** Returns the cluster's id. Other clusters may share the store, and clients must not see their counters. */
  cluster(): string | undefined;
}

export class HistoryReader {
  readonly #source: HistorySource;
  #running: ChildProcess | undefined;
  readonly #reads = new Serial();
  readonly #lastOf = new Map<string | undefined, Promise<unknown>>();
  #waiting = 0;
  readonly #owned = new OwnerUsage();
  #isClosed = false;

  constructor(source: HistorySource) {
    this.#source = source;
  }

  get isOff(): boolean {
    return this.#source.archive() === undefined;
  }

  /**
   * Reads a history. Requests run one at a time, and users take turns. `owner` is the user whose share of the queue is
   * used. Rejects with OVERLOADED if too many are waiting, or if the read takes too long or too much memory.
   */
  async read(question: HistoryQuestion, owner: string | undefined): Promise<HistoryDocument> {
    if (!isWithinShare(this.#owned.countOf(owner), this.#waiting, waitingMax)) {
      throw new QuipuError("OVERLOADED", "other history requests are in progress; retry");
    }
    this.#waiting++;
    this.#owned.add(owner, 1, 0);
    // A request joins the queue of all users only after the earlier requests of its own user have ended.
    const mine = (this.#lastOf.get(owner) ?? Promise.resolve()).then(() => this.#reads.run(() => this.#ask(question)));
    const ended = mine.catch(() => undefined);
    this.#lastOf.set(owner, ended);
    try {
      return await mine;
    } finally {
      this.#waiting--;
      this.#owned.add(owner, -1, 0);
      if (this.#lastOf.get(owner) === ended) this.#lastOf.delete(owner);
    }
  }

  close(): void {
    this.#isClosed = true;
    this.#running?.kill("SIGKILL");
  }

  async #ask(question: HistoryQuestion): Promise<HistoryDocument> {
    await this.#source.archiveNow();
    if (this.#isClosed) throw new QuipuError("SHUTTING_DOWN", "the node is stopping");
    const archive = this.#source.archive();
    if (archive === undefined) throw noArchive();
    const options = { timeout: timeoutMs, killSignal: "SIGKILL", maxBuffer: answerBytesMax } as const;
    return new Promise((resolve, reject) => {
      this.#running = execFile(quipuCommand, this.#words(archive, question), options, (error, stdout, stderr) => {
        this.#running = undefined;
        if (error === null) resolve(JSON.parse(stdout) as HistoryDocument);
        else reject(this.#problemOf(error.killed === true, stderr));
      });
    });
  }

  #words(
    { location, keyFile }: ArchiveSettings,
    { database, key, field, sinceMs, untilMs, limit, stepMs }: HistoryQuestion,
  ): readonly string[] {
    const cluster = this.#source.cluster();
    const time = (ms: number): string => new Date(ms).toISOString();
    return [
      ...["history", "--output", "json", "--from", location, "--memory", String(memoryMebibytes), "--base64"],
      ...(keyFile === undefined ? [] : ["--key-file", keyFile]),
      ...(cluster === undefined ? [] : ["--cluster", cluster]),
      ...["--database", String(database), "--limit", String(limit), "--since", time(sinceMs)],
      ...(untilMs === undefined ? [] : ["--until", time(untilMs)]),
      ...(stepMs === undefined ? [] : ["--step", String(stepMs)]),
      // Use base64, because a key can contain bytes that an argument cannot.
      ...(field === undefined ? [] : ["--field", Buffer.from(field).toString("base64")]),
      ...["--", Buffer.from(key).toString("base64")],
    ];
  }

  #problemOf(isKilled: boolean, stderr: string): QuipuError {
    if (this.#isClosed) return new QuipuError("SHUTTING_DOWN", "the node is stopping");
    const other = "request a shorter time range, or run quipu history --from, which allows more time";
    if (isKilled)
      return new QuipuError("OVERLOADED", `reading the history took longer than ${timeoutMs / 1000} s; ${other}`);
    const [, text = "", code = ""] = /^quipu: (.*) \[([A-Z_]+)\]$/m.exec(stderr) ?? [];
    if (code in errorCatalogue) return new QuipuError(code as ErrorCode, text);
    return new QuipuError("OVERLOADED", `the history could not be read: ${stderr.split("\n")[0] ?? ""}`);
  }
}

/** Reads a history if the user of `handler` may read the counter. `reader` is undefined if the node has no archive. */
export async function askHistory(
  handler: RequestHandler,
  owner: string | undefined,
  reader: Pick<HistoryReader, "read"> | undefined,
  question: HistoryQuestion,
): Promise<HistoryDocument> {
  // The value does not matter: this fails if the user may not read the counter.
  const { outcome } = await readNow(handler, { type: "get", ...archivedName(question) });
  if (outcome.type === "error" && outcome.code === "WRONG_TYPE") throw wrongName(question);
  if (outcome.type === "error") throw new QuipuError(outcome.code, errorCatalogue[outcome.code].summary);
  if (reader !== undefined) return await reader.read(question, owner);
  throw noArchive();
}

// Finds the name under which the archive stores a counter, or a field of a hash.

export interface AskedName extends KeyName {
  /** The field of a hash. Undefined if the key is a counter or a string. */
  readonly field?: Uint8Array | undefined;
}

export function archivedName({ database, key, field }: AskedName): KeyName {
  if (field === undefined) return { database, key };
  const longest = defaultLimits.keyBytesMax - fieldNameBytes;
  if (key.length + field.length <= longest) return fieldName(database, key, field);
  throw new QuipuError("KEY_TOO_LARGE", `the key and field together are longer than ${longest} bytes`);
}

/** Returns the error for a collection without a field, or for a field of a key that is not a hash. */
export function wrongName({ key, field }: AskedName): QuipuError {
  const shown = Buffer.from(key).toString();
  const text =
    field === undefined
      ? `${shown} is a hash, set or sorted set. Sets have no history. For a hash, name a field (quipu history --field NAME, Q.HISTORY key FIELD name, ?field=name)`
      : `${shown} is not a hash, so it has no fields; request the history of the key without a field`;
  return new QuipuError("WRONG_TYPE", text);
}
