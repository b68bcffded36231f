/**
 * A session over a sequence of connections: it finds a server that answers, resumes the session there, and starts a new
 * one when the old one has expired. It holds nothing that would end with the session (no ephemeral nodes). Resuming it
 * guarantees an order: a request of an earlier connection is executed before the new ones, or never.
 */
import { Connection, type Reply, type SessionState, Unanswered } from "./connection.ts";
import { anyVersion, closeSession, codeName, type Request, transaction } from "./protocol.ts";
import type { Endpoint } from "./socket.ts";

export interface SessionOptions {
  /** Tried in turn, beginning with a random one. */
  readonly endpoints: readonly Endpoint[];
  /** `user:password`. */
  readonly credentials: string | undefined;
  /** Requested timeout; the server may change it. */
  readonly sessionTimeoutMs: number;
  /** The time that a request waits for a connection, and then again for its answer. */
  readonly timeoutMs: number;
  readonly onEvent: (path: string) => void;
  /** A new connection is open: watches must be set again. */
  readonly onConnected: () => void;
}

interface Waiting {
  readonly send: (connection: Connection) => void;
  readonly refuse: (cause: string) => void;
  readonly timer: NodeJS.Timeout;
}

/**
 * The timeout for connecting to one server, including the handshake. Several servers can be tried before a request
 * times out.
 */
const connectTimeoutMs = 2_000;
/** Pause after all servers have failed; doubles each time, with jitter so that clients do not retry in step. */
const firstPauseMs = 50;
const pauseMsMax = 1_000;
/** If the server does not confirm the end of the session within this time, the session expires instead. */
const leaveTimeoutMs = 500;
const noSession = { id: 0n, password: new Uint8Array(16) };

export class Session {
  readonly #options: SessionOptions;
  readonly #waiting = new Set<Waiting>();
  #state: SessionState;
  /** Undefined between connection attempts. */
  #connection: Connection | undefined;
  #isConnected = false;
  #isClosed = false;
  #nextEndpoint: number;
  /** Number of consecutive failed connections. */
  #failures = 0;
  #retry: NodeJS.Timeout | undefined;
  #lastCause = "no server has responded yet";

  constructor(options: SessionOptions) {
    this.#options = options;
    this.#state = { ...noSession, timeoutMs: options.sessionTimeoutMs };
    this.#nextEndpoint = Math.floor(Math.random() * options.endpoints.length);
    this.#connect();
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** Rejects with {@link Unanswered}. Requests are sent in the order of the calls. */
  ask<T>(request: Request<T>): Promise<Reply<T>> {
    const connection = this.#connection;
    if (this.#isClosed) return Promise.reject(new Unanswered("closed", false));
    if (connection !== undefined && this.#isConnected) return connection.send(request);
    return new Promise((resolve, reject) => {
      const waiting: Waiting = {
        send: (found) => void found.send(request).then(resolve, reject),
        refuse: (cause) => reject(new Unanswered(cause, false)),
        timer: setTimeout(() => {
          this.#waiting.delete(waiting);
          waiting.refuse(`no connection in ${this.#options.timeoutMs} ms; ${this.#lastCause}`);
        }, this.#options.timeoutMs),
      };
      this.#waiting.add(waiting);
    });
  }

  /** Ends the session. Idempotent; unanswered requests are lost. */
  async close(): Promise<void> {
    if (this.#isClosed) return;
    this.#isClosed = true;
    clearTimeout(this.#retry);
    for (const waiting of this.#takeWaiting()) waiting.refuse("closed");
    const connection = this.#connection;
    if (connection === undefined) return;
    if (this.#isConnected) {
      const timer = setTimeout(() => connection.end("closed"), leaveTimeoutMs);
      await connection.send(closeSession()).catch(() => undefined);
      clearTimeout(timer);
    }
    connection.end("closed");
  }

  #connect(): void {
    const { endpoints, credentials, timeoutMs, onEvent } = this.#options;
    const endpoint = endpoints[this.#nextEndpoint % endpoints.length] as Endpoint;
    this.#nextEndpoint++;
    this.#connection = new Connection({
      endpoint,
      session: this.#state,
      credentials,
      connectTimeoutMs,
      answerTimeoutMs: timeoutMs,
      onOpen: (state) => this.#opened(state),
      onEvent,
      onEnd: (cause, sessionGone) => this.#endedWith(cause, sessionGone),
    });
  }

  #opened(state: SessionState): void {
    const connection = this.#connection;
    if (connection === undefined) return;
    // Keep the id and password from the server, but the originally requested timeout.
    this.#state = { ...state, timeoutMs: this.#options.sessionTimeoutMs };
    this.#isConnected = true;
    this.#catchUp(connection);
    this.#options.onConnected();
    for (const waiting of this.#takeWaiting()) waiting.send(connection);
  }

  /**
   * The server may lag behind the previous one. It answers later requests only after it has applied this transaction,
   * even if the check fails, and so after everything that was committed before.
   */
  #catchUp(connection: Connection): void {
    connection.send(transaction([{ type: "check", path: "/", version: anyVersion }], "everybody")).then(
      (reply) => {
        // The handshake proves less: a server may close every connection right after it.
        if (reply.done) this.#failures = 0;
        else connection.end(`the server refused the session: ${codeName(reply.code)}`);
      },
      () => undefined,
    );
  }

  #endedWith(cause: string, sessionGone: boolean): void {
    this.#connection = undefined;
    this.#isConnected = false;
    this.#lastCause = cause;
    if (sessionGone) this.#state = { ...noSession, timeoutMs: this.#options.sessionTimeoutMs };
    if (this.#isClosed) return;
    const rounds = Math.floor(this.#failures / this.#options.endpoints.length);
    if (!sessionGone) this.#failures++;
    // A server that reports an expired session is reachable, and will grant a new one.
    const pauseMs =
      rounds === 0 || sessionGone ? 0 : Math.min(pauseMsMax, firstPauseMs * 2 ** Math.min(rounds - 1, 10));
    this.#retry = setTimeout(() => this.#connect(), pauseMs * (0.5 + Math.random() / 2));
  }

  #takeWaiting(): readonly Waiting[] {
    const taken = [...this.#waiting];
    this.#waiting.clear();
    for (const { timer } of taken) clearTimeout(timer);
    return taken;
  }
}
