/**
 * Requests that take seconds, or wait for a lock. Each has its own connection, because replies come in order: on a
 * shared one, all later calls would wait. They change nothing, so another endpoint may be asked if a connection is
 * lost.
 */
import { QuipuError } from "@quipu/core";
import { encodeCommand, type ReplyValue } from "@quipu/protocol";
import { Connection, helloOf } from "./connection.ts";
import type { Address, Endpoint } from "./endpoints.ts";
import type { ResolvedOptions } from "./options.ts";
import type { Pool } from "./pool.ts";

/** The maximum number of open searches in the archive: as many as a server queues. */
export const searchesMax = 8;
/** The maximum number of locks that the client waits for at once. Each takes a connection on the server too. */
export const lockWaitsMax = 1_000;
/** The maximum number of open watches. Each takes a connection on the server too. */
export const watchesMax = 100;
/**
 * The timeout of a slow request. The server gives up on a request after a minute, but others may be queued before it.
 */
const silenceTimeoutMs = 600_000;

/** A dedicated connection for several requests, one after another. */
export interface SlowConnection {
  readonly endpoint: Endpoint;
  /** Sends a command. Resolves to its reply, even an error reply; rejects with CONNECTION_LOST. */
  ask(words: readonly string[]): Promise<ReplyValue>;
  close(): void;
}

export class SlowRequests {
  readonly #address: Address;
  readonly #options: ResolvedOptions;
  readonly #pool: Pick<Pool, "links">;
  readonly #openMax: number;
  readonly #open = new Set<Connection>();
  isClosed = false;

  constructor(address: Address, options: ResolvedOptions, pool: Pick<Pool, "links">, openMax: number) {
    this.#openMax = openMax;
    this.#address = address;
    this.#options = options;
    this.#pool = pool;
  }

  /**
   * Sends a command on a new connection. Resolves to its reply, even an error reply; rejects with CONNECTION_LOST if no
   * endpoint answers.
   */
  send(words: readonly string[]): Promise<ReplyValue> {
    return this.#atSome(undefined, async (endpoint) => {
      const connection = await this.#connect(endpoint, silenceTimeoutMs);
      return await connection.ask(words).finally(() => connection.close());
    });
  }

  /**
   * Opens a connection to any endpoint, but to `avoided` only if no other one answers. The connection fails if a reply
   * takes longer than `timeoutMs`.
   */
  open(timeoutMs: number, avoided: Endpoint | undefined): Promise<SlowConnection> {
    return this.#atSome(avoided, (endpoint) => this.#connect(endpoint, timeoutMs));
  }

  async #atSome<Result>(avoided: Endpoint | undefined, work: (endpoint: Endpoint) => Promise<Result>): Promise<Result> {
    // Try the endpoints that the client is connected to first.
    const rank = (link: Pool["links"][number]): number => Number(isAway(link)) + 2 * Number(link.endpoint === avoided);
    const links = this.#pool.links.toSorted((left, right) => rank(left) - rank(right));
    let loss = new QuipuError("CONNECTION_LOST", "the client is closed", { outcome: "definite" });
    for (const { endpoint } of links) {
      if (this.isClosed) break;
      if (this.#open.size >= this.#openMax) {
        throw new QuipuError("OVERLOADED", `${this.#openMax} such calls are open already`);
      }
      try {
        return await work(endpoint);
      } catch (error) {
        if (!(error instanceof QuipuError)) throw error;
        loss = error;
      }
    }
    throw loss;
  }

  close(): void {
    this.isClosed = true;
    const why = new QuipuError("CONNECTION_LOST", "the client was closed");
    for (const connection of this.#open) connection.destroy(why);
  }

  #connect(endpoint: Endpoint, silenceMs: number): Promise<SlowConnection> {
    const { ports, connectTimeoutMs } = this.#options;
    return new Promise((resolve, reject) => {
      const limits = { connectTimeoutMs, silenceTimeoutMs: silenceMs };
      const connection = new Connection(endpoint, helloOf(endpoint, this.#address), ports, limits, {
        ready: () => resolve({ endpoint, ask: (words) => ask(connection, words), close }),
        lost: (cause) => {
          this.#open.delete(connection);
          reject(definite(cause));
        },
      });
      const close = (): void => connection.destroy(new QuipuError("CONNECTION_LOST", "the request has ended"));
      this.#open.add(connection);
    });
  }
}

function ask(connection: Connection, words: readonly string[]): Promise<ReplyValue> {
  return new Promise((resolve, reject) => {
    connection.expect({
      receive: (reply) => {
        resolve(reply);
        return true;
      },
      lost: (cause) => reject(definite(cause)),
    });
    connection.send(encodeCommand(words));
  });
}

/** Makes the outcome of an error definite, because slow requests change nothing. */
function definite({ code, message }: QuipuError): QuipuError {
  return new QuipuError(code, message, { outcome: "definite" });
}

function isAway({ connection }: { readonly connection: Connection | undefined }): boolean {
  return connection === undefined;
}
