/** One connection: handshake, then dispatches replies to their expectations, in order. Independent of batches. */
import {
  type ClusterPin,
  formatAddress,
  invalidConfiguration,
  parseLineage,
  positionsOffer,
  QuipuError,
  rewoundWord,
} from "@quipu/core";
import {
  appendCommand,
  encodeCommand,
  ReplyError,
  replyText,
  type ReplyValue,
  RespReplyParser,
  RespWriter,
} from "@quipu/protocol/resp";
import { type Address, type Endpoint } from "./endpoints.ts";
import type { ClientPorts, ClientSocket } from "./ports.ts";
import {
  isReply,
  notQuipu,
  notRedisProtocol,
  replyErrorCode,
  replyQuipuError,
  tlsProblem,
  wrongPort,
} from "./reply-errors.ts";

/** A receiver of one or several replies. */
export interface Expectation {
  /** Receives a reply; returns true if it was the last one expected. */
  receive(reply: ReplyValue): boolean;
  /** The connection ended before all replies arrived. */
  lost(cause: QuipuError): void;
}

export interface ConnectionEvents {
  /** The server has accepted the handshake. */
  ready(): void;
  /** Called exactly once, after all other events; pending expectations were told before. */
  lost(cause: QuipuError): void;
}

export interface ConnectionLimits {
  /** The timeout for connecting and the handshake together. */
  readonly connectTimeoutMs: number;
  /** The connection fails if a reply is due and nothing, not even a heartbeat, arrives for this long. */
  readonly silenceTimeoutMs: number;
}

/** The commands with which a connection begins. */
export interface Handshake {
  /** At least one command. The connection is ready when all have succeeded. */
  readonly commands: readonly (readonly string[])[];
  /** If set, the server has to belong to this cluster, and the connection ends when the client moves to a successor. */
  readonly pin: ClusterPin | undefined;
  /** True if the connection may send commands of its own, to notice that a datastore has gone back in time. */
  readonly tracksPositions?: boolean;
  /** Returns the error with which the connection ends if `command` is refused. */
  readonly refusal: (command: string, reply: ReplyError) => QuipuError;
  /** The reason that is given if the server does not answer in time. */
  readonly silenceText: string;
}

/**
 * The number of heartbeats in one `silenceTimeoutMs`. Silence is counted in such intervals, and not read from the clock:
 * after a pause of this process, replies may be waiting to be read.
 */
const heartbeatsPerTimeout = 8;

/**
 * A connection asks for the positions whenever it has all its replies, up to so many times in a row, and then at this
 * interval. A question waits for the earlier commands, so one that is never idle asks only once in a second.
 */
const positionQuestions = { burst: 50, intervalMs: 20, busyIntervalMs: 1_000 };

/** Returns the handshake of the SDK: RESP3, the token, heartbeats while a reply is due, and the database. */
export function helloOf(
  endpoint: Endpoint,
  { user, token, database, pin }: Address,
  silenceTimeoutMs: number,
): Handshake {
  const name = formatAddress(endpoint);
  const heartbeat = ["HEARTBEAT", String(Math.ceil(silenceTimeoutMs / heartbeatsPerTimeout))];
  const hello = ["HELLO", "3", ...(token === undefined ? [] : ["AUTH", user, token]), ...heartbeat];
  return {
    commands: database === 0 ? [hello] : [hello, ["SELECT", String(database)]],
    pin,
    tracksPositions: true,
    refusal(command, reply) {
      if (/^ERR (?:unknown command|syntax error in HELLO)/i.test(reply.text)) return notQuipu(reply.text);
      if (command === "SELECT" && reply.code === "ERR") {
        return invalidConfiguration(`${name} has no database ${database}: ${reply.text}`);
      }
      // An unknown first word (LOADING …) may be temporary.
      if (replyErrorCode(reply) === "INDOUBT") return new QuipuError("CONNECTION_LOST", reply.text);
      return wrongPort(name, reply.text) ?? replyQuipuError(reply);
    },
    silenceText: `${name} is not responding; if it is still loading, quipu status shows what it is waiting for`,
  };
}

export class Connection {
  readonly #ports: ClientPorts;
  readonly #limits: ConnectionLimits;
  readonly #events: ConnectionEvents;
  readonly #socket: ClientSocket;
  readonly #parser = new RespReplyParser();
  /** Pending expectations, in the order of their replies. */
  readonly #expected: Expectation[] = [];
  #cause: QuipuError | undefined = undefined;
  #closed = false;
  #unpin: (() => void) | undefined;
  /** Set once the handshake is over, if the connection tracks the positions of the cluster. */
  #tracked: ClusterPin | undefined;
  #hasUntrackedReplies = false;
  #askedMs = -Infinity;
  /** The time at which the connection would have used up its questions if it asked at their interval. */
  #questionsUsedUntilMs = -Infinity;
  #isGreeted = false;
  #hasHeard = false;
  readonly #name: string;
  #silentIntervals = 0;
  /** Cancels the timer of the handshake, or later that of silence. Undefined on an idle connection. */
  #cancelTimer: (() => void) | undefined;

  constructor(
    endpoint: Endpoint,
    handshake: Handshake,
    ports: ClientPorts,
    limits: ConnectionLimits,
    events: ConnectionEvents,
  ) {
    this.#ports = ports;
    this.#limits = limits;
    this.#events = events;
    this.#name = formatAddress(endpoint);
    this.#socket = ports.connectSocket(endpoint, {
      opened: () => this.#greet(handshake),
      received: (bytes) => this.#receive(bytes),
      closed: (cause) => this.#close(cause),
    });
    // Start the timer last: `connectSocket` throws if a certificate is invalid, and the timer would then find no
    // socket.
    this.#cancelTimer = ports.clock.setTimer(limits.connectTimeoutMs, () => this.#give(handshake.silenceText));
  }

  /** Sends commands; their replies go to the registered expectations, in order. */
  send(bytes: Uint8Array): void {
    this.#socket.write(bytes);
  }

  expect(expectation: Expectation): void {
    if (this.#closed) return expectation.lost(this.#cause as QuipuError);
    this.#expected.push(expectation);
    if (this.#cancelTimer === undefined) this.#watchSilence();
  }

  /** Ends the connection; `lost` follows with `cause`. */
  destroy(cause: QuipuError): void {
    this.#cause ??= cause;
    this.#socket.destroy();
  }

  #greet(handshake: Handshake): void {
    const { commands: first, pin, refusal, tracksPositions = false } = handshake;
    const commands = pin === undefined ? first : [...first, ["Q.LINEAGE"]];
    const writer = new RespWriter();
    for (const words of commands) appendCommand(writer, words);
    let answered = 0;
    const receive = (reply: ReplyValue): boolean => {
      this.#isGreeted = true;
      const [command = ""] = commands[answered++] ?? [];
      if (reply instanceof ReplyError) this.destroy(refusal(command, reply));
      else if (answered < commands.length) return false;
      else if (pin === undefined || this.#pinTo(pin, reply)) {
        const isOffered = tracksPositions && replyText(reply)?.includes(positionsOffer) === true;
        if (pin !== undefined && isOffered) this.#comparePositions(pin, handshake);
        else this.#becomeReady();
      }
      return true;
    };
    this.expect({ receive, lost: () => undefined });
    this.send(writer.take());
  }

  #becomeReady(): void {
    this.#cancelTimer?.();
    this.#watchSilence();
    this.#events.ready();
  }

  /** Ends the handshake with a node in a datastore, which must have everything that this client has seen. */
  #comparePositions(pin: ClusterPin, { refusal }: Handshake): void {
    const { positions } = pin;
    this.ask(positions === "" ? ["Q.POSITIONS"] : ["Q.POSITIONS", positions], (reply) => {
      if (reply instanceof ReplyError) {
        if (reply.code === rewoundWord) pin.noteRewind(reply.text.slice(rewoundWord.length + 1));
        return this.destroy(refusal("Q.POSITIONS", reply));
      }
      pin.notePositions(replyText(reply) ?? "");
      this.#tracked = pin;
      this.#becomeReady();
    });
  }

  #trackPositions(pin: ClusterPin): void {
    const { burst, intervalMs, busyIntervalMs } = positionQuestions;
    const nowMs = this.#ports.clock.monotonicMs();
    const mayAsk =
      this.#expected.length === 0 ? this.#questionsUsedUntilMs <= nowMs : nowMs - this.#askedMs >= busyIntervalMs;
    if (!mayAsk) return;
    this.#askedMs = nowMs;
    this.#questionsUsedUntilMs = Math.max(this.#questionsUsedUntilMs, nowMs - burst * intervalMs) + intervalMs;
    this.ask(["Q.POSITIONS"], (reply) => {
      // The answer covers all replies before it.
      this.#hasUntrackedReplies = false;
      if (!(reply instanceof ReplyError)) pin.notePositions(replyText(reply) ?? "");
    });
  }

  /** Sends a command that has one reply. */
  ask(
    words: readonly string[],
    onReply: (reply: ReplyValue) => void,
    lost: Expectation["lost"] = () => undefined,
  ): void {
    const receive = (reply: ReplyValue): boolean => {
      onReply(reply);
      return true;
    };
    this.expect({ receive, lost });
    this.send(encodeCommand(words));
  }

  /** Returns false, and ends the connection, if the server belongs to another cluster. */
  #pinTo(pin: ClusterPin, lineage: ReplyValue): boolean {
    const problem = pin.check(this.#name, parseLineage(replyText(lineage) ?? ""));
    if (problem !== undefined) this.#give(problem);
    else this.#unpin = pin.onMove(() => this.#give(pin.rewindText ?? `the cluster of ${this.#name} has a successor`));
    return problem === undefined;
  }

  #receive(bytes: Uint8Array): void {
    if (this.#closed || this.#cause !== undefined) return;
    this.#silentIntervals = 0;
    if (!this.#hasHeard && !isReply(bytes)) return this.destroy(notRedisProtocol(this.#name, bytes));
    this.#hasHeard = true;
    this.#parser.feed(bytes);
    for (;;) {
      const event = this.#parser.next();
      if (event === "more") break;
      if (event === "error") return this.#give(this.#parser.errorText ?? "invalid replies");
      if (event === "push") continue;
      const expectation = this.#expected[0];
      if (expectation === undefined) return this.#give("a reply without a request");
      this.#hasUntrackedReplies = this.#tracked !== undefined;
      if (expectation.receive(this.#parser.value)) this.#expected.shift();
      if (this.#closed || this.#cause !== undefined) return;
    }
    if (this.#hasUntrackedReplies && this.#tracked !== undefined) this.#trackPositions(this.#tracked);
  }

  #watchSilence(): void {
    const { silenceTimeoutMs } = this.#limits;
    this.#cancelTimer = this.#ports.clock.setTimer(Math.ceil(silenceTimeoutMs / heartbeatsPerTimeout), () => {
      if (this.#expected.length === 0) this.#cancelTimer = undefined;
      else if (++this.#silentIntervals < heartbeatsPerTimeout) this.#watchSilence();
      else this.#give(`no reply for ${silenceTimeoutMs} ms`);
    });
  }

  #give(reason: string): void {
    this.destroy(new QuipuError("CONNECTION_LOST", reason));
  }

  #close(cause: Error | undefined): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#unpin?.();
    this.#cancelTimer?.();
    const why = cause === undefined ? "" : `: ${cause.message}`;
    const hint = this.#isGreeted || cause !== undefined ? "" : " before it sent anything; does the port require TLS?";
    const text = `the connection to ${this.#name} closed${why}${hint}`;
    const loss = this.#cause ?? tlsProblem(this.#name, cause) ?? new QuipuError("CONNECTION_LOST", text, { cause });
    this.#cause = loss;
    for (const expectation of this.#expected.splice(0)) expectation.lost(loss);
    this.#events.lost(loss);
  }
}
