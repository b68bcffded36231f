/**
 * Runs pipelined requests one after another. Node.js starts them as they arrive and sends the replies in order, but a
 * change could be applied before an earlier one. So each request waits for the reply to the one before it (RFC 9112
 * §9.3.2 allows only reads to run in parallel).
 */
import { type IncomingMessage, type Server, ServerResponse, STATUS_CODES } from "node:http";
import type { Socket } from "node:net";
import { QuipuError } from "@quipu/core";
import { type Problem, problemMediaType, problemOf } from "./http-problem.ts";

interface Turn {
  readonly request: IncomingMessage;
  readonly response: ServerResponse;
  readonly before: ServerResponse | undefined;
}

/** The newest request of each connection. */
const newest = new WeakMap<Socket, Turn>();
/** The connections that take no further request. */
const full = new WeakSet<Socket>();
/** The connections that end with an error after the replies that they are owed. */
const refused = new WeakSet<Socket>();

/**
 * Calls `begin` when all earlier requests of the connection have their replies. If the connection ends before that,
 * never calls it, because the client would not get the result.
 */
export function inTurn(request: IncomingMessage, response: ServerResponse, begin: () => void): void {
  const { socket } = request;
  if (refused.has(socket)) return;
  const before = newest.get(socket)?.response;
  newest.set(socket, { request, response, before });
  response.once("close", () => {
    // Keep nothing for an idle connection.
    if (request.complete && newest.get(socket)?.response === response) newest.delete(socket);
  });
  const go = (): void => {
    if (!socket.writableEnded && !socket.destroyed) begin();
  };
  if (before === undefined || before.closed) go();
  else before.once("close", go);
}

/** The memory of a usual request: objects of Node.js and Fastify. */
const requestBytesMin = 8 * 1024;
/** The most memory for the unanswered requests of one connection. */
const pipelineBytesMax = 128 * requestBytesMin;
/** While the unanswered requests of the whole process take this much, no pipeline may grow. */
const allBytesMax = 128 * pipelineBytesMax;
const unanswered = new WeakMap<Socket, number>();
let allBytes = 0;

/** Returns about the memory that a request takes without its body. */
export function headBytesOf({ rawHeaders, url = "" }: IncomingMessage): number {
  return Math.max(
    requestBytesMin,
    rawHeaders.reduce((sum, { length }) => sum + length + 100, url.length),
  );
}

function addUnanswered(socket: Socket, bytes: number): void {
  if (socket.destroyed) return;
  // Responses that still wait get no event when their socket closes.
  if (!unanswered.has(socket)) socket.once("close", () => (allBytes -= unanswered.get(socket) ?? 0));
  unanswered.set(socket, (unanswered.get(socket) ?? 0) + bytes);
  allBytes += bytes;
}

/**
 * The value of a server's option `ServerResponse`. It limits pipelines, which Node.js does not: it parses all that a client
 * sends, as long as no reply is waiting to be read.
 */
export class CountedResponse<Request extends IncomingMessage = IncomingMessage> extends ServerResponse<Request> {
  constructor(...parameters: [request: Request]) {
    super(...parameters);
    const { socket } = this.req;
    if (full.has(socket)) refuseInTurn(socket, tooManyRequests);
    const before = unanswered.get(socket) ?? 0;
    const bytes = headBytesOf(this.req);
    const isFull = before + bytes > pipelineBytesMax || (before > 0 && allBytes > allBytesMax);
    if (isFull) refuseLaterRequests(socket);
    addUnanswered(socket, bytes);
    this.once("close", () => addUnanswered(socket, -bytes));
  }
}

/** Ends the connection with an error if another request arrives on it. */
export function refuseLaterRequests(socket: Socket): void {
  full.add(socket);
}

/** Most requests fit. A connection that is refused costs at most the 40 smallest ones that also do. */
const sliceBytes = 1024;

/**
 * Gives the parser of each connection its input in slices, and none once the connection is refused or closed. Node.js
 * cannot stop it within what it was given, and one read may have thousands of requests.
 */
export function parseInSlices(server: Server, hasTls: boolean): void {
  server.on(hasTls ? "secureConnection" : "connection", (socket: Socket) => {
    const parsers = socket.listeners("data") as ((slice: Buffer) => void)[];
    socket.on("data", (chunk: Buffer) => {
      for (let at = 0; at < chunk.length && !refused.has(socket) && !socket.destroyed; at += sliceBytes) {
        // Node.js pauses a socket whose replies or body are not being read.
        if (socket.isPaused()) return socket.unshift(chunk.subarray(at));
        const slice = chunk.length <= sliceBytes ? chunk : chunk.subarray(at, at + sliceBytes);
        for (const parse of parsers) parse(slice);
      }
    });
    for (const parse of parsers) socket.off("data", parse);
  });
}

/** Error codes of Node.js that have their own HTTP status. */
const statuses: Readonly<Record<string, number>> = {
  ERR_HTTP_REQUEST_TIMEOUT: 408,
  HPE_CHUNK_EXTENSIONS_OVERFLOW: 413,
  HPE_HEADER_OVERFLOW: 431,
};

interface MalformedRequest extends NodeJS.ErrnoException {
  /** The bytes that Node.js could not parse. */
  readonly rawPacket?: unknown;
}

/** Handles `clientError`, which means that the client sent something other than a request. */
export function refuseMalformed(error: MalformedRequest, socket: Socket): void {
  if (error.code !== "ECONNRESET") refuseInTurn(socket, refusalOf(error));
}

/** Sends `refusal` after the pending replies; otherwise a change that was made would seem to be refused. */
function refuseInTurn(socket: Socket, refusal: string): void {
  if (socket.destroyed || refused.has(socket)) return;
  refused.add(socket);
  const turn = newest.get(socket);
  const isWithin = turn?.request.complete === false;
  const owed = isWithin ? turn.before : turn?.response;
  const refuse = (): void => {
    if (socket.writable && !(isWithin && turn.response.headersSent)) socket.write(refusal);
    socket.destroySoon();
  };
  if (owed === undefined || owed.closed) refuse();
  else owed.once("close", refuse);
}

const tooManyRequests = wholeResponse(
  problemOf(new QuipuError("OVERLOADED", "too many pipelined requests; this request and later ones were not executed")),
);

/** The beginning of every command of a Redis client: an array. */
const redisCommand = /^\*\d+\r\n\$/;

function refusalOf({ code = "", message, rawPacket }: MalformedRequest): string {
  if (rawPacket instanceof Buffer && redisCommand.test(rawPacket.toString("latin1", 0, 16))) {
    return "-ERR this port speaks HTTP; the Redis protocol is on port 7379, or --resp-port\r\n";
  }
  return wholeResponse(problemOf(new QuipuError("INVALID_ARGUMENT", message), statuses[code] ?? 400));
}

/** Returns a complete HTTP response for a socket without a request. The connection closes after it. */
export function wholeResponse(problem: Problem): string {
  const body = JSON.stringify(problem);
  return (
    `HTTP/1.1 ${problem.status} ${STATUS_CODES[problem.status]}\r\nConnection: close\r\nContent-Type: ${problemMediaType}\r\n` +
    `Content-Length: ${Buffer.byteLength(body)}\r\n\r\n${body}`
  );
}
