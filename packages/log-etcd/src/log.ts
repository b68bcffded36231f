/**
 * One log on etcd, under `<prefix>log/<name>/`:
 *
 * - `e/<20 digits>`: the batches, by number
 * - `t`: the head: the number of batches and the end of the log. Appends are conditional on its revision.
 * - `s`: exists once the log is sealed. Appends are conditional on its absence.
 * - `r`: the trim point. Separate from the head, so that trims do not interfere with appends.
 *
 * `r`, `s` and `t` form one range, so a single request reads them at one moment.
 */
import { type Lsn, lsn, QuipuError } from "@quipu/core";
import { type ExternalLog, isMetadataLog, type LogHead } from "@quipu/log";
import type { EtcdClient } from "./client.ts";
import { EndedWrite } from "./failure.ts";
import {
  base64,
  bytesOf,
  isAbsent,
  isUnchanged,
  keyOf,
  type KeyValue,
  notOurs,
  numberOf,
  parseReply,
  put,
  range,
  type RangeReply,
  readNote,
  type TxnReply,
  type WatchLine,
  writeNote,
} from "./wire.ts";
import type { Quota } from "./quota.ts";

/** Maximum number of batches in one read, if they are small. */
const readBatchesMax = 512;
/** The assumed size of a batch before the first read, in bytes. Too large is safer than too small. */
const firstSizeGuess = 512 * 1024;
/** A trim stops after losing this many races with other trims, which have then done the work. */
const trimAttemptsMax = 10;

export class EtcdLog implements ExternalLog {
  readonly #client: EtcdClient;
  readonly #quota: Quota;
  readonly #name: string;
  readonly #base: string;
  readonly #watchPauseMs: number;
  /** Smoothed size of the batches read so far. */
  #batchBytes = firstSizeGuess;

  constructor(client: EtcdClient, quota: Quota, base: string, name: string, watchPauseMs: number) {
    this.#client = client;
    this.#quota = quota;
    this.#base = base;
    this.#name = name;
    this.#watchPauseMs = watchPauseMs;
  }

  async head(): Promise<LogHead> {
    return this.#headOf(await this.#client.call<RangeReply>("read", "/v3/kv/range", this.#marks));
  }

  async append(at: LogHead, batch: Uint8Array, tail: Lsn): Promise<LogHead | undefined> {
    await this.#quota.count(batch.length);
    if (!isMetadataLog(this.#name)) this.#quota.checkRoom();
    const key = this.#batchKey(at.nextBatch);
    const head = headNote(this.#name, at.nextBatch + 1, tail);
    const request = {
      compare: [isUnchanged(this.#key("t"), at.token), isAbsent(this.#key("s")), isAbsent(key)],
      success: [put(key, batch), put(this.#key("t"), head), { request_range: this.#marks }],
      failure: [{ request_range: this.#marks }, { request_range: range(key) }],
    };
    const reply = await this.#client.call<TxnReply>("write", "/v3/kv/txn", request).catch(async (error: unknown) => {
      throw error instanceof EndedWrite ? await this.#settled(error, at) : error;
    });
    const [first, second, third] = (reply.responses ?? []).map((response) => response.response_range);
    if (reply.succeeded === true) return this.#headOf(third ?? {});
    const now = this.#headOf(first ?? {});
    const stored = second?.kvs?.[0];
    if (stored === undefined) return undefined;
    if (now.token === at.token && !now.sealed)
      throw notOurs(key, "it exists, but according to the head of the log it is not written yet");
    // A proxy that gets no answer may send the request again, and then returns the second answer.
    if (stored.value === base64(batch))
      throw new QuipuError("LOG_APPEND_UNKNOWN", `etcd key ${key}: it was sent twice`);
    return undefined;
  }

  /** Returns the error of an append, which is definite if the head shows that no batch was written. */
  async #settled(error: EndedWrite, at: LogHead): Promise<QuipuError> {
    const now = await this.head().catch(() => undefined);
    return now?.token === at.token ? new QuipuError(error.code, error.message) : error;
  }

  async read(from: number, bytesMax: number): Promise<readonly Uint8Array[]> {
    const limit = Math.min(readBatchesMax, Math.max(1, Math.floor(bytesMax / this.#batchBytes)));
    const request = range(this.#batchKey(from), this.#batchKey(Number.MAX_SAFE_INTEGER), limit);
    const reply = await this.#client.call<RangeReply>("read", "/v3/kv/range", request).catch((error: unknown) => {
      // The read may have been too large, so the next attempt asks for less.
      this.#batchBytes *= 4;
      throw error;
    });
    const found: Uint8Array[] = [];
    for (const pair of reply.kvs ?? []) {
      // A gap: the batches after it are not the requested ones.
      if (keyOf(pair) !== this.#batchKey(from + found.length)) break;
      const bytes = bytesOf(pair);
      this.#batchBytes += (bytes.length - this.#batchBytes) / 4;
      found.push(bytes);
    }
    return found;
  }

  async seal(): Promise<void> {
    const key = this.#key("s");
    const reply = await this.#client.call<TxnReply>("write", "/v3/kv/txn", {
      compare: [isAbsent(key)],
      success: [put(key, writeNote("seal", { log: this.#name }))],
      failure: [{ request_range: range(key) }],
    });
    if (reply.succeeded === true) return;
    this.#checkNote(reply.responses?.[0]?.response_range?.kvs?.[0], "seal");
  }

  async trim(firstBatch: number, trimmedUpTo: Lsn): Promise<void> {
    const key = this.#key("r");
    for (let attempt = 1; attempt <= trimAttemptsMax; attempt++) {
      const { kvs = [] } = await this.#client.call<RangeReply>("read", "/v3/kv/range", this.#marks);
      const stored = kvs.find((pair) => keyOf(pair) === key);
      if (this.#headOf({ kvs }).firstBatch >= firstBatch) break;
      const note = writeNote("removed", { log: this.#name, firstBatch, trimmedUpTo });
      const reply = await this.#client.call<TxnReply>("write", "/v3/kv/txn", {
        compare: [isUnchanged(key, stored?.mod_revision ?? "0")],
        success: [put(key, note)],
      });
      if (reply.succeeded === true) break;
    }
    // Delete even if the trim point was already set: the node that set it may have failed before this step.
    const range_end = Buffer.from(this.#batchKey(firstBatch)).toString("base64");
    await this.#client.call("write", "/v3/kv/deleterange", { ...range(this.#batchKey(0)), range_end });
  }

  watch(onHint: (nextBatch?: number) => void): { readonly close: () => void } {
    const head = this.#key("t");
    return watchRange(this.#client, this.#marks, this.#watchPauseMs, (pair) => {
      if (pair === undefined || keyOf(pair) !== head) return onHint();
      try {
        onHint(numberOf(head, readNote(head, "head", bytesOf(pair)), "nextBatch", 1));
      } catch {
        // The next read of the head reports the problem.
        onHint();
      }
    });
  }

  #headOf({ kvs = [] }: RangeReply): LogHead {
    const of = (name: string): KeyValue | undefined => kvs.find((pair) => keyOf(pair) === this.#key(name));
    const stored = of("t");
    const head = this.#checkNote(stored, "head");
    const removed = of("r") === undefined ? undefined : this.#checkNote(of("r"), "removed");
    if (of("s") !== undefined) this.#checkNote(of("s"), "seal");
    const key = this.#key("t");
    const removedKey = this.#key("r");
    return {
      nextBatch: numberOf(key, head, "nextBatch", 1),
      tail: lsn(numberOf(key, head, "tail", 1)),
      firstBatch: removed === undefined ? 1 : numberOf(removedKey, removed, "firstBatch", 1),
      trimmedUpTo: removed === undefined ? 0 : numberOf(removedKey, removed, "trimmedUpTo", 0),
      sealed: of("s") !== undefined,
      token: stored?.mod_revision ?? "0",
      // Revisions are int64, so they do not run out.
      needsRollover: false,
    };
  }

  #checkNote(pair: KeyValue | undefined, kind: "head" | "seal" | "removed"): Readonly<Record<string, unknown>> {
    const key = this.#key({ head: "t", seal: "s", removed: "r" }[kind]);
    if (pair === undefined) throw notOurs(key, "it is missing");
    const note = readNote(key, kind, bytesOf(pair));
    if (note["log"] !== this.#name) throw notOurs(key, `it belongs to the log ${String(note["log"])}`);
    return note;
  }

  /** The key range that covers `r`, `s` and `t`. */
  get #marks(): ReturnType<typeof range> {
    return range(this.#key("r"), this.#key("u"));
  }

  #key(name: string): string {
    return `${this.#base}${name}`;
  }

  #batchKey(number: number): string {
    return `${this.#base}e/${String(number).padStart(20, "0")}`;
  }
}

/** Encodes the head of a log, which is the value of the key `t`. */
export function headNote(name: string, nextBatch: number, tail: number): string {
  return writeNote("head", { log: name, nextBatch, tail });
}

/** Throws LOG_CORRUPT unless the value of `t` is the head of `name`. */
export function checkHead(key: string, name: string, pair: KeyValue | undefined): void {
  if (pair === undefined) throw notOurs(key, "it is missing, but other keys of the log exist");
  const note = readNote(key, "head", bytesOf(pair));
  if (note["log"] !== name)
    throw new QuipuError("LOG_CORRUPT", `etcd key ${key}: it belongs to the log ${String(note["log"])}`);
}

/**
 * Watches keys for hints. If a stream ends (a member fails, a revision was compacted), another one is opened.
 *
 * Calls `onChange` with the written value, or without one if a change may have been missed. A stream that ended is
 * reopened after `pauseMs`, from the newest revision, because callers read the current state themselves.
 */
function watchRange(
  client: EtcdClient,
  keys: ReturnType<typeof range>,
  pauseMs: number,
  onChange: (pair: KeyValue | undefined) => void,
): { readonly close: () => void } {
  let stream: { readonly close: () => void } | undefined;
  let endPause: (() => void) | undefined;
  let isClosed = false;
  const begin = (): void => {
    if (isClosed) return;
    stream = client.stream("/v3/watch", { create_request: keys }, onLine, again);
  };
  const again = (): void => {
    if (isClosed) return;
    stream?.close();
    endPause?.();
    endPause = client.later(pauseMs, begin);
  };
  const onLine = (line: string): void => {
    const result = parseReply<WatchLine>(line)?.result;
    if (isClosed) return;
    if (result === undefined || result.canceled === true) return again();
    if (result.created === true) return onChange(undefined);
    // Only the newest event matters.
    const last = result.events?.at(-1);
    if (last !== undefined) onChange(last.kv);
  };
  begin();
  return {
    close: () => {
      isClosed = true;
      stream?.close();
      endPause?.();
    },
  };
}
