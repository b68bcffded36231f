/** A connection for numbered batches of a session (`Q.BATCH`). The server applies each once, so they are sent again until it answers. */
import { QuipuError } from "@quipu/core";
import { appendCommand, ReplyError, type ReplyValue, type RespWriter } from "@quipu/protocol";
import { refusal, type RespLink } from "./resp-link.ts";

export type BatchLink = Pick<RespLink, "ask" | "close">;

export interface OpenedSession {
  readonly id: string;
  readonly expiresAtMs: number;
}

/** As long as a server allows: an interrupted import can continue within this time. */
export const sessionMs: number = 7 * 24 * 3_600_000;

/** A node that is overloaded, or a cluster that elects a leader, answers again in seconds. */
const retryMs = 200;
const attemptsMax = 300;
const temporary: ReadonlySet<string> = new Set([
  "OVERLOADED",
  "INDOUBT",
  "NOQUORUM",
  "LOADING",
  "CLUSTERDOWN",
  "TRYAGAIN",
]);

/** The session has ended, or the number of a batch was used for other operations. No repetition tells what became of it. */
const unanswerable: ReadonlySet<string> = new Set(["SESSIONEXPIRED", "SESSIONNUMBER", "IDEMPOTENCYMISMATCH"]);

export class SessionLink {
  readonly #openLink: () => Promise<BatchLink>;
  readonly #pause: (ms: number) => Promise<void>;
  #link: Promise<BatchLink> | undefined;
  #isClosed = false;

  constructor(openLink: () => Promise<BatchLink>, pause: (ms: number) => Promise<void>) {
    this.#openLink = openLink;
    this.#pause = pause;
  }

  async openSession(): Promise<OpenedSession> {
    const reply = await this.ask((out) => appendCommand(out, ["Q.SESSION", String(sessionMs)]));
    const [id, expiresAtMs] = Array.isArray(reply) ? (reply as readonly ReplyValue[]) : [];
    if (!(id instanceof Uint8Array)) throw new QuipuError("INDOUBT", "the server sent an invalid reply to Q.SESSION");
    return { id: Buffer.from(id).toString(), expiresAtMs: Number(expiresAtMs) };
  }

  /** The replies to the operations of a batch. Undefined: the server cannot tell them any more. */
  async send(write: (out: RespWriter) => void): Promise<readonly ReplyValue[] | undefined> {
    const reply = await this.ask(write);
    if (reply instanceof ReplyError) return undefined;
    const replies = Array.isArray(reply) ? (reply as readonly ReplyValue[])[2] : undefined;
    if (Array.isArray(replies)) return replies as readonly ReplyValue[];
    throw new QuipuError("INDOUBT", "the server sent an invalid reply to Q.BATCH");
  }

  /** Repeats the command until the server answers it. An error as result: it cannot tell the reply to a batch any more. */
  async ask(write: (out: RespWriter) => void): Promise<ReplyValue> {
    for (let attempt = 1; ; attempt++) {
      if (this.#isClosed) throw new QuipuError("CONNECTION_LOST", "the import has ended");
      const reply = await this.#attempt(write);
      if (!(reply instanceof ReplyError)) return reply;
      if (unanswerable.has(reply.code)) return reply;
      if (!temporary.has(reply.code) || attempt === attemptsMax) throw refusal("Quipu", "a change", reply);
      await this.#pause(retryMs);
    }
  }

  async #attempt(write: (out: RespWriter) => void): Promise<ReplyValue> {
    const connected = (this.#link ??= this.#openLink());
    try {
      const [reply = null] = await (await connected).ask(1, write);
      return reply;
    } catch (error) {
      if (!(error instanceof QuipuError) || error.code !== "CONNECTION_LOST") throw error;
      if (this.#link === connected) this.#link = undefined;
      return new ReplyError(`INDOUBT ${error.message}`);
    }
  }

  /** Ends repetitions, too. */
  async close(): Promise<void> {
    this.#isClosed = true;
    const link = await this.#link?.catch(() => undefined);
    link?.close();
  }
}
