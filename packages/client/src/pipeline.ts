/**
 * Connections that send a thousand commands in one round trip, to Quipu or to any version of Redis. Replies are in
 * RESP2. They create no promise and no objects for each command, which would cost eight times as much as everything
 * here. Nothing is retried: the caller knows which commands are safe to repeat.
 */
import { type Clock, formatAddress, QuipuError, withTimeout } from "@quipu/core";
import { appendCommand, ReplyError, type ReplyValue, RespWriter } from "@quipu/protocol/resp";
import { Connection, type Handshake } from "./connection.ts";
import { type Address, defaultUser, type Endpoint, parseAddress } from "./endpoints.ts";
import { ignoreFailure } from "./failures.ts";
import { nodePorts } from "./node-ports.ts";
import { isNobodyThere, isUnresolved } from "./reply-errors.ts";

export { connectParsed } from "./client.ts";
export { type Address, parseAddress } from "./endpoints.ts";
export { itemsOf } from "./operations.ts";
export { isNobodyThere, isUnresolved } from "./reply-errors.ts";

const limits = {
  /** A server without TLS never answers a client with TLS. */
  connectTimeoutMs: 10_000,
  /** A server that is busy with one slow command may need seconds. */
  silenceTimeoutMs: 30_000,
};

/** One connection. Its calls reject with CONNECTION_LOST once it has ended. */
export class Pipeline {
  /** The address without the password, for messages. */
  readonly name: string;
  readonly #connection: Connection;
  readonly #out = new RespWriter(2, (bytes) => Buffer.allocUnsafe(bytes));
  #end: QuipuError | undefined;

  private constructor(endpoint: Endpoint, address: Address, opened: (result: Pipeline | QuipuError) => void) {
    const { user, token, database, isTls } = address;
    const name = `${isTls ? "rediss" : "redis"}://${formatAddress(endpoint)}${database === 0 ? "" : `/${database}`}`;
    this.name = name;
    const handshake: Handshake = {
      commands: [
        // Before version 6, Redis has no users.
        ...(token === undefined ? [] : [user === defaultUser ? ["AUTH", token] : ["AUTH", user, token]]),
        ...(database === 0 ? [] : [["SELECT", String(database)]]),
        ["PING"],
      ],
      pin: address.pin,
      refusal: (command, reply) => (this.#end = refusal(name, command, reply)),
      silenceText: `no reply within ${limits.connectTimeoutMs / 1000} s${isTls ? "; does it use TLS?" : ""}`,
    };
    this.#connection = new Connection(endpoint, handshake, nodePorts(isTls ? {} : undefined), limits, {
      ready: () => opened(this),
      lost: (cause) => opened(this.#ended(cause)),
    });
  }

  /**
   * Connects to the first endpoint of the address that answers, logs in, and selects the database. Begins at the
   * endpoint with index `from`, and wraps around. Rejects with the error of the first one if none answers.
   */
  static async open(given: Address | string, from: number = 0): Promise<Pipeline> {
    const address = typeof given === "string" ? parseAddress(given) : given;
    const { endpoints } = address;
    const first = from % endpoints.length;
    const failures: QuipuError[] = [];
    for (const endpoint of [...endpoints.slice(first), ...endpoints.slice(0, first)]) {
      const result = await new Promise<Pipeline | QuipuError>((resolve) => new Pipeline(endpoint, address, resolve));
      if (result instanceof Pipeline) return result;
      failures.push(result);
    }
    throw failures[0] as QuipuError;
  }

  /** Sends the `count` commands that `write` appends. Resolves to their replies in order, including error replies. */
  ask(count: number, write: (out: RespWriter) => void): Promise<readonly ReplyValue[]> {
    return new Promise((resolve, reject) => {
      if (this.#end !== undefined) throw this.#end;
      if (count === 0) return resolve([]);
      write(this.#out);
      const replies: ReplyValue[] = [];
      const receive = (reply: ReplyValue): boolean => {
        if (replies.push(reply) < count) return false;
        resolve(replies);
        return true;
      };
      this.#connection.expect({ receive, lost: (cause) => reject(this.#ended(cause)) });
      this.#connection.send(this.#out.take());
    });
  }

  /** Sends one command. Rejects if the server replies with an error. */
  async run(...words: readonly string[]): Promise<ReplyValue> {
    const [reply = null] = await this.ask(1, (out) => appendCommand(out, words));
    if (reply instanceof ReplyError) throw refusal(this.name, words[0] ?? "", reply);
    return reply;
  }

  close(): void {
    this.#end ??= new QuipuError("CONNECTION_LOST", `the connection to ${this.name} is closed`);
    this.#connection.destroy(this.#end);
  }

  #ended(loss: QuipuError): QuipuError {
    return (this.#end ??= new QuipuError("CONNECTION_LOST", `${this.name}: ${reasonOf(loss)}`, {
      outcome: "definite",
    }));
  }
}

/** Describes the loss of a connection without the advice for users of the SDK, because the server may be Redis. */
function reasonOf(loss: QuipuError): string {
  if (isUnresolved(loss)) return "the host name does not resolve";
  if (isNobodyThere(loss)) return "no server is listening there; check the address";
  if (loss.cause instanceof Error) return loss.cause.message;
  return loss.code === "INVALID_CONFIGURATION" ? "it does not speak the Redis protocol" : loss.message;
}

/** Converts a server's error reply to a QuipuError. */
export function refusal(server: string, command: string, { text, code }: ReplyError): QuipuError {
  const why = `${server} rejected ${command}: ${text}`;
  if (code === "NOAUTH" || code === "WRONGPASS") {
    return new QuipuError(
      "UNAUTHENTICATED",
      `${why}; put the password in the address: redis://user:password@host:port`,
    );
  }
  // The server has just started, or its cluster has just been replaced. A new connection may succeed.
  if (code === "LOADING" || code === "READONLY") return new QuipuError("CONNECTION_LOST", why, { outcome: "definite" });
  return code === "NOPERM"
    ? new QuipuError("NOT_PERMITTED", `${why}; if this user can read only some keys, specify their prefix`)
    : new QuipuError("INVALID_ARGUMENT", why);
}

export type CommandLink = Pick<Pipeline, "ask" | "close">;

export interface FailoverOptions {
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
const slowMs = 1_000;
/** The timeout for connecting, enough for TLS over a long distance. */
const connectMsMax = 5_000;
/**
 * The longest wait for an answer. A node answers every request within 12.5 s, if only with INDOUBT, so a longer silence
 * means that the node is gone.
 */
const answerMsMax = 15_000;
/** The maximum number of slow connections that are set aside. Each has up to a few thousand commands. */
const slowLinksMax = 8;

/**
 * Pipelines to the nodes of a cluster, on which one slow answer does not hold up the next commands.
 *
 * The replies of a connection come in the order of its commands. So if a node or a shard does not answer soon, its
 * connection is set aside to wait, and the next commands go to another node. Nothing is cancelled: the caller gets the
 * late answer too.
 */
export class FailoverPipeline {
  readonly #options: FailoverOptions;
  readonly #slow = new Set<CommandLink>();
  #opening: Promise<CommandLink> | undefined;
  #attempt = 0;

  constructor(options: FailoverOptions) {
    this.#options = options;
  }

  async ask(count: number, write: (out: RespWriter) => void): Promise<Asked> {
    if (this.#slow.size >= slowLinksMax) return { type: "unsent", why: "too many commands are waiting for a reply" };
    const link = await this.#connect();
    if ("why" in link) return link;
    const answer = answerOf(link, count, write);
    const soon = await withTimeout(this.#options.clock, slowMs, answer);
    if (soon === undefined) return { type: "slow", answer: this.#setAside(link, answer) };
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

  async #setAside(link: CommandLink, answer: Promise<Answer>): Promise<Answer> {
    this.#opening = undefined;
    this.#attempt += 1;
    this.#slow.add(link);
    const cancel = this.#options.clock.setTimer(answerMsMax - slowMs, () => link.close());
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
