/** Counts the connections of an HTTP server, and their memory, against the limits for all clients of the process. */
import type { IncomingMessage, Server, ServerResponse } from "node:http";
import type { Socket } from "node:net";
import type { Readable } from "node:stream";
import type { Server as TlsServer } from "node:tls";
import { QuipuError } from "@quipu/core";
import type { ClientMemory, MemoryHolder } from "@quipu/platform/connections/client-memory";
import type { ClientSlots } from "@quipu/platform/connections/client-slots";
import { refuseConnection } from "@quipu/platform/connections/client-stream";
import { type ClientTls, guardTlsServer } from "@quipu/platform/tls/tls-listener";
import { problemOf } from "../clients/http-problem.ts";
import { headBytesOf, wholeResponse } from "../clients/http-turns.ts";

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

/** Applies the client limits to a server. If `tls` is set, connections begin with a TLS handshake. */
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
    const holder = new HttpConnection(socket);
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
    const holder = holders.get(request.socket);
    if (holder !== undefined) countRequest(request, response, holder, memory);
  });
}

const holdsOfRequests = new WeakMap<IncomingMessage, (bytes: number) => void>();

/** Reports that a route keeps up to `bytes` while it waits. They count as memory of the connection until the reply is sent. */
export function holdForRequest(request: IncomingMessage, bytes: number): void {
  holdsOfRequests.get(request)?.(bytes);
}

/** Counts the head, the body and the response of a request as memory of its connection. */
function countRequest(
  request: IncomingMessage,
  response: ServerResponse,
  holder: HttpConnection,
  memory: ClientMemory,
): void {
  const { socket } = request;
  let [counted, chunks, held] = [0, 0, 0];
  const count = (bytes: number): void => {
    if (response.closed) return;
    counted += bytes;
    holder.requestBytes += bytes;
    memory.grew(bytes);
  };
  count(headBytesOf(request));
  holdsOfRequests.set(request, (bytes) => {
    count(Math.max(0, bytes - held));
    held = Math.max(held, bytes);
  });
  // A listener for "data" would make the body flow before its route reads it.
  const push = request.push.bind(request);
  request.push = (chunk: Uint8Array | null): boolean => {
    count(chunkBytes + (chunk?.length ?? 0));
    if (++chunks <= chunksMax) return push(chunk);
    socket.destroy();
    return false;
  };
  response.once("close", () => (holder.requestBytes -= counted));
  response.once("pipe", (stream: Readable) => {
    holder.stream = stream;
    // Report a chunk once it is in the stream or with the socket. During the event "data", it is in neither.
    const pushChunk = stream.push.bind(stream);
    stream.push = (chunk: string | Uint8Array | null): boolean => {
      const wantsMore = pushChunk(chunk);
      memory.grew(chunk === null ? 0 : Buffer.byteLength(chunk));
      return wantsMore;
    };
  });
  // The whole response is with the socket then, and stays there if the client does not read it.
  response.once("prefinish", () => memory.grew(socket.writableLength));
}

class HttpConnection implements MemoryHolder {
  /** The memory of the requests without a reply. */
  requestBytes = 0;
  userName: string | undefined;
  /** The body of the latest response that is streamed. */
  stream: Readable | undefined;
  readonly #socket: Socket;

  constructor(socket: Socket) {
    this.#socket = socket;
  }

  get heldBytes(): number {
    const unsent = this.#socket.writableLength + (this.stream?.readableLength ?? 0);
    return connectionBytes + arrivingBytes + this.requestBytes + unsent;
  }

  evict(): void {
    this.#socket.destroy();
  }
}
