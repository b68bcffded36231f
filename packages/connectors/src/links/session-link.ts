/**
 * A connection for numbered batches of a session (`Q.BATCH`). The server applies each once, so they are sent again
 * until it answers.
 */
import { QuipuError } from "@quipu/core";
import { appendCommand, ReplyError, type ReplyValue, type RespWriter } from "@quipu/protocol";
import { refusal, type RespLink } from "./resp-link.ts";

export type BatchLink = Pick<RespLink, "ask" | "close">;

export interface OpenedSession {
  readonly id: string;
  readonly expiresAtMs: number;
}

/** The lifetime of a session, the longest that a server allows. An interrupted import can continue within this time. */
export const sessionMs: number = 7 * 24 * 3_600_000;

/**
 * The pause between attempts. An overloaded node, or a cluster that is electing a leader, answers again within seconds.
 */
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

/**
 * The errors which mean that the session has ended, or that a batch number was used for other operations. No retry can
 * reveal the batch's outcome.
 */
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

  /**
   * Sends a batch, and resolves to the replies to its operations. Resolves to undefined if the server no longer knows
   * them.
   */
  async send(write: (out: RespWriter) => void): Promise<readonly ReplyValue[] | undefined> {
    const reply = await this.ask(write);
    if (reply instanceof ReplyError) return undefined;
    const replies = Array.isArray(reply) ? (reply as readonly ReplyValue[])[2] : undefined;
    if (Array.isArray(replies)) return replies as readonly ReplyValue[];
    throw new QuipuError("INDOUBT", "the server sent an invalid reply to Q.BATCH");
  }

  /**
   * Retries the command until the server answers it. Resolves to an error reply only if the server no longer knows the
   * reply to a batch.
   */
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

  /** Closes the connection and ends all retries. */
  async close(): Promise<void> {
    this.#isClosed = true;
    const link = await this.#link?.catch(() => undefined);
    link?.close();
  }
}
