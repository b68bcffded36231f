/** Counts the connections of an HTTP server, and their memory, against the limits for all clients of the process. */
import { IncomingMessage, type Server, type ServerResponse } from "node:http";
import type { Socket } from "node:net";
import type { Readable } from "node:stream";
import type { Server as TlsServer } from "node:tls";
import { QuipuError } from "@quipu/core";
import type { ClientMemory, MemoryHolder } from "@quipu/platform/connections/client-memory";
import type { ClientSlots } from "@quipu/platform/connections/client-slots";
import { refuseConnection } from "@quipu/platform/connections/client-stream";
import { type ClientTls, guardTlsServer } from "@quipu/platform/tls/tls-listener";
import { problemOf } from "../clients/http-problem.ts";
import { type CountedResponse, type Pipeline, pipelineOf, wholeResponse } from "../clients/http-turns.ts";

export interface HttpClients {
  readonly memory: ClientMemory;
  readonly slots: ClientSlots;
}

/** The memory of an idle connection: its objects and the parser of Node.js. */
const connectionBytes = 16 * 1024;
/** The memory assumed for the head of an arriving request. Its size is unknown until it is complete. */
const arrivingBytes = 32 * 1024;
/** The memory of one chunk of a body, besides its bytes. */
const chunkBytes = 256;
/** The most chunks of a body: enough for the longest one in pieces of 64 bytes. */
const chunksMax = 16_384;

/** The answer to `http://` on a port that uses TLS. */
export const plainTextRefusal: string = wholeResponse(
  problemOf(new QuipuError("INVALID_ARGUMENT", "this port requires TLS: use https://")),
);

const holders = new WeakMap<Socket, HttpConnection>();

/** Counts the memory of a connection as this user's from now on. */
export function holdForUser(socket: Socket, userName: string): void {
  const holder = holders.get(socket);
  if (holder !== undefined) holder.userName = userName;
}

/**
 * Applies the client limits to a server with {@link CountedRequest} and `CountedResponse`. If `tls` is set, connections
 * begin with a TLS handshake.
 */
export function admitClients(server: Server, { memory, slots }: HttpClients, tls: ClientTls | undefined): void {
  const refusal = wholeResponse(
    problemOf(new QuipuError("OVERLOADED", `the limit of ${slots.max} clients is reached`)),
  );
  const admit = (socket: Socket): boolean => {
    if (!slots.admitHttp(socket)) {
      refuseConnection(socket, refusal);
      return false;
    }
    return true;
  };
  const hold = (socket: Socket): void => {
    const holder = new HttpConnection(socket, memory);
    holders.set(socket, holder);
    memory.add(holder);
    socket.once("close", () => memory.remove(holder));
  };
  if (tls === undefined) {
    // Prepend, so that this runs before Node.js reads the first request.
    server.prependListener("connection", (socket: Socket) => {
      if (admit(socket)) hold(socket);
    });
  } else {
    guardTlsServer(server as unknown as TlsServer, tls, plainTextRefusal, admit);
    server.prependListener("secureConnection", hold);
  }
  server.on("request", (request: IncomingMessage, response: ServerResponse) => {
    holders.get(request.socket)?.countResponse(response as CountedResponse);
  });
}

/** The value of a server's option `IncomingMessage`. Its body counts as memory of its connection until the reply is sent. */
export class CountedRequest extends IncomingMessage {
  bodyBytes = 0;
  /** See {@link holdForRequest}. */
  routeBytes = 0;
  #chunks = 0;

  // A listener for "data" would make the body flow before its route reads it.
  override push(chunk: Uint8Array | null): boolean {
    if (chunk === null) return super.push(chunk);
    this.bodyBytes += chunkBytes + chunk.length;
    holders.get(this.socket)?.memory.grew(chunkBytes + chunk.length);
    if (++this.#chunks <= chunksMax) return super.push(chunk);
    this.socket.destroy();
    return false;
  }
}

/** Reports that a route keeps up to `bytes` while it waits. They count as memory of the connection until the reply is sent. */
export function holdForRequest(request: IncomingMessage, bytes: number): void {
  if (!(request instanceof CountedRequest) || bytes <= request.routeBytes) return;
  const more = bytes - request.routeBytes;
  request.routeBytes = bytes;
  holders.get(request.socket)?.memory.grew(more);
}

class HttpConnection implements MemoryHolder {
  readonly memory: ClientMemory;
  userName: string | undefined;
  readonly #socket: Socket;
  readonly #pipeline: Pipeline;
  /** The body of the latest response that is streamed. */
  #stream: Readable | undefined;

  constructor(socket: Socket, memory: ClientMemory) {
    this.memory = memory;
    this.#socket = socket;
    this.#pipeline = pipelineOf(socket);
  }

  get heldBytes(): number {
    const { headBytes, responses } = this.#pipeline;
    let bytes = connectionBytes + arrivingBytes + headBytes;
    for (const { req } of responses) bytes += (req as CountedRequest).bodyBytes + (req as CountedRequest).routeBytes;
    return bytes + this.#socket.writableLength + (this.#stream?.readableLength ?? 0);
  }

  countResponse(response: CountedResponse): void {
    this.memory.grew(response.headBytes);
    response.on("pipe", this.#countStream);
    response.on("prefinish", this.#countUnsent);
  }

  readonly #countStream = (stream: Readable): void => {
    this.#stream = stream;
    // Report a chunk once it is in the stream or with the socket. During the event "data", it is in neither.
    const pushChunk = stream.push.bind(stream);
    stream.push = (chunk: string | Uint8Array | null): boolean => {
      const wantsMore = pushChunk(chunk);
      this.memory.grew(chunk === null ? 0 : Buffer.byteLength(chunk));
      return wantsMore;
    };
  };

  /** The whole response is with the socket now, and stays there if the client does not read it. */
  readonly #countUnsent = (): void => this.memory.grew(this.#socket.writableLength);

  evict(): void {
    this.#socket.destroy();
  }
}
