/**
 * The gateway's HTTP side. It chooses a node for each request, and keeps its connections to the nodes open. If a
 * request certainly changed nothing (no connection was made, or it only reads), the gateway tries the next node.
 * Otherwise the client gets an error with outcome "unknown".
 */
import { randomUUID } from "node:crypto";
import {
  Agent,
  type ClientRequest,
  createServer,
  type IncomingMessage,
  request as sendRequest,
  type Server,
  type ServerResponse,
} from "node:http";
import { Agent as TlsAgent, createServer as createTlsServer, request as sendTlsRequest } from "node:https";
import type { Socket } from "node:net";
import { type Clock, clusterHeader, QuipuError } from "@quipu/core";
import { refuseConnection } from "@quipu/platform/connections/client-stream";
import { UnauthenticatedConnections } from "@quipu/platform/connections/unauthenticated";
import { guardTlsServer, tlsOptions } from "@quipu/platform/tls/tls-listener";
import { problemMediaType, problemOf, withError } from "quipudb/clients/http-problem";
import { CountedResponse, inTurn, parseInSlices, refuseMalformed, wholeResponse } from "quipudb/clients/http-turns";
import { plainTextRefusal } from "quipudb/http/client-connections";
import { isForwardAuth, tokenIn } from "quipudb/http/request-token";
import type { GatewayNode, ProxyOptions } from "./gateway-nodes.ts";
import { closeWaitMs, connectionsMax, connectTimeoutMs, idleHttpSocketsMax, unreadyMsMax } from "./limits.ts";
import { TokenShares, tooManyWithToken } from "./token-shares.ts";

const agentOptions = { keepAlive: true, maxFreeSockets: idleHttpSocketsMax, noDelay: true };

/**
 * Headers of a connection, not of the request (RFC 9110 §7.6.1). The framing of a body is passed on, because both
 * connections use the same.
 */
const connectionHeaders = new Set(["connection", "keep-alive", "proxy-connection", "te", "upgrade", "expect"]);

/** True if the request may be a command of the Redis protocol (http/upstash.ts). */
function isCommand({ url = "" }: IncomingMessage): boolean {
  return !url.startsWith("/v1/");
}

/**
 * True for requests that should always go to the same node. Each node has its own history of the last day, so charts
 * would otherwise mix several nodes.
 */
function isOfOneNode({ url = "" }: IncomingMessage): boolean {
  return /^\/v1\/(?:overview\b|counters\/[^?]*\/curve(?:\?|$))/.test(url);
}

/**
 * True if a repetition of the request has no effect, and it has no body that a first attempt would consume, so it may be sent to several
 * nodes. Commands have an effect also with GET: `/incr/visits`.
 */
function isRepeatable(request: IncomingMessage): boolean {
  const { method, headers } = request;
  if (isCommand(request)) return false;
  const hasBody = headers["transfer-encoding"] !== undefined || (headers["content-length"] ?? "0") !== "0";
  return (method === "GET" || method === "HEAD") && !hasBody;
}

/** Gives a forward-auth request an ID if its proxy has none to give, so that it counts once on any number of nodes. */
function withRequestId(url: string): string {
  if (!isForwardAuth(url) || /[?&]id=/.test(url)) return url;
  return `${url}${url.includes("?") ? "&" : "?"}id=${randomUUID()}`;
}

/** A request that was sent to a node and is not fully answered. */
interface InProgress {
  readonly node: GatewayNode;
  readonly upstream: ClientRequest;
}

/** The result of forwarding a request. `left` means that the client disconnected, which says nothing about the node. */
type Fate = "answered" | "left" | "unreachable" | "lost";

export class HttpProxy {
  readonly server: Server;
  readonly #options: ProxyOptions;
  readonly #agents = { plain: new Agent(agentOptions), tls: new TlsAgent(agentOptions) };
  readonly #inProgress = new Set<InProgress>();
  readonly #unauthenticated: UnauthenticatedConnections;
  #connections = 0;
  #isClosed = false;

  constructor(options: ProxyOptions) {
    this.#options = options;
    this.#unauthenticated = new UnauthenticatedConnections({ clock: options.clock });
    const shares = new TokenShares(options.connectionsMax ?? connectionsMax);
    const shared = {
      shares,
      agents: this.#agents,
      inProgress: this.#inProgress,
      unauthenticated: this.#unauthenticated,
    };
    const answer = (request: IncomingMessage, response: ServerResponse): void => {
      inTurn(request, response, () => new Forwarding(options, shared, request, response).begin());
    };
    if (options.tls === undefined) {
      this.server = createServer({ ServerResponse: CountedResponse }, answer).prependListener(
        "connection",
        (socket: Socket) => this.#admit(socket),
      );
    } else {
      const server = createTlsServer({ ...tlsOptions(options.tls), ServerResponse: CountedResponse }, answer);
      guardTlsServer(server, options.tls, plainTextRefusal, (socket) => this.#admit(socket));
      this.server = server;
    }
    parseInSlices(this.server, options.tls !== undefined);
    this.server.on("clientError", refuseMalformed);
    this.server.on("request", (_request, response: ServerResponse) => {
      response.on("close", () => {
        if (this.#isClosed) this.server.closeIdleConnections();
      });
    });
    this.server.on("error", (error) => options.log.error({ error: error.message }, "the HTTP listener failed"));
  }

  #admit(socket: Socket): boolean {
    const max = this.#options.connectionsMax ?? connectionsMax;
    if (this.#connections >= max && !this.#unauthenticated.evictOldest()) {
      const error = new QuipuError("OVERLOADED", `the gateway has reached its limit of ${max} clients`);
      refuseConnection(socket, wholeResponse(problemOf(error)));
      return false;
    }
    this.#connections += 1;
    this.#unauthenticated.add(socket, () => (this.#connections -= 1));
    return true;
  }

  /**
   * Ends requests to nodes that have not been ready for long. A dead or hanging machine closes no connection, so the
   * client would wait for the TCP timeout. The delay is the same as for RESP connections.
   */
  leaveUnready(): void {
    const { nodes, clock } = this.#options;
    const sinceMs = clock.monotonicMs() - unreadyMsMax - closeWaitMs;
    if (!nodes.all.some(({ isReady }) => isReady)) return;
    for (const { node, upstream } of this.#inProgress) {
      if (!node.isReady && node.unreadySinceMs < sinceMs) upstream.destroy(new Error("the node is no longer ready"));
    }
  }

  /** Accepts no new requests, and waits for those in progress. */
  async close(): Promise<void> {
    this.#isClosed = true;
    const cancel = this.#options.clock.setTimer(closeWaitMs, () => this.server.closeAllConnections());
    await new Promise<void>((resolve) => this.server.close(() => resolve()));
    cancel();
    this.#agents.plain.destroy();
    this.#agents.tls.destroy();
  }
}

/** The state that all requests share. */
interface Shared {
  readonly shares: TokenShares;
  readonly agents: { readonly plain: Agent; readonly tls: TlsAgent };
  readonly inProgress: Set<InProgress>;
  readonly unauthenticated: UnauthenticatedConnections;
}

/** One request, which may try several nodes one after another. */
class Forwarding {
  readonly #options: ProxyOptions;
  readonly #shared: Shared;
  readonly #request: IncomingMessage;
  readonly #response: ServerResponse;
  readonly #path: string;
  readonly #tried = new Set<GatewayNode>();

  constructor(options: ProxyOptions, shared: Shared, request: IncomingMessage, response: ServerResponse) {
    this.#options = options;
    this.#shared = shared;
    this.#request = request;
    this.#response = response;
    this.#path = withRequestId(request.url ?? "");
  }

  begin(): void {
    const token = tokenIn(this.#request.headers, isForwardAuth(this.#path));
    if (token === undefined || this.#shared.shares.claimOnly(this.#request.socket, token)) this.#next();
    else this.#refuse(new QuipuError("OVERLOADED", tooManyWithToken));
  }

  #next(): void {
    const { nodes, clock } = this.#options;
    const node = isOfOneNode(this.#request) ? nodes.takeSame(this.#tried) : nodes.take(this.#tried);
    if (node === undefined) {
      return this.#refuse(new QuipuError("OVERLOADED", "no node behind the gateway is ready; retry"));
    }
    this.#tried.add(node);
    const startedMs = clock.monotonicMs();
    this.#send(node, (fate, cause) => {
      const isWell = fate === "answered" || fate === "left";
      nodes.finished(
        node,
        isWell ? "succeeded" : "failed",
        fate === "left" ? undefined : clock.monotonicMs() - startedMs,
      );
      if (isWell) return;
      if (fate === "unreachable") nodes.unreachable(node);
      if (fate === "unreachable" || isRepeatable(this.#request)) return this.#next();
      this.#refuse(new QuipuError("CONNECTION_LOST", `${node.name} did not respond: ${cause}`));
    });
  }

  /** Calls `tell` exactly once, with the result. */
  #send(node: GatewayNode, tell: (fate: Fate, cause: string) => void): void {
    const request = this.#request;
    const response = this.#response;
    const { http, isTls } = node.addresses;
    const { method, rawHeaders } = request;
    const options = { ...http, method, path: this.#path, headers: passedOn(rawHeaders) };
    const { id } = this.#options.nodes.pin;
    if (id !== undefined) options.headers.push(clusterHeader, id);
    const { agents } = this.#shared;
    let upstream: ClientRequest;
    try {
      upstream = isTls
        ? sendTlsRequest({ ...options, agent: agents.tls })
        : sendRequest({ ...options, agent: agents.plain });
    } catch (error) {
      // Node.js accepts some headers that it refuses to send.
      tell("left", "");
      return this.#refuse(new QuipuError("INVALID_ARGUMENT", `the request cannot be forwarded: ${String(error)}`));
    }
    const inProgress: InProgress = { node, upstream };
    this.#shared.inProgress.add(inProgress);
    upstream.on("close", () => this.#shared.inProgress.delete(inProgress));
    let isSent = false;
    // Read the body only when there is a connection: until then, another node can still take the request.
    whenConnected(upstream, isTls, this.#options.clock, () => {
      isSent = true;
      // The node checks the token without waiting for the body.
      if (!request.complete) upstream.flushHeaders();
      request.pipe(upstream);
    });
    // A node rejects a request without a valid token at once. So count a request that is still open as logged in: it
    // waits for a lock or for events.
    upstream.on("finish", () => {
      if (!response.headersSent) this.#loggedIn();
    });
    const leave = (): void => {
      if (!response.writableFinished) upstream.destroy();
    };
    response.once("close", leave);
    upstream.on("response", (answer) => {
      tell("answered", "");
      if (answer.headers.connection === "close") this.#closeAfterResponse();
      else this.#loggedIn();
      // The rest of the body is of no use, and would occupy the connection to the node.
      answer.on("end", () => {
        if (!request.complete) upstream.destroy();
      });
      response.writeHead(answer.statusCode ?? 502, answer.statusMessage, passedOn(answer.rawHeaders));
      // The response is incomplete: reset the connection, so that the client does not take it for complete.
      answer.on("error", () => response.destroy());
      answer.pipe(response);
    });
    upstream.on("error", (error) => {
      response.off("close", leave);
      if (response.writableEnded) return;
      // `tell` was already called, and the response is incomplete.
      if (response.headersSent) return void response.destroy();
      if (response.destroyed) return tell("left", "");
      tell(isSent ? "lost" : "unreachable", error.message);
    });
  }

  #loggedIn(): void {
    this.#shared.unauthenticated.loggedIn(this.#request.socket);
    this.#shared.shares.setLoggedIn(this.#request.socket, true);
  }

  /** Closes the connection after this response, because no node has accepted a token with this request. */
  #closeAfterResponse(): void {
    this.#response.shouldKeepAlive = false;
    this.#shared.unauthenticated.loggedOut(this.#request.socket);
    this.#shared.shares.setLoggedIn(this.#request.socket, false);
  }

  #refuse(error: QuipuError): void {
    this.#closeAfterResponse();
    const problem = problemOf(error);
    const body = JSON.stringify(isCommand(this.#request) ? withError(problem) : problem);
    this.#request.unpipe();
    this.#request.resume();
    this.#response.writeHead(problem.status, { "content-type": problemMediaType, "retry-after": "1" });
    this.#response.end(body);
  }
}

/**
 * Calls `connected` when the socket is connected, and fails the request if that takes too long.
 * `ClientRequest.setTimeout` cannot do this, because it starts only once the socket is connected.
 */
function whenConnected(upstream: ClientRequest, isTls: boolean, clock: Clock, connected: () => void): void {
  upstream.on("socket", (socket) => {
    if (!socket.connecting) return connected();
    const cancel = clock.setTimer(connectTimeoutMs, () =>
      upstream.destroy(new Error("it is not accepting connections")),
    );
    upstream.once("close", cancel);
    socket.once(isTls ? "secureConnect" : "connect", () => {
      cancel();
      connected();
    });
  });
}

function passedOn(rawHeaders: readonly string[]): string[] {
  const headers: string[] = [];
  for (let at = 0; at + 1 < rawHeaders.length; at += 2) {
    const name = rawHeaders[at] as string;
    if (!connectionHeaders.has(name.toLowerCase())) headers.push(name, rawHeaders[at + 1] as string);
  }
  return headers;
}
