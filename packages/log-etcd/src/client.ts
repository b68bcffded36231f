/**
 * The client of an etcd cluster. Sends requests to one endpoint until it fails, then to the next. Requests and renews
 * auth tokens.
 */
import { QuipuError } from "@quipu/core";
import { answeredFailure, type Failure, type RequestKind, toError } from "./failure.ts";
import type { EtcdSettings } from "./options.ts";
import { Transport } from "./transport.ts";
import { parseReply } from "./wire.ts";

/** Maximum number of attempts for one read, over all members. */
const attemptsMax = 6;

export class EtcdClient {
  readonly #settings: EtcdSettings;
  readonly #transports: readonly Transport[];
  /** Index of the endpoint in use. */
  #current = 0;
  #token: Promise<string> | undefined;
  /** Functions that end a stream as if its member had ended it. */
  readonly #streams: Set<() => void> = new Set();
  #isClosed = false;

  /** Throws INVALID_CONFIGURATION for invalid endpoints. */
  constructor(settings: EtcdSettings) {
    this.#settings = settings;
    if (settings.endpoints.length === 0) throw new QuipuError("INVALID_CONFIGURATION", "etcd: no endpoints");
    for (const endpoint of settings.endpoints) {
      // Endpoints are shown in the chain, in errors and in logs, so they must not contain a password.
      if (endpoint.includes("@")) {
        const what = `etcd: the endpoint "${endpoint.replace(/^.*@/s, "...@")}" contains a user`;
        throw new QuipuError("INVALID_CONFIGURATION", `${what}; use the separate setting for it`);
      }
      if (!URL.canParse(endpoint) || !/^https?:$/.test(new URL(endpoint).protocol)) {
        throw new QuipuError("INVALID_CONFIGURATION", `etcd: "${endpoint}" is not an http:// or https:// address`);
      }
    }
    this.#transports = settings.endpoints.map((endpoint) => new Transport(endpoint, settings));
  }

  /**
   * Sends one request and parses its answer. If a member fails, a `read` is repeated on another one, a `write` only if
   * it certainly never arrived. Rejects as specified by the datastore port.
   */
  async call<Reply>(kind: RequestKind, path: string, body: unknown): Promise<Reply> {
    const { clock, requestTimeoutMs } = this.#settings;
    const text = JSON.stringify(body);
    const untilMs = clock.monotonicMs() + requestTimeoutMs;
    let isTokenNew = false;
    for (let attempt = 1; ; attempt++) {
      const transport = this.#transport();
      const leftMs = untilMs - clock.monotonicMs();
      // A member that hangs must not use up all the time of a read.
      const shareMs = kind === "read" ? Math.max(leftMs / 2, requestTimeoutMs / 5) : leftMs;
      const token = await this.#tokenOf();
      if (this.#isClosed) throw new QuipuError("NOQUORUM", "etcd: the connection is closed");
      const answer = await transport.send(path, text, token, shareMs);
      if (answer.ok) {
        // etcd's replies about keys have a header. Without one, a reply of a proxy would look like deleted keys.
        const reply = parseReply<Reply & { readonly header?: unknown }>(answer.body);
        if (reply !== undefined && (reply.header !== undefined || !path.startsWith("/v3/kv/"))) return reply;
      }
      const failure = answer.ok ? answeredFailure(transport.endpoint, 200, "not a reply of etcd") : answer.failure;
      if (failure.isTokenOld === true && !isTokenNew) {
        isTokenNew = true;
        this.#token = undefined;
        continue;
      }
      this.#failed(transport, failure);
      const mayRepeat = failure.write === "unsent" || (kind === "read" && failure.code === undefined);
      const hasTime = clock.monotonicMs() < untilMs && attempt < Math.min(attemptsMax, 2 * this.#transports.length);
      if (!mayRepeat || !hasTime) throw toError(kind, failure);
    }
  }

  /**
   * Opens a stream from the endpoint in use. `onEnd` is called once, whatever ends it except {@link close}; also when
   * the client switches to another endpoint, because a member that is cut off may keep its streams open without sending
   * anything.
   */
  stream(
    path: string,
    body: unknown,
    onLine: (line: string) => void,
    onEnd: () => void,
  ): { readonly close: () => void } {
    let stream: { readonly close: () => void } | undefined;
    const close = (): boolean => {
      stream?.close();
      return this.#streams.delete(end);
    };
    const end = (): void => {
      if (close()) onEnd();
    };
    this.#streams.add(end);
    this.#tokenOf().then((token) => {
      if (this.#isClosed || !this.#streams.has(end)) return;
      stream = this.#transport().stream(path, JSON.stringify(body), token, onLine, end);
    }, end);
    return { close: () => void close() };
  }

  /** Returns the Prometheus metrics of the member in use, which need no login. Undefined if it does not give them. */
  async metrics(): Promise<string | undefined> {
    if (this.#isClosed) return undefined;
    const answer = await this.#transport().send("/metrics", undefined, undefined, this.#settings.requestTimeoutMs);
    return answer.ok ? answer.body : undefined;
  }

  /** Calls `action` after `ms`, unless the returned function is called first. */
  later(ms: number, action: () => void): () => void {
    return this.#settings.clock.setTimer(ms, action);
  }

  close(): void {
    this.#isClosed = true;
    for (const end of this.#streams) end();
    for (const transport of this.#transports) transport.close();
  }

  #transport(): Transport {
    return this.#transports[this.#current % this.#transports.length] as Transport;
  }

  /** Uses another endpoint for the next request, unless an earlier failure has already switched. */
  #failed(transport: Transport, failure: Failure): void {
    const isRefusal = failure.code !== undefined && failure.code !== "NOQUORUM";
    if (isRefusal || transport !== this.#transport()) return;
    this.#current += 1;
    for (const end of this.#streams) end();
  }

  /** Concurrent callers share one request for a token. */
  async #tokenOf(): Promise<string | undefined> {
    const { user } = this.#settings;
    if (user === undefined) return undefined;
    const token = (this.#token ??= this.#logIn(user.name, user.passwords()));
    try {
      return await token;
    } catch (error) {
      if (this.#token === token) this.#token = undefined;
      throw error;
    }
  }

  /** Tries the passwords in turn. There are two while one replaces the other. */
  async #logIn(name: string, [password = "", ...others]: readonly string[]): Promise<string> {
    try {
      return await this.#authenticate(name, password);
    } catch (error) {
      if (others.length === 0 || (error as QuipuError).code !== "INVALID_CONFIGURATION") throw error;
      return await this.#logIn(name, others);
    }
  }

  /** If this fails, the request that needs the token was not sent, so its error is definite. */
  async #authenticate(name: string, password: string): Promise<string> {
    const { requestTimeoutMs } = this.#settings;
    const body = JSON.stringify({ name, password });
    for (let attempt = 1; ; attempt++) {
      const transport = this.#transport();
      const answer = await transport.send("/v3/auth/authenticate", body, undefined, requestTimeoutMs / 2);
      const token = answer.ok ? parseReply<{ readonly token?: unknown }>(answer.body)?.token : undefined;
      if (typeof token === "string") return token;
      const failure = answer.ok ? answeredFailure(transport.endpoint, 200, "no token") : answer.failure;
      this.#failed(transport, failure);
      if (failure.code !== undefined || attempt >= this.#transports.length) throw toError("read", failure);
    }
  }
}
