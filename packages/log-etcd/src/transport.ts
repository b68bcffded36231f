/**
 * The connections to one etcd endpoint: JSON requests over persistent connections, and streams. Reports whether a
 * failed request may have arrived.
 */
import { Agent as HttpAgent, type ClientRequest, type IncomingMessage, request as httpRequest } from "node:http";
import { Agent as HttpsAgent, request as httpsRequest } from "node:https";
import type { Socket } from "node:net";
import { answeredFailure, connectionFailure, type Failure } from "./failure.ts";
import type { EtcdSettings, EtcdTls } from "./options.ts";

export type Answer = { readonly ok: true; readonly body: string } | { readonly ok: false; readonly failure: Failure };

/** The maximum number of connections to one member, not counting streams. */
const socketsMax = 64;
/** After this time without traffic, the system checks whether the peer is alive. */
const keepAliveMs = 10_000;
/** Maximum size of an answer: some hundred of the largest values in base64. */
const answerBytesMax = 256 * 1024 * 1024;

const agentOptions = { keepAlive: true, keepAliveMsecs: keepAliveMs, maxSockets: socketsMax };

export class Transport {
  readonly endpoint: string;
  readonly #settings: EtcdSettings;
  readonly #url: URL;
  #agent: HttpAgent | HttpsAgent;
  #tls: EtcdTls;

  constructor(endpoint: string, settings: EtcdSettings) {
    this.endpoint = endpoint;
    this.#settings = settings;
    this.#url = new URL(endpoint);
    this.#tls = settings.tls?.() ?? {};
    this.#agent = this.#isTls ? new HttpsAgent({ ...agentOptions, ...this.#tls }) : new HttpAgent(agentOptions);
  }

  /** Returns an agent that has the newest certificates. */
  #currentAgent(): HttpAgent | HttpsAgent {
    const tls = this.#settings.tls?.();
    if (!this.#isTls || tls === undefined) return this.#agent;
    const { ca, cert, key } = this.#tls;
    if (tls.ca === ca && tls.cert === cert && tls.key === key) return this.#agent;
    const old = this.#agent;
    // The old agent's connections close as soon as they are idle.
    old.maxFreeSockets = 0;
    for (const socket of Object.values(old.freeSockets).flatMap((sockets) => sockets ?? [])) socket.destroy();
    this.#tls = tls;
    this.#agent = new HttpsAgent({ ...agentOptions, ...tls });
    return this.#agent;
  }

  get #isTls(): boolean {
    return this.#url.protocol === "https:";
  }

  /** Sends one request: a POST, or without a body a GET. Never rejects: a failure is part of the answer. */
  send(path: string, body: string | undefined, token: string | undefined, timeoutMs: number): Promise<Answer> {
    return new Promise((resolve) => {
      let isSent = false;
      const request = this.#request(path, body, token, this.#currentAgent(), () => {
        isSent = true;
        endConnect();
      });
      const give = (what: string): void => void request.destroy(new Error(what));
      const endConnect = this.#settings.clock.setTimer(Math.min(this.#settings.connectTimeoutMs, timeoutMs), () => {
        if (!isSent) give("timed out while connecting");
      });
      const endWait = this.#settings.clock.setTimer(timeoutMs, () => give("no response in time"));
      const settle = (answer: Answer): void => {
        endConnect();
        endWait();
        resolve(answer);
      };
      const fail = (error: Error): void =>
        settle({ ok: false, failure: connectionFailure(this.endpoint, error, isSent) });
      request.on("error", fail);
      request.on("response", (response) => {
        collect(response, fail, (text) => {
          const status = response.statusCode ?? 0;
          if (status === 200) settle({ ok: true, body: text });
          else settle({ ok: false, failure: answeredFailure(this.endpoint, status, text) });
        });
      });
      request.end(body);
    });
  }

  /** A stream of JSON lines, on its own connection. `onEnd` is called once, whatever ends the stream. */
  stream(
    path: string,
    body: string,
    token: string | undefined,
    onLine: (line: string) => void,
    onEnd: () => void,
  ): { readonly close: () => void } {
    const request = this.#request(path, body, token, this.#isTls ? this.#streamAgent() : false, (socket) => {
      socket.setKeepAlive(true, keepAliveMs);
    });
    let isOver = false;
    const end = (): void => {
      if (isOver) return;
      isOver = true;
      request.destroy();
      onEnd();
    };
    request.on("error", end);
    request.on("close", end);
    request.on("response", (response) => {
      let rest = "";
      response.setEncoding("utf8");
      response.on("data", (text: string) => {
        const lines = (rest + text).split("\n");
        rest = lines.pop() ?? "";
        for (const line of lines) if (!isOver && line !== "") onLine(line);
      });
      response.on("error", end);
      response.on("end", end);
    });
    request.end(body);
    return {
      close: () => {
        isOver = true;
        request.destroy();
      },
    };
  }

  close(): void {
    this.#agent.destroy();
  }

  #streamAgent(): HttpsAgent {
    return new HttpsAgent({ keepAlive: false, ...this.#settings.tls?.() });
  }

  #request(
    path: string,
    body: string | undefined,
    token: string | undefined,
    agent: HttpAgent | HttpsAgent | false,
    onConnected: (socket: Socket) => void,
  ): ClientRequest {
    const headers = {
      "content-type": "application/json",
      "content-length": Buffer.byteLength(body ?? ""),
      ...(token === undefined ? {} : { authorization: token }),
    };
    const make = this.#isTls ? httpsRequest : httpRequest;
    const request = make(new URL(path, this.#url), { method: body === undefined ? "GET" : "POST", headers, agent });
    request.on("socket", (socket: Socket) => {
      if (socket.connecting) socket.once(this.#isTls ? "secureConnect" : "connect", () => onConnected(socket));
      else onConnected(socket);
    });
    return request;
  }
}

function collect(response: IncomingMessage, onError: (error: Error) => void, onText: (text: string) => void): void {
  const chunks: Buffer[] = [];
  let bytes = 0;
  response.on("data", (chunk: Buffer) => {
    bytes += chunk.length;
    if (bytes > answerBytesMax) response.destroy(new Error(`a response of more than ${answerBytesMax} bytes`));
    else chunks.push(chunk);
  });
  response.on("error", onError);
  response.on("end", () => onText(Buffer.concat(chunks).toString("utf8")));
}
