/**
 * A session on the server (RIFL, Lee et al., SOSP 2015): the server applies each batch number of a session once. The id
 * contains the expiry, so the server can refuse it forever afterwards, instead of forgetting it.
 */
import { type Clock, invalidConfiguration, namedResult, type QuipuError } from "@quipu/core";
import { encodeCommand, ReplyError, replyText, type ReplyValue } from "@quipu/protocol/resp";
import type { Expectation } from "./connection.ts";
import { itemsOf } from "./operations.ts";
import { isTemporary, notQuipu, replyErrorCode, replyQuipuError } from "./reply-errors.ts";

/** The share of its lifetime after which a session's successor is requested. */
const renewalShare = 1 / 3;
/**
 * After this share, a session only repeats its old batches. By default that leaves each batch `patienceMs`, in which a
 * settlement can be retried.
 */
const usableShare = 0.4;
/**
 * The server keeps the replies from a session's lowest open number on, 1,024 at most. So a batch that is retried for
 * long must not share its session with many later ones.
 */
const openSpanMax = 512;

export class Session {
  readonly id: string;
  /** The monotonic time from which a successor should be requested. */
  readonly renewAtMs: number;
  /** The monotonic time from which it takes no new batches. */
  readonly retiresAtMs: number;
  /** What to add to the monotonic time to get the time of the cluster. This machine's date may be wrong. */
  readonly clockOffsetMs: number;
  #lastNumber = 0;
  /** Numbers whose reply has not arrived; in insertion order, which is ascending. */
  readonly #open = new Set<number>();

  /** `requestedAtMs` is the time of the request, which is before the server started to count the session's lifetime. */
  constructor(id: string, requestedAtMs: number, lifetimeMs: number, clockOffsetMs: number) {
    this.id = id;
    this.renewAtMs = requestedAtMs + lifetimeMs * renewalShare;
    this.retiresAtMs = requestedAtMs + lifetimeMs * usableShare;
    this.clockOffsetMs = clockOffsetMs;
  }

  /** Allocates the next number: 1, 2, 3, … */
  open(): number {
    this.#lastNumber++;
    this.#open.add(this.#lastNumber);
    return this.#lastNumber;
  }

  /** Closes a number whose reply has arrived, or will never be requested again. */
  close(number: number): void {
    this.#open.delete(number);
  }

  /** The lowest open number: the server may delete the replies below it. */
  get lowestOpen(): number {
    for (const number of this.#open) return number;
    return this.#lastNumber + 1;
  }

  get isCrowded(): boolean {
    return this.#lastNumber - this.lowestOpen >= openSpanMax;
  }
}

export interface SessionRequest {
  readonly bytes: Uint8Array;
  readonly expectation: Expectation;
}

/** Requests sessions from the server: the first one, and a successor before each one expires. */
export class SessionSource {
  readonly #ttlMs: number;
  readonly #clock: Clock;
  #current: Session | undefined = undefined;
  /** Increases with each request, so that the answer to an abandoned one is ignored. */
  #requests = 0;
  #requestedAtMs: number | undefined = undefined;
  readonly #first: Promise<void>;
  #firstCame: () => void = () => undefined;
  #firstFailed: (error: QuipuError) => void = () => undefined;

  constructor(ttlMs: number, clock: Clock) {
    this.#ttlMs = ttlMs;
    this.#clock = clock;
    this.#first = new Promise((resolve, reject) => {
      this.#firstCame = resolve;
      this.#firstFailed = reject;
    });
    // connect() handles the failure; a later one must not count as an unhandled rejection.
    this.#first.catch(() => undefined);
  }

  whenFirst(): Promise<void> {
    return this.#first;
  }

  /** True if a session should be requested now. */
  wanted(): boolean {
    if (this.#requestedAtMs !== undefined) return false;
    return (
      this.#current === undefined || this.#current.isCrowded || this.#clock.monotonicMs() >= this.#current.renewAtMs
    );
  }

  /** The session for batches that do not have one yet. */
  usable(): Session | undefined {
    if (this.#current !== undefined && this.#clock.monotonicMs() >= this.#current.retiresAtMs)
      this.#current = undefined;
    return this.#current;
  }

  /** Drops a session that the server has refused. A late refusal does not end its successor. */
  expired(session: Session): void {
    if (this.#current === session) this.#current = undefined;
  }

  /** Drops the current session, so that the next one brings the time of the cluster. */
  renew(): void {
    this.#current = undefined;
  }

  /** Returns a request for a new session. `done` is called with undefined on success, otherwise with the error. */
  request(done: (error: QuipuError | undefined) => void): SessionRequest {
    const requestedAtMs = this.#clock.monotonicMs();
    this.#requestedAtMs = requestedAtMs;
    this.#requests++;
    const request = this.#requests;
    return {
      bytes: encodeCommand(["Q.SESSION", String(this.#ttlMs)]),
      expectation: {
        receive: (reply) => {
          if (request !== this.#requests) return true;
          this.#requestedAtMs = undefined;
          done(this.#receive(reply, requestedAtMs));
          return true;
        },
        lost: () => {
          if (request === this.#requests) this.abandonRequest();
        },
      },
    };
  }

  /** The monotonic time at which the pending request was sent. Undefined if there is none. */
  get requestedAtMs(): number | undefined {
    return this.#requestedAtMs;
  }

  /** Abandons the pending request, whose answer is lost or no longer awaited, so that another one may be sent. */
  abandonRequest(): void {
    this.#requests++;
    this.#requestedAtMs = undefined;
  }

  #receive(reply: ReplyValue, requestedAtMs: number): QuipuError | undefined {
    if (reply instanceof ReplyError) {
      const error = /^ERR unknown command/i.test(reply.text) ? notQuipu(reply.text) : replyQuipuError(reply);
      const code = replyErrorCode(reply);
      if (!isTemporary(code)) this.#firstFailed(error);
      return error;
    }
    const { id: idValue, expiresAtMs } = namedResult("session", itemsOf(reply));
    const id = idValue === undefined ? undefined : replyText(idValue);
    if (id === undefined || typeof expiresAtMs !== "number") {
      const error = invalidConfiguration("the server's reply to Q.SESSION is invalid");
      this.#firstFailed(error);
      return error;
    }
    const clockOffsetMs = expiresAtMs - this.#ttlMs - this.#clock.monotonicMs();
    this.#current = new Session(id, requestedAtMs, this.#ttlMs, clockOffsetMs);
    this.#firstCame();
    return undefined;
  }
}
