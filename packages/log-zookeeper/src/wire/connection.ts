/**
 * One TCP connection to one server, including the handshake. Requests are answered in the order of sending. When the
 * connection ends, unanswered requests are lost, and may have been executed.
 */
import type { Socket } from "node:net";
import { authenticate, code, JuteError, JuteReader, JuteWriter, ping, type Request, requestId } from "./protocol.ts";
import { type Endpoint, openSocket } from "./socket.ts";

/** The data needed to resume a session on another connection. */
export interface SessionState {
  /** The session id, or 0 if there is no session yet. */
  readonly id: bigint;
  readonly password: Uint8Array;
  readonly timeoutMs: number;
}

/** The error for a request that got no answer. `sent` is true if the request may have been executed. */
export class Unanswered extends Error {
  override readonly name = "Unanswered";
  readonly sent: boolean;
  constructor(cause: string, sent: boolean) {
    super(cause);
    this.sent = sent;
  }
}

/** The result of a request. A refusal (`code` in protocol.ts) means that nothing was done. */
export type Reply<T> = { readonly done: true; readonly value: T } | { readonly done: false; readonly code: number };

export interface ConnectionOptions {
  readonly endpoint: Endpoint;
  readonly session: SessionState;
  /** `user:password`. */
  readonly credentials: string | undefined;
  /** The timeout for connecting, including the handshake. */
  readonly connectTimeoutMs: number;
  /** If an answer takes longer than this, the connection is closed: later requests cannot be answered either. */
  readonly answerTimeoutMs: number;
  readonly onOpen: (session: SessionState) => void;
  /** A watched node was changed, created or removed. */
  readonly onEvent: (path: string) => void;
  /** Called once, whatever ended the connection. `sessionGone` is true if the session has ended too. */
  readonly onEnd: (cause: string, sessionGone: boolean) => void;
}

interface Pending {
  readonly sentAtMs: number;
  /** Decodes the reply and resolves the request. Throws JuteError. */
  readonly answer: (replyCode: number, body: JuteReader) => void;
  readonly reject: (reason: Unanswered) => void;
}

/** The maximum size of an answer. The largest are a list of about 100,000 names, or a value. */
const frameBytesMax = 32 * 1024 * 1024;
const requestIdMax = 0x7fff_ffff;
/**
 * Only these show what has become of a request. A server applies a transaction before it builds the reply, and answers
 * any exception after that with -5 (FinalRequestProcessor).
 */
const knownCodes: ReadonlySet<number> = new Set(Object.values(code));

export class Connection {
  readonly #options: ConnectionOptions;
  readonly #socket: Socket;
  /** Unanswered requests by id, in the order of sending. */
  readonly #pending = new Map<number, Pending>();
  readonly #connectTimer: NodeJS.Timeout;
  #beat: NodeJS.Timeout | undefined;
  #chunks: Buffer[] = [];
  #held = 0;
  #needed = 4;
  #nextId = 1;
  #isOpen = false;
  #ended = false;
  #heardAtMs = 0;
  #sentAtMs = 0;

  constructor(options: ConnectionOptions) {
    this.#options = options;
    this.#socket = openSocket(options.endpoint, () => this.#greet());
    this.#connectTimer = setTimeout(
      () => this.end(`no session in ${options.connectTimeoutMs} ms`),
      options.connectTimeoutMs,
    );
    this.#socket.on("data", (chunk: Buffer) => this.#take(chunk));
    this.#socket.on("error", (error) => this.end(error.message));
    this.#socket.once("close", () =>
      // A server without a quorum accepts a connection and then closes it.
      this.end(
        this.#isOpen ? "the connection closed" : "the server closed the connection before a session was established",
      ),
    );
  }

  send<T>({ operation, frame, decode }: Request<T>): Promise<Reply<T>> {
    if (this.#ended) return Promise.reject(new Unanswered("the connection closed", false));
    const id = this.#nextId;
    this.#nextId = id === requestIdMax ? 1 : id + 1;
    const sentAtMs = this.#write(operation, id, frame);
    return new Promise((resolve, reject) => {
      const answer = (replyCode: number, body: JuteReader): void =>
        resolve(replyCode === code.ok ? { done: true, value: decode(body) } : { done: false, code: replyCode });
      this.#pending.set(id, { sentAtMs, answer, reject });
    });
  }

  /** Closes the connection and rejects unanswered requests. Idempotent. */
  end(cause: string, sessionGone: boolean = false): void {
    if (this.#ended) return;
    this.#ended = true;
    clearTimeout(this.#connectTimer);
    clearInterval(this.#beat);
    this.#socket.destroy();
    this.#chunks = [];
    const { host, port } = this.#options.endpoint;
    const shown = `${host}:${port}: ${cause}`;
    const lost = [...this.#pending.values()];
    this.#pending.clear();
    this.#options.onEnd(shown, sessionGone);
    for (const { reject } of lost) reject(new Unanswered(shown, true));
  }

  /**
   * ConnectRequest: protocol version, last transaction seen, timeout, session, its password, read-only. No transaction
   * is named: servers that went back in time would refuse the connection, and the loss would look like an outage.
   */
  #greet(): void {
    const { id, password, timeoutMs } = this.#options.session;
    const writer = new JuteWriter(4).int(0).long(0n).int(timeoutMs).long(id);
    const frame = writer.buffer(password).boolean(false).bytes();
    frame.writeInt32BE(frame.length - 4, 0);
    this.#socket.write(frame);
  }

  #write(operation: number, id: number, frame: Buffer): number {
    frame.writeInt32BE(frame.length - 4, 0);
    frame.writeInt32BE(id, 4);
    frame.writeInt32BE(operation, 8);
    this.#socket.write(frame);
    this.#sentAtMs = performance.now();
    return this.#sentAtMs;
  }

  #take(chunk: Buffer): void {
    this.#heardAtMs = performance.now();
    this.#chunks.push(chunk);
    this.#held += chunk.length;
    if (this.#held < this.#needed) return;
    const bytes = this.#chunks.length === 1 ? chunk : Buffer.concat(this.#chunks);
    let at = 0;
    this.#needed = 4;
    while (!this.#ended && bytes.length - at >= 4) {
      const size = bytes.readInt32BE(at);
      if (size < 0 || size > frameBytesMax) return this.end(`a response of ${size} bytes; is this ZooKeeper?`);
      this.#needed = 4 + size;
      if (bytes.length - at < this.#needed) break;
      this.#takeFrame(bytes.subarray(at + 4, at + this.#needed));
      at += this.#needed;
      this.#needed = 4;
    }
    this.#chunks = at === bytes.length ? [] : [bytes.subarray(at)];
    this.#held = bytes.length - at;
  }

  #takeFrame(frame: Buffer): void {
    try {
      const reader = new JuteReader(frame);
      if (this.#isOpen) this.#takeReply(reader);
      else this.#takeWelcome(reader);
    } catch (error) {
      if (!(error instanceof JuteError)) throw error;
      this.end(`${error.message}; is this ZooKeeper?`);
    }
  }

  /** ConnectResponse: protocol version, agreed timeout (0: that session has expired), session, its password. */
  #takeWelcome(reader: JuteReader): void {
    reader.int();
    const timeoutMs = reader.int();
    const id = reader.long();
    const password = reader.buffer();
    if (timeoutMs <= 0) return this.end("the session has expired", true);
    clearTimeout(this.#connectTimer);
    this.#isOpen = true;
    this.#beat = setInterval(() => this.#watchOver(timeoutMs), timeoutMs / 6);
    const { credentials } = this.#options;
    if (credentials !== undefined) {
      const { operation, frame } = authenticate(credentials);
      this.#write(operation, requestId.authentication, frame);
    }
    this.#options.onOpen({ id, password, timeoutMs });
  }

  #takeReply(reader: JuteReader): void {
    const id = reader.int();
    reader.skip(8); // The server's newest transaction.
    const replyCode = reader.int();
    if (id === requestId.ping) return;
    if (id === requestId.event) return this.#takeEvent(reader);
    if (id === requestId.authentication) {
      if (replyCode !== code.ok) this.end("the server rejected the user or password");
      return;
    }
    const pending = this.#pending.get(id);
    if (pending === undefined) return this.end(`a response to request ${id}, which was not sent`);
    const isExpired = replyCode === code.sessionExpired;
    if (isExpired || replyCode === code.sessionMoved) {
      // The server refused this request, and will process no later one on this connection.
      this.#pending.delete(id);
      const cause = isExpired ? "the session has expired" : "the session has moved to another server";
      pending.reject(new Unanswered(cause, false));
      return this.end(cause, isExpired);
    }
    if (knownCodes.has(replyCode)) pending.answer(replyCode, reader);
    else pending.reject(new Unanswered(`the server failed with code ${replyCode}`, true));
    this.#pending.delete(id);
  }

  /** WatcherEvent: type, state of the session, path. */
  #takeEvent(reader: JuteReader): void {
    reader.skip(8);
    this.#options.onEvent(reader.string());
  }

  /** Like the Java client: ping after a third of the timeout, and give up after two thirds without any data. */
  #watchOver(timeoutMs: number): void {
    const nowMs = performance.now();
    const oldest = this.#pending.values().next().value;
    if (nowMs - this.#heardAtMs > (timeoutMs * 2) / 3) {
      this.end(`no data received in ${Math.round(nowMs - this.#heardAtMs)} ms`);
    } else if (oldest !== undefined && nowMs - oldest.sentAtMs > this.#options.answerTimeoutMs) {
      this.end(`no response in ${Math.round(nowMs - oldest.sentAtMs)} ms`);
    } else if (nowMs - this.#sentAtMs > timeoutMs / 3 - timeoutMs / 12 || nowMs - this.#heardAtMs > timeoutMs / 3) {
      const { operation, frame } = ping();
      this.#write(operation, requestId.ping, frame);
    }
  }
}
