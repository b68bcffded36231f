/** Middleware for Express and Fastify. Their types are described here as far as it needs them, so that it imports neither. */
import type { Pass } from "../passes/pass.ts";
import type { Plans } from "../plans.ts";
import { limiterOf, type LimiterOptions } from "./limiter.ts";

interface Closing {
  readonly destroyed: boolean;
  once(event: "close", listener: () => void): unknown;
}

/** A response of `node:http` or `node:http2`. */
export interface NodeResponse {
  statusCode: number;
  readonly writableEnded: boolean;
  readonly destroyed?: boolean;
  readonly socket: Closing | null;
  readonly req: { readonly socket: Closing };
  setHeader(name: string, value: string): unknown;
  once(event: "close", listener: () => void): unknown;
  end(body: string): unknown;
}

type Next = (error?: Error) => void;

export interface ExpressResponse extends NodeResponse {
  readonly locals: Record<string, unknown>;
}

export interface FastifyReply {
  readonly raw: NodeResponse;
  code(status: number): unknown;
  headers(values: Record<string, string>): unknown;
  send(body: string): unknown;
}

/**
 * Returns Express middleware that admits each request under its customer's plan, or answers it with the refusal. The
 * handler finds the pass in `res.locals.pass`. It is finished when the response ends or the caller disconnects.
 * @throws QuipuError INVALID_ARGUMENT
 */
export function expressLimiter<Request>(
  plans: Plans,
  options: LimiterOptions<Request>,
): (request: Request, response: ExpressResponse, next: Next) => void {
  const limiter = limiterOf(plans, options);
  const admits = async (request: Request, response: ExpressResponse): Promise<boolean> => {
    const { pass, refusal } = await limiter(request);
    if (refusal === undefined) return pass === undefined || attach((response.locals["pass"] = pass), response);
    response.statusCode = refusal.status;
    setHeaders(response, refusal.headers);
    response.end(refusal.body);
    return false;
  };
  return (request, response, next) => void goOnIf(admits(request, response), next);
}

/**
 * Like {@link expressLimiter}, as a Fastify hook for `onRequest` or `preHandler`. The pass is `request.pass`.
 * @throws QuipuError INVALID_ARGUMENT
 */
export function fastifyLimiter<Request extends object>(
  plans: Plans,
  options: LimiterOptions<Request>,
): (request: Request, reply: FastifyReply, done: Next) => void {
  const limiter = limiterOf(plans, options);
  const admits = async (request: Request, reply: FastifyReply): Promise<boolean> => {
    const { pass, refusal } = await limiter(request);
    if (refusal === undefined) return pass === undefined || attach(Object.assign(request, { pass }).pass, reply.raw);
    reply.code(refusal.status);
    reply.headers(refusal.headers);
    reply.send(refusal.body);
    return false;
  };
  // After an async hook, Fastify would run the handler if the caller left before the refusal was sent.
  return (request, reply, done) => void goOnIf(admits(request, reply), done);
}

async function goOnIf(admitted: Promise<boolean>, next: Next): Promise<void> {
  try {
    if (!(await admitted)) return;
  } catch (error) {
    // The frameworks take some other values for a wish to go on.
    return next(error instanceof Error ? error : new Error(String(error)));
  }
  next();
}

/** Gives the response the headers of the pass, and ends the pass with it. False if the caller has already left. */
export function attach(pass: Pass, response: NodeResponse): boolean {
  const { socket } = response.req;
  const end = (): void => pass.endWithResponse(response.writableEnded);
  if (response.writableEnded || response.destroyed === true || socket.destroyed) {
    end();
    return false;
  }
  response.once("close", end);
  // A pipelined response has no socket until its turn, and gets no event if the connection closes before that.
  if (response.socket === null) {
    const ends = pipelinedOn(socket).add(end);
    response.once("close", () => ends.delete(end));
  }
  setHeaders(response, pass.headers);
  return true;
}

const pipelined = new WeakMap<Closing, Set<() => void>>();

/** Returns the functions that are called when a connection closes. They share one listener, however many they are. */
function pipelinedOn(socket: Closing): Set<() => void> {
  const known = pipelined.get(socket);
  if (known !== undefined) return known;
  const ends = new Set<() => void>();
  pipelined.set(socket, ends);
  socket.once("close", () => ends.forEach((end) => end()));
  return ends;
}

function setHeaders(response: NodeResponse, headers: Readonly<Record<string, string>>): void {
  for (const [name, value] of Object.entries(headers)) response.setHeader(name, value);
}
