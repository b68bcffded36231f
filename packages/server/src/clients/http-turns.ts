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

/** The memory of a usual request: objects of Node.js and Fastify. */
const requestBytesMin = 8 * 1024;
/** The most memory for the unanswered requests of one connection. */
const pipelineBytesMax = 128 * requestBytesMin;
/** While the unanswered requests of the whole process take this much, no pipeline may grow. */
const allBytesMax = 128 * pipelineBytesMax;
let allBytes = 0;

/** The requests of one connection. */
export class Pipeline {
  /** The responses that are not complete, oldest first. */
  readonly responses: CountedResponse[] = [];
  /** The memory of their requests, without the bodies. */
  headBytes = 0;
  newest: Turn | undefined = undefined;
  /** "full" takes no further request. "refused" ends with an error after the replies that it is owed. */
  state: "open" | "full" | "refused" = "open";
  #isClosed: boolean;

  constructor(socket: Socket) {
    this.#isClosed = socket.destroyed;
    // Responses that still wait get no event when their socket closes.
    socket.once("close", () => {
      this.count(-this.headBytes);
      this.#isClosed = true;
    });
  }

  count(headBytes: number): void {
    if (this.#isClosed) return;
    this.headBytes += headBytes;
    allBytes += headBytes;
  }
}

const pipelines = new WeakMap<Socket, Pipeline>();

export function pipelineOf(socket: Socket): Pipeline {
  let pipeline = pipelines.get(socket);
  if (pipeline === undefined) pipelines.set(socket, (pipeline = new Pipeline(socket)));
  return pipeline;
}

/**
 * Calls `begin` when all earlier requests of the connection have their replies. If the connection ends before that,
 * never calls it, because the client would not get the result.
 */
export function inTurn(request: IncomingMessage, response: ServerResponse, begin: () => void): void {
  const { socket } = request;
  const pipeline = pipelineOf(socket);
  if (pipeline.state === "refused") return;
  const before = pipeline.newest?.response;
  pipeline.newest = { request, response, before };
  const go = (): void => {
    if (!socket.writableEnded && !socket.destroyed) begin();
  };
  if (before === undefined || before.closed) go();
  else before.once("close", go);
}

/** Returns about the memory that a request takes without its body. */
function headBytesOf({ rawHeaders, url = "" }: IncomingMessage): number {
  let bytes = url.length;
  for (const { length } of rawHeaders) bytes += length + 100;
  return Math.max(requestBytesMin, bytes);
}

/**
 * The value of a server's option `ServerResponse`. It limits pipelines, which Node.js does not: it parses all that a client
 * sends, as long as no reply is waiting to be read.
 */
export class CountedResponse<Request extends IncomingMessage = IncomingMessage> extends ServerResponse<Request> {
  readonly headBytes: number;
  readonly #pipeline: Pipeline;

  constructor(...parameters: [request: Request]) {
    super(...parameters);
    const { socket } = this.req;
    const pipeline = (this.#pipeline = pipelineOf(socket));
    if (pipeline.state === "full") refuseInTurn(socket, tooManyRequests);
    const before = pipeline.headBytes;
    this.headBytes = headBytesOf(this.req);
    if (before + this.headBytes > pipelineBytesMax || (before > 0 && allBytes > allBytesMax))
      refuseLaterRequests(socket);
    pipeline.count(this.headBytes);
    pipeline.responses.push(this);
    this.on("close", () => this.#leave());
  }

  #leave(): void {
    const pipeline = this.#pipeline;
    pipeline.count(-this.headBytes);
    pipeline.responses.shift();
    // Keep nothing for an idle connection.
    if (this.req.complete && pipeline.newest?.response === this) pipeline.newest = undefined;
  }
}

/** Ends the connection with an error if another request arrives on it. */
export function refuseLaterRequests(socket: Socket): void {
  const pipeline = pipelineOf(socket);
  if (pipeline.state === "open") pipeline.state = "full";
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
    const pipeline = pipelineOf(socket);
    socket.on("data", (chunk: Buffer) => {
      for (let at = 0; at < chunk.length && pipeline.state !== "refused" && !socket.destroyed; at += sliceBytes) {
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
  const pipeline = pipelineOf(socket);
  if (socket.destroyed || pipeline.state === "refused") return;
  pipeline.state = "refused";
  const turn = pipeline.newest;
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
