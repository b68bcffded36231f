/**
 * One call over HTTP: its attempts at each address, until one is answered or its limit is reached. It shares no timer,
 * promise or connection with other calls, because workerd ties those to the request that has created them.
 */
import { type Outcome, QuipuError } from "@quipu/core";
import { ReplyError, type ReplyValue } from "@quipu/protocol/resp";
import { Backoff } from "../backoff.ts";
import { type Ending, endingError, type Limit, patienceMs, watchLimit } from "../deadline.ts";
import { get, type Operation, readResult } from "../operations.ts";
import { isOutage, lockout, replyQuipuError } from "../reply-errors.ts";
import type { Reject, Resolve } from "../transport.ts";
import type { Servers } from "./servers.ts";
import { webClock } from "./web-clock.ts";

export interface Command {
  readonly operation: Operation;
  /** Returns the bytes of an attempt. */
  bytes(): Uint8Array;
  /** Called if the command may have been refused for its time, as too old or else as too new. Returns true if it has a better one now. */
  correctTime?(isTooOld: boolean): boolean;
}

export interface CallOwner {
  readonly resolve: Resolve;
  readonly reject: Reject;
  /** Gets the time within which the call either ends or calls this again. */
  readonly isAlive: (forMs: number) => void;
}

/** The wait for a reply before the next address is asked too, as in the SDK for sockets. */
const hedgeMsMin = 250;
/** The least wait for a reply before a request is replaced. */
const attemptMsMin = 4_000;
/** Calls that may wait very long are paced like those with this deadline. */
const usualTimeoutMs = 30_000;

const backoffOptions = {
  // Runtimes limit the number of requests that one request may cause.
  initialBackoffMs: 50,
  maxBackoffMs: 1_000,
  ports: { random: { below: (end: number) => Math.floor(Math.random() * end) } },
};

export class Call {
  readonly #servers: Servers;
  readonly #command: Command;
  readonly #owner: CallOwner;
  readonly #hedgeMs: number;
  readonly #attemptMs: number;
  readonly #backoff = new Backoff(backoffOptions);
  /** By address, the function that stops its unanswered attempt. */
  readonly #open = new Map<number, () => void>();
  /** By address, why its last attempt has failed. The latest is last. */
  readonly #troubles = new Map<number, QuipuError>();
  #limit: Limit;
  #next: number;
  #failures = 0;
  /** True once an attempt has ended without showing whether it was applied. */
  #isInDoubt = false;
  #cancelNext: (() => void) | undefined = undefined;
  #cancelLimit: () => void;

  /** Starts the call. `timeoutMs` replaces that of `limit`. */
  constructor(servers: Servers, command: Command, limit: Limit, timeoutMs: number, owner: CallOwner) {
    this.#servers = servers;
    this.#command = command;
    this.#limit = limit;
    this.#owner = owner;
    this.#next = servers.hints.preferred;
    const paceMs = limit.isPatient === true || timeoutMs === Infinity ? Math.min(timeoutMs, usualTimeoutMs) : timeoutMs;
    // A long deadline belongs to a slow call, which should not keep every node busy.
    this.#hedgeMs = Math.min(Math.max(hedgeMsMin, paceMs / 100), paceMs / 3);
    this.#attemptMs = Math.max(attemptMsMin, paceMs / 3);
    this.#cancelLimit = this.#watch(timeoutMs);
    this.#attempt();
  }

  #watch(timeoutMs: number): () => void {
    return watchLimit(webClock, timeoutMs, this.#limit.signal, (ending) => this.#reachLimit(ending));
  }

  /** Asks the next address that owes no reply. Earlier attempts go on, since a slow server may still answer first. */
  #attempt(): void {
    const { count } = this.#servers;
    if (this.#open.size === count) return;
    while (this.#open.has(this.#next % count)) this.#next++;
    const index = this.#next++ % count;
    const controller = new AbortController();
    const end = (result: ReplyValue | QuipuError): void => {
      if (this.#open.get(index) !== stop) return;
      this.#open.delete(index);
      stop();
      this.#ended(index, result);
    };
    const cancelTimer = webClock.setTimer(this.#attemptMs, () =>
      end(new QuipuError("CONNECTION_LOST", `${this.#servers.nameOf(index)} is silent`)),
    );
    const stop = (): void => {
      cancelTimer();
      controller.abort();
    };
    this.#open.set(index, stop);
    this.#owner.isAlive(this.#attemptMs + backoffOptions.maxBackoffMs);
    if (this.#open.size < count) this.#attemptIn(this.#hedgeMs);
    void this.#servers.ask(index, this.#command.bytes(), controller.signal).then(end);
  }

  #attemptIn(delayMs: number): void {
    this.#cancelNext?.();
    this.#cancelNext = webClock.setTimer(delayMs, () => this.#attempt());
  }

  #ended(index: number, result: ReplyValue | QuipuError): void {
    if (result instanceof QuipuError) return this.#failed(index, result);
    if (result instanceof ReplyError) return this.#failed(index, replyQuipuError(result));
    this.#servers.hints.preferred = index;
    const value = readResult(this.#command.operation, result, this.#isRepeated);
    if (value instanceof QuipuError) return this.#fail(value);
    this.#stop();
    this.#owner.resolve(value);
  }

  #failed(index: number, error: QuipuError): void {
    if (error.outcome === "unknown") this.#isInDoubt = true;
    const isTooOld = error.code === "IDEMPOTENCY_EXPIRED";
    if ((isTooOld || error.code === "INVALID_ARGUMENT") && this.#command.correctTime?.(isTooOld) === true) {
      this.#next = index;
      return this.#attemptIn(0);
    }
    const isPatient = this.#limit.isPatient === true;
    const waitsForKeys = isPatient || this.#isRepeated || this.#command.operation.waitsForKeys === true;
    const isPassing: boolean = isOfAddress(error) || (error.code === "ABORTED" && waitsForKeys) || isOutage(error);
    if (!isPassing) {
      this.#servers.hints.preferred = index;
      return this.#fail(error);
    }
    this.#troubles.delete(index);
    this.#troubles.set(index, error);
    const { count } = this.#servers;
    if (!isPatient && [...this.#troubles.values()].filter(isOfAddress).length === count) return this.#fail(error);
    // The pause comes after each round.
    this.#attemptIn(++this.#failures % count === 0 ? this.#backoff.nextMs() : 0);
  }

  /** True if an attempt whose reply the call does not have may be applied. */
  get #isRepeated(): boolean {
    return this.#isInDoubt || this.#open.size > 0;
  }

  get #outcome(): Outcome {
    const { operation } = this.#command;
    return this.#isRepeated && operation !== get && operation.isRead !== true ? "unknown" : "definite";
  }

  #reachLimit(ending: Ending): void {
    const troubles = [...this.#troubles.values()];
    const trouble = troubles.find(({ code }) => code === "UNAUTHENTICATED") ?? troubles.at(-1);
    const late = endingError(ending, this.#outcome, trouble);
    const error = lockout(late) ?? late;
    const { onDoubt } = this.#limit;
    if (onDoubt === undefined || error.outcome === "definite") return this.#fail(error);
    this.#limit = { isPatient: true };
    this.#cancelLimit = this.#watch(patienceMs);
    onDoubt(error);
  }

  /** The outcome of a change is definite only if that of every attempt was. */
  #fail(error: QuipuError): void {
    const { code, message, cause, refusal } = error;
    const isWeakened = error.outcome === "definite" && this.#outcome === "unknown";
    this.#stop();
    this.#owner.reject(isWeakened ? new QuipuError(code, message, { outcome: "unknown", cause, refusal }) : error);
  }

  #stop(): void {
    this.#cancelNext?.();
    this.#cancelLimit();
    for (const stop of this.#open.values()) stop();
    this.#open.clear();
  }
}

/** True if no retry at this address can succeed. Another one may be right. */
function isOfAddress({ code }: QuipuError): boolean {
  return code === "UNAUTHENTICATED" || code === "INVALID_CONFIGURATION";
}
