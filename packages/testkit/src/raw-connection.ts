/** A minimal Redis client: one request at a time and no retries, so that the outcome of each request is clear. */
import { connect, type Socket } from "node:net";
import { ReplyError, replyText, type ReplyValue, RespReplyParser } from "@quipu/protocol";

/** A reply: a string, a number, null, an error, or an array of these. */
export type RawReply = string | number | null | RawError | readonly RawReply[];

export class RawError {
  readonly text: string;
  constructor(text: string) {
    this.text = text;
  }
  /** True if certainly nothing was changed; this holds for all errors except INDOUBT. */
  get isDefinite(): boolean {
    return !this.text.startsWith("INDOUBT");
  }
}

/** The connection ended or the reply took too long, so the request may have been carried out. */
export class RawLoss extends Error {}

/** Timeout, so that a hanging node does not block its clients forever. */
const answerMsMax = 10_000;

export class RawConnection {
  answerMsMax: number = answerMsMax;
  readonly #socket: Socket;
  readonly #parser = new RespReplyParser();
  #waiting: { resolve: (reply: RawReply) => void; reject: (error: RawLoss) => void } | undefined;
  #isLost = false;

  private constructor(socket: Socket) {
    this.#socket = socket;
    socket.on("data", (chunk: Buffer) => this.#receive(chunk));
    socket.on("close", () => this.#lose("the connection ended"));
  }

  /** Connects to a port. Rejects with {@link RawLoss} if that fails. */
  static async open(port: number): Promise<RawConnection> {
    const socket = connect({ port, host: "127.0.0.1", noDelay: true });
    await new Promise<void>((resolve, reject) => {
      socket.once("connect", resolve);
      socket.on("error", (error) => reject(new RawLoss(error.message)));
    });
    return new RawConnection(socket);
  }

  /** Sends one request on a new connection. */
  static async askOnce(port: number, ...words: readonly string[]): Promise<RawReply> {
    const connection = await RawConnection.open(port);
    try {
      return await connection.ask(...words);
    } finally {
      connection.close();
    }
  }

  get isLost(): boolean {
    return this.#isLost;
  }

  /**
   * Sends a request and resolves to its reply. Rejects with {@link RawLoss} if the connection ends or the reply times
   * out.
   */
  ask(...words: readonly string[]): Promise<RawReply> {
    return new Promise((resolve, reject) => {
      if (this.#isLost) return reject(new RawLoss("the connection has ended"));
      const timer = setTimeout(() => this.#lose(`no answer within ${this.answerMsMax} ms`), this.answerMsMax);
      this.#waiting = {
        resolve: (reply) => {
          clearTimeout(timer);
          resolve(reply);
        },
        reject: (error) => {
          clearTimeout(timer);
          reject(error);
        },
      };
      this.#socket.write(
        `*${words.length}\r\n${words.map((word) => `$${Buffer.byteLength(word)}\r\n${word}\r\n`).join("")}`,
      );
    });
  }

  close(): void {
    this.#socket.destroy();
  }

  #lose(why: string): void {
    this.#isLost = true;
    this.#socket.destroy();
    const waiting = this.#waiting;
    this.#waiting = undefined;
    waiting?.reject(new RawLoss(why));
  }

  #receive(chunk: Buffer): void {
    this.#parser.feed(chunk);
    const event = this.#parser.next();
    if (event === "error") this.#lose(this.#parser.errorText ?? "invalid reply");
    if (event !== "reply") return;
    const waiting = this.#waiting;
    this.#waiting = undefined;
    waiting?.resolve(rawReply(this.#parser.value));
  }
}

function rawReply(value: ReplyValue): RawReply {
  if (value === null || value instanceof ReplyError) return value === null ? null : new RawError(value.text);
  if (Array.isArray(value)) return (value as readonly ReplyValue[]).map(rawReply);
  return replyText(value) ?? Number(value);
}
