/**
 * Connections to Quipu on which one slow answer does not hold up the next commands.
 *
 * The replies of a connection come in the order of its commands. So if a node or a shard does not answer soon, its
 * connection is set aside to wait, and the next commands go to another node. Nothing is cancelled: the caller gets the
 * late answer too.
 */
import { type Clock, QuipuError, withTimeout } from "@quipu/core";
import type { ReplyValue, RespWriter } from "@quipu/protocol";
import type { RespLink } from "../links/resp-link.ts";

export type CommandLink = Pick<RespLink, "ask" | "close">;

export interface RetryingLinksOptions {
  /** Opens a connection. `attempt` increases, so that each attempt can begin with another node. */
  readonly openLink: (attempt: number) => Promise<CommandLink>;
  readonly clock: Pick<Clock, "setTimer">;
}

export type Answer =
  | { readonly type: "answered"; readonly replies: readonly ReplyValue[] }
  /**
   * `unsent`: no server was reached. `lost`: the connection ended before all replies, so the commands may have been
   * done.
   */
  | { readonly type: "unsent" | "lost"; readonly why: string };

export type Asked = Answer | { readonly type: "slow"; readonly answer: Promise<Answer> };

/** The time after which a connection counts as slow and is set aside. A thousand commands take some 10 ms. */
const timeoutMs = 1_000;
/** The timeout for connecting, enough for TLS over a long distance. */
const connectMsMax = 5_000;
/**
 * The longest wait for an answer. A node answers every request within 12.5 s, if only with INDOUBT, so a longer silence
 * means that the node is gone.
 */
const answerMsMax = 15_000;
/** The maximum number of slow connections that are set aside. Each has up to a few thousand commands. */
const slowLinksMax = 8;

export class RetryingLinks {
  readonly #options: RetryingLinksOptions;
  readonly #slow = new Set<CommandLink>();
  #opening: Promise<CommandLink> | undefined;
  #attempt = 0;

  constructor(options: RetryingLinksOptions) {
    this.#options = options;
  }

  async ask(count: number, write: (out: RespWriter) => void): Promise<Asked> {
    if (this.#slow.size >= slowLinksMax) return { type: "unsent", why: "too many commands wait for an answer" };
    const link = await this.#connect();
    if ("why" in link) return link;
    const answer = answerOf(link, count, write);
    const soon = await withTimeout(this.#options.clock, timeoutMs, answer);
    if (soon === undefined) return { type: "slow", answer: this.#leave(link, answer) };
    if (soon.type === "lost") this.useNext();
    return soon;
  }

  /** Closes the current connection, so that the next commands go to another node. */
  useNext(): void {
    this.#attempt += 1;
    const opening = this.#opening;
    this.#opening = undefined;
    opening?.then((link) => link.close()).catch(ignoreFailure);
  }

  close(): void {
    this.useNext();
    for (const link of this.#slow) link.close();
  }

  async #connect(): Promise<CommandLink | Extract<Answer, { readonly why: string }>> {
    const opening = (this.#opening ??= this.#options.openLink(this.#attempt));
    let why = `no connection within ${connectMsMax / 1000} s`;
    try {
      const link = await withTimeout(this.#options.clock, connectMsMax, opening);
      if (link !== undefined) return link;
    } catch (error) {
      // Any reason may be temporary: too many connections, a node that is starting, a token that is being replaced.
      if (!(error instanceof QuipuError)) throw error;
      why = error.message;
    }
    if (this.#opening === opening) this.useNext();
    return { type: "unsent", why };
  }

  async #leave(link: CommandLink, answer: Promise<Answer>): Promise<Answer> {
    this.#opening = undefined;
    this.#attempt += 1;
    this.#slow.add(link);
    const cancel = this.#options.clock.setTimer(answerMsMax - timeoutMs, () => link.close());
    try {
      return await answer;
    } finally {
      cancel();
      this.#slow.delete(link);
      link.close();
    }
  }
}

async function answerOf(link: CommandLink, count: number, write: (out: RespWriter) => void): Promise<Answer> {
  try {
    return { type: "answered", replies: await link.ask(count, write) };
  } catch (error) {
    if (!(error instanceof QuipuError)) throw error;
    return { type: "lost", why: error.message };
  }
}

function ignoreFailure(error: unknown): void {
  if (!(error instanceof QuipuError)) throw error;
}
