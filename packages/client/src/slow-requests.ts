/**
 * Requests that take seconds, or wait for a lock. Each has its own connection, because replies come in order: on a
 * shared one, all later calls would wait. They change nothing, so another endpoint may be asked if a connection is
 * lost.
 */
import { type Clock, QuipuError, sleep } from "@quipu/core";
import type { ReplyValue } from "@quipu/protocol/resp";
import type { Connection } from "./connection.ts";
import type { Link } from "./link.ts";
import { type Operation, readResult } from "./operations.ts";
import type { Pool } from "./pool.ts";
import { isOutage } from "./reply-errors.ts";

/** The maximum number of open searches in the archive: as many as a server queues. */
export const searchesMax = 8;
/** The maximum number of locks that the client waits for at once. Each takes a connection on the server too. */
export const lockWaitsMax = 1_000;
/** The maximum number of open watches. Each takes a connection on the server too. */
export const watchesMax = 100;
/** The pause between two attempts while no server can answer. */
export const outagePauseMs = 200;

interface Opened {
  readonly link: Link;
  readonly connection: Connection;
}

export interface PollOptions {
  /** Ends the polling, and closes its connection. */
  readonly signal?: AbortSignal | undefined;
  /** Called with each failure after which the command is sent again. */
  readonly onError?: ((error: QuipuError) => void) | undefined;
}

export class SlowRequests {
  readonly #clock: Clock;
  readonly #pool: Pick<Pool, "links">;
  readonly #openMax: number;
  readonly #open = new Set<Connection>();
  isClosed = false;

  constructor(clock: Clock, pool: Pick<Pool, "links">, openMax: number) {
    this.#openMax = openMax;
    this.#clock = clock;
    this.#pool = pool;
  }

  /**
   * Sends a command on a new connection. Resolves to its reply, even an error reply; rejects with CONNECTION_LOST if no
   * endpoint answers.
   */
  send(words: readonly string[]): Promise<ReplyValue> {
    return this.#atSome(undefined, async (link) => {
      const { connection } = await this.#connect(link);
      return await ask(connection, words).finally(() => end(connection));
    });
  }

  /**
   * Sends the command that `words` returns again and again, and yields each result. After an outage it continues on
   * another endpoint. Throws any other error.
   */
  async *poll<Result>(
    operation: Operation,
    words: () => readonly string[],
    { signal, onError }: PollOptions,
  ): AsyncGenerator<Result, void, undefined> {
    let opened: Opened | undefined;
    let failed: Link | undefined;
    const close = (): void => end(opened?.connection);
    const isAborted = (): boolean => signal?.aborted === true;
    signal?.addEventListener("abort", close, { once: true });
    try {
      while (!isAborted()) {
        try {
          opened ??= await this.#atSome(failed, (link) => this.#connect(link));
          if (isAborted()) return;
          const result = readResult(operation, await ask(opened.connection, words()));
          if (result instanceof QuipuError) throw result;
          yield result as Result;
        } catch (error) {
          close();
          failed = opened?.link ?? failed;
          opened = undefined;
          if (isAborted()) return;
          if (!isOutage(error) || this.isClosed) throw error;
          onError?.(error);
          await sleep(this.#clock, outagePauseMs);
        }
      }
    } finally {
      signal?.removeEventListener("abort", close);
      close();
    }
  }

  /** Tries the endpoints in turn: first those that answer, and `avoided` last. */
  async #atSome<Result>(avoided: Link | undefined, work: (link: Link) => Promise<Result>): Promise<Result> {
    const rank = (link: Link): number => Number(isAway(link)) + 2 * Number(link === avoided);
    const links = this.#pool.links.toSorted((left, right) => rank(left) - rank(right));
    let loss = new QuipuError("CONNECTION_LOST", "the client is closed", { outcome: "definite" });
    for (const link of links) {
      if (this.isClosed) break;
      if (this.#open.size >= this.#openMax) {
        throw new QuipuError("OVERLOADED", `${this.#openMax} calls of this kind are already in progress`);
      }
      try {
        return await work(link);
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

  #connect(link: Link): Promise<Opened> {
    return new Promise((resolve, reject) => {
      const connection = link.connect({
        ready: () => resolve({ link, connection }),
        lost: (cause) => {
          this.#open.delete(connection);
          reject(definite(cause));
        },
      });
      this.#open.add(connection);
    });
  }
}

function ask(connection: Connection, words: readonly string[]): Promise<ReplyValue> {
  return new Promise((resolve, reject) => connection.ask(words, resolve, (cause) => reject(definite(cause))));
}

/** Makes the outcome of an error definite, because slow requests change nothing. */
function definite({ code, message }: QuipuError): QuipuError {
  return new QuipuError(code, message, { outcome: "definite" });
}

function end(connection: Connection | undefined): void {
  connection?.destroy(new QuipuError("CONNECTION_LOST", "the request has ended"));
}

function isAway({ connection, isReachable, suspect }: Link): boolean {
  return connection === undefined || !isReachable || suspect;
}
