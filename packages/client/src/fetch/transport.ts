/** Sends each call as an HTTP request of its own, and limits how many are open. */
import { QuipuError } from "@quipu/core";
import { RespWriter } from "@quipu/protocol/resp";
import { checkLimit, endingError, type Limit, patienceMs } from "../deadline.ts";
import type { Operation } from "../operations.ts";
import type { WaitUntil } from "../passes/keeper.ts";
import type { Keys, Reject, Resolve, Transport, UnderKey } from "../transport.ts";
import { Unfinished } from "../unfinished.ts";
import { Call, type Command } from "./call.ts";
import type { Servers } from "./servers.ts";
import { stopwatch, webClock } from "./web-clock.ts";

export interface TransportOptions {
  readonly requestTimeoutMs: number;
  readonly maxPendingOperations: number;
  readonly waitUntil: WaitUntil | undefined;
}

/** How long the server keeps a key that the client has generated. It is the least, and outlasts {@link patienceMs}. */
const generatedKeyMs = 600_000;
/** Two estimates of the cluster's time that differ by less are the same. Requests take time too. */
export const sameTimeMs = 30_000;
/** Room for a usual command. */
const usualBytes = 256;
/** A client that is full looks this often for calls that have ended unnoticed. */
const sweepIntervalMs = 1_000;

export class FetchTransport implements Transport {
  readonly servers: Servers;
  readonly clock: Transport["clock"] = webClock;
  readonly unfinished: Unfinished = new Unfinished(webClock, () => undefined, warn);
  readonly requestTimeoutMs: number;
  readonly waitUntil: WaitUntil | undefined;
  readonly session: undefined = undefined;
  readonly allocate = (bytes: number): Uint8Array => new Uint8Array(bytes);
  readonly #pendingMax: number;
  /** The open calls. Each has a time limit, because workerd drops the calls of a request that ends, and tells nobody. */
  readonly #pending = new Set<{ untilMs: number }>();
  #sweptAtMs = -Infinity;

  constructor(servers: Servers, { requestTimeoutMs, maxPendingOperations, waitUntil }: TransportOptions) {
    this.servers = servers;
    this.requestTimeoutMs = requestTimeoutMs || Infinity;
    this.#pendingMax = maxPendingOperations;
    this.waitUntil = waitUntil;
  }

  uniqueId(): string {
    // Browsers have randomUUID only on secure pages.
    return Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, "0")).join(
      "",
    );
  }

  begin(
    operation: Operation,
    _keys: Keys,
    words: number,
    resolve: Resolve,
    reject: Reject,
    _bodyBytes: number,
    sending: "session" | "command" | UnderKey,
    limit: Limit = {},
  ): RespWriter {
    checkLimit(limit);
    const out = new RespWriter(3, this.allocate, usualBytes);
    if (typeof sending !== "object") out.arrayHeader(words);
    // By then the caller has written its words.
    const sent = Promise.resolve().then(() => {
      const body = out.take();
      const command =
        typeof sending === "object" ? this.#once(operation, sending, words, body) : { operation, bytes: () => body };
      return new Promise<Parameters<Resolve>[0]>((answer, fail) => this.send(command, limit, answer, fail));
    });
    const told = sent.then(resolve, reject);
    this.waitUntil?.(told);
    return out;
  }

  /** Calls `resolve` or `reject` once. */
  send(command: Command, limit: Limit, resolve: Resolve, reject: Reject): void {
    const { signal, isPatient = false } = limit;
    if (signal?.aborted === true) return reject(endingError({ type: "abort", reason: signal.reason }, "definite"));
    const refusal = this.refusalOfCall(isPatient);
    if (refusal !== undefined) return reject(refusal);
    const timeoutMs = limit.timeoutMs ?? Math.max(this.requestTimeoutMs, isPatient ? patienceMs : 0);
    const place = { untilMs: 0 };
    void new Call(this.servers, command, limit, timeoutMs, {
      isAlive: (forMs) => {
        place.untilMs = webClock.monotonicMs() + forMs;
        this.#pending.add(place);
      },
      resolve: (result) => {
        this.#pending.delete(place);
        resolve(result);
      },
      reject: (error) => {
        this.#pending.delete(place);
        reject(error);
      },
    });
  }

  /** Returns the error if there is no room. New calls fill it during an outage, so patient ones may take as much again. */
  refusalOfCall(isPatient: boolean): QuipuError | undefined {
    const max = this.#pendingMax * (isPatient ? 2 : 1);
    const nowMs = webClock.monotonicMs();
    if (this.#pending.size >= max && nowMs - this.#sweptAtMs >= sweepIntervalMs) {
      this.#sweptAtMs = nowMs;
      for (const place of this.#pending) if (place.untilMs < nowMs) this.#pending.delete(place);
    }
    if (this.#pending.size < max) return undefined;
    return new QuipuError("OVERLOADED", `${this.#pending.size} operations are already waiting for a reply`);
  }

  /**
   * Puts a command under its idempotency key, with the time of its first attempt: the cluster's, or this machine's if that
   * is earlier (docs/design/interfaces.md#idempotency-keys).
   */
  #once(operation: Operation, { idempotencyKey, isGenerated }: UnderKey, words: number, body: Uint8Array): Command {
    const { servers } = this;
    const elapsedMs = stopwatch();
    let atMs = Math.min(servers.timeMs(), servers.hints.trustsDate ? webClock.wallMs() : Infinity);
    let retention = isGenerated ? ["FOR", String(generatedKeyMs)] : [];
    return {
      operation,
      bytes() {
        const time = ["AT", String(Math.max(0, Math.floor(atMs)))];
        const head = ["Q.ONCE", idempotencyKey, ...time, ...retention];
        const out = new RespWriter(3, undefined, body.length + usualBytes);
        out.arrayHeader(head.length + words);
        for (const word of head) out.bulkText(word);
        out.raw(body);
        return out.take();
      },
      correctTime(isTooOld) {
        // This is never later than the first attempt, so the server either still knows the key or refuses it.
        const firstMs = servers.timeMs() - elapsedMs();
        if ((isTooOld ? firstMs - atMs : atMs - firstMs) < sameTimeMs) return false;
        if (isTooOld) servers.hints.trustsDate = false;
        // A copy that is too new now becomes valid later, so its key must be kept for as long as any.
        else retention = [];
        atMs = firstMs;
        return true;
      },
    };
  }
}

export function warn(message: string): void {
  console.warn(message);
}
