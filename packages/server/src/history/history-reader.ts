/**
 * Answers questions for histories on a node: each is read by a process of its own, so that clients do not wait for it, and the node's
 * memory stays free.
 */
import { type ChildProcess, execFile } from "node:child_process";
import { type ErrorCode, errorCatalogue, QuipuError } from "@quipu/core";
import { isWithinShare, OwnerUsage } from "@quipu/state";
import type { ArchiveSettings } from "../config/settings.ts";
import { quipuCommand } from "../quipu-command.ts";
import type { HistoryDocument } from "./history-document.ts";

export interface HistoryQuestion {
  readonly database: number;
  readonly key: Uint8Array;
  /** Of a hash. */
  readonly field?: Uint8Array | undefined;
  readonly sinceMs: number;
  readonly untilMs?: number | undefined;
  readonly limit: number;
  /** Only the last change in each step of this length is wanted. */
  readonly stepMs?: number | undefined;
}

/** More would wait for longer than a client does. */
const waitingMax = 8;
const timeoutMsDefault = 60_000;
/** Of the process that reads: `quipu history --from` has no such limit. */
const memoryMebibytes = 1_024;
/** 10,000 changes with long keys. */
const answerBytesMax = 64 * 1024 * 1024;

export function noArchive(): QuipuError {
  return new QuipuError("NOT_FOUND", "this node has no archive, so it knows no histories: start it with --archive");
}

export class HistoryReader {
  /** Undefined: the node has none at present. */
  archive: ArchiveSettings | undefined;
  /** The answer is to have the changes that the client has just made. */
  archiveNow: () => Promise<void> = () => Promise.resolve();
  /** Id of the node's cluster. Other clusters may use the same place, and clients must not see their counters. */
  cluster: () => string | undefined = () => undefined;
  readonly #timeoutMs: number;
  #running: ChildProcess | undefined;
  #last: Promise<unknown> = Promise.resolve();
  readonly #lastOf = new Map<string | undefined, Promise<unknown>>();
  #waiting = 0;
  readonly #owned = new OwnerUsage();
  #isClosed = false;

  constructor(archive: ArchiveSettings | undefined, timeoutMs: number = timeoutMsDefault) {
    this.archive = archive;
    this.#timeoutMs = timeoutMs;
  }

  get isOff(): boolean {
    return this.archive === undefined;
  }

  /**
   * One after another, and users take turns. `owner`: the user whose share of the waiting places it takes. Rejects with OVERLOADED if many are
   * waiting, or if it takes too long or too much memory.
   */
  async read(question: HistoryQuestion, owner: string | undefined): Promise<HistoryDocument> {
    if (!isWithinShare(this.#owned.countOf(owner), this.#waiting, waitingMax)) {
      throw new QuipuError("OVERLOADED", "other histories are being read; retry");
    }
    this.#waiting++;
    this.#owned.add(owner, 1, 0);
    // It joins the line of all users only after the earlier ones of its user.
    const mine = (this.#lastOf.get(owner) ?? Promise.resolve()).then(() => {
      const asked = this.#last.then(() => this.#ask(question));
      this.#last = asked.catch(() => undefined);
      return asked;
    });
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
    await this.archiveNow();
    if (this.#isClosed) throw new QuipuError("SHUTTING_DOWN", "the node is stopping");
    const { archive } = this;
    if (archive === undefined) throw noArchive();
    const options = { timeout: this.#timeoutMs, killSignal: "SIGKILL", maxBuffer: answerBytesMax } as const;
    return new Promise((resolve, reject) => {
      this.#running = execFile(quipuCommand, this.#words(archive, question), options, (error, stdout, stderr) => {
        this.#running = undefined;
        if (error === null) resolve(JSON.parse(stdout) as HistoryDocument);
        else reject(this.#problemOf(error.killed === true, stderr));
      });
    });
  }

  #words(
    { place, keyFile }: ArchiveSettings,
    { database, key, field, sinceMs, untilMs, limit, stepMs }: HistoryQuestion,
  ): readonly string[] {
    const cluster = this.cluster();
    const time = (ms: number): string => new Date(ms).toISOString();
    return [
      ...["history", "--output", "json", "--from", place, "--memory", String(memoryMebibytes), "--base64"],
      ...(keyFile === undefined ? [] : ["--key-file", keyFile]),
      ...(cluster === undefined ? [] : ["--cluster", cluster]),
      ...["--database", String(database), "--limit", String(limit), "--since", time(sinceMs)],
      ...(untilMs === undefined ? [] : ["--until", time(untilMs)]),
      ...(stepMs === undefined ? [] : ["--step", String(stepMs)]),
      // An argument cannot have all bytes that a key can have.
      ...(field === undefined ? [] : ["--field", Buffer.from(field).toString("base64")]),
      ...["--", Buffer.from(key).toString("base64")],
    ];
  }

  #problemOf(isKilled: boolean, stderr: string): QuipuError {
    if (this.#isClosed) return new QuipuError("SHUTTING_DOWN", "the node is stopping");
    const other = "ask for a shorter time, or run quipu history --from where there is more of it";
    if (isKilled)
      return new QuipuError("OVERLOADED", `the history takes longer than ${this.#timeoutMs / 1000} s: ${other}`);
    const [, text = "", code = ""] = /^quipu: (.*) \[([A-Z_]+)\]$/m.exec(stderr) ?? [];
    if (code in errorCatalogue) return new QuipuError(code as ErrorCode, text);
    return new QuipuError("OVERLOADED", `the history could not be read: ${stderr.split("\n")[0] ?? ""}`);
  }
}
