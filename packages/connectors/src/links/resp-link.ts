/**
 * A connection to Redis or Quipu that reads a thousand keys in one round trip. Client libraries make a promise and
 * several objects for each command, which costs eight times as much as everything here.
 */
import { connect as connectTcp, isIP, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import { QuipuError } from "@quipu/core";
import { appendCommand, ReplyError, type ReplyValue, RespReplyParser, RespWriter } from "@quipu/protocol";
import { nameOfAddress, parseRespAddress, type RespAddress, splitHosts } from "./resp-address.ts";

/** The timeout of a reply. A server that is busy with one slow command may need seconds. */
const silenceTimeoutMs = 30_000;
/** The timeout of connecting and logging in. A server without TLS never answers a client with TLS. */
const connectTimeoutMs = 10_000;

interface Question {
  readonly replies: ReplyValue[];
  readonly count: number;
  readonly resolve: (replies: readonly ReplyValue[]) => void;
  readonly reject: (error: Error) => void;
}

export class RespLink {
  readonly name: string;
  readonly #socket: Socket;
  readonly #parser = new RespReplyParser();
  readonly #out = new RespWriter(2, (bytes) => Buffer.allocUnsafe(bytes));
  /** The pending requests, in the order of their replies. */
  readonly #questions: Question[] = [];
  #end: Error | undefined = undefined;

  private constructor(name: string, socket: Socket) {
    this.name = name;
    this.#socket = socket;
    socket.setNoDelay(true);
    socket.setTimeout(silenceTimeoutMs, () => {
      if (this.#questions.length > 0) this.#fail(`no reply for ${silenceTimeoutMs / 1000} s`);
    });
    socket.on("data", (bytes) => this.#receive(bytes));
    socket.on("error", (error) => this.#fail(reasonOf(error)));
    socket.on("close", () => this.#fail("the server closed the connection"));
  }

  /** Connects, logs in and selects the database. */
  static async open(address: RespAddress): Promise<RespLink> {
    const { host, port, isTls, user, password, database } = address;
    const socket = isTls
      ? connectTls({ host, port, ...(isIP(host) === 0 ? { servername: host } : {}) })
      : connectTcp({ host, port });
    const link = new RespLink(nameOfAddress(address), socket);
    const hint = isTls ? "; does it use TLS?" : "";
    const timer = setTimeout(() => link.#fail(`no reply within ${connectTimeoutMs / 1000} s${hint}`), connectTimeoutMs);
    try {
      if (password !== undefined) await link.run("AUTH", ...(user === undefined ? [] : [user]), password);
      if (database !== 0) await link.run("SELECT", String(database));
      await link.run("PING");
      return link;
    } catch (error) {
      link.close();
      throw error;
    } finally {
      clearTimeout(timer);
    }
  }

  /** Sends the `count` commands that `write` appends. Resolves to their replies in order, including error replies. */
  ask(count: number, write: (out: RespWriter) => void): Promise<readonly ReplyValue[]> {
    return new Promise((resolve, reject) => {
      if (this.#end !== undefined) throw this.#end;
      if (count === 0) return resolve([]);
      write(this.#out);
      this.#questions.push({ replies: [], count, resolve, reject });
      this.#socket.write(this.#out.take());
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
    this.#socket.destroy();
  }

  #receive(bytes: Uint8Array): void {
    this.#parser.feed(bytes);
    for (;;) {
      const event = this.#parser.next();
      if (event === "more") return;
      const question = this.#questions[0];
      if (event !== "reply" || question === undefined) {
        this.#fail("it does not speak the Redis protocol");
        return;
      }
      question.replies.push(this.#parser.value);
      if (question.replies.length < question.count) continue;
      this.#questions.shift();
      question.resolve(question.replies);
    }
  }

  #fail(reason: string): void {
    this.#end ??= new QuipuError("CONNECTION_LOST", `${this.name}: ${reason}`, { outcome: "definite" });
    this.#socket.destroy();
    for (const question of this.#questions.splice(0)) question.reject(this.#end);
  }
}

/**
 * Connects to the first node of `quipu://host1:7379,host2:7379` that answers. Starts at the host with index `from`, and
 * wraps around.
 */
export async function openFirst(address: string, from: number = 0): Promise<RespLink> {
  let failure: unknown;
  const hosts = splitHosts(address);
  const first = from % hosts.length;
  for (const each of [...hosts.slice(first), ...hosts.slice(0, first)]) {
    try {
      return await RespLink.open(parseRespAddress(each));
    } catch (error) {
      failure ??= error;
    }
  }
  throw failure;
}

function reasonOf(error: NodeJS.ErrnoException): string {
  if (error.code === "ECONNREFUSED") return "no server listens there; check the address";
  if (error.code === "ENOTFOUND" || error.code === "EAI_AGAIN") return "this host name has no address";
  return error.message;
}

/** Converts a server's error reply to a QuipuError. */
export function refusal(server: string, command: string, { text, code }: ReplyError): QuipuError {
  const why = `${server} refused ${command}: ${text}`;
  if (code === "NOAUTH" || code === "WRONGPASS") {
    return new QuipuError(
      "UNAUTHENTICATED",
      `${why}; give the password in the address: redis://user:password@host:port`,
    );
  }
  // The server has just started, and will answer soon.
  if (code === "LOADING") return new QuipuError("CONNECTION_LOST", why, { outcome: "definite" });
  return code === "NOPERM"
    ? new QuipuError("NOT_PERMITTED", `${why}; if this user may only read some keys, name their prefix`)
    : new QuipuError("INVALID_ARGUMENT", why);
}
