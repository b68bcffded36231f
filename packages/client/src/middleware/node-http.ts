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

export interface ExpressResponse extends NodeResponse {
  readonly locals: Record<string, unknown>;
}

export interface FastifyReply {
  readonly raw: NodeResponse;
  code(status: number): unknown;
  headers(values: Record<string, string>): unknown;
  send(body: string): unknown;
  hijack(): unknown;
}

/**
 * Returns Express middleware that admits each request under its customer's plan, or answers it with the refusal. The
 * handler finds the pass in `res.locals.pass`. It is finished when the response ends or the caller disconnects.
 * @throws QuipuError INVALID_ARGUMENT
 */
export function expressLimiter<Request>(
  plans: Plans,
  options: LimiterOptions<Request>,
): (request: Request, response: ExpressResponse, next: (error?: unknown) => void) => void {
  const limiter = limiterOf(plans, options);
  const admits = async (request: Request, response: ExpressResponse): Promise<boolean> => {
    const { pass, refusal } = await limiter(request);
    if (refusal === undefined) return pass === undefined || attach((response.locals["pass"] = pass), response);
    response.statusCode = refusal.status;
    setHeaders(response, refusal.headers);
    response.end(refusal.body);
    return false;
  };
  return (request, response, next) => {
    admits(request, response).then(
      (isAdmitted) => isAdmitted && next(),
      // Express takes anything else that is thrown for a wish to go on.
      (error: unknown) => next(error instanceof Error ? error : new Error(String(error))),
    );
  };
}

/**
 * Like {@link expressLimiter}, as a Fastify hook for `onRequest` or `preHandler`. The pass is `request.pass`.
 * @throws QuipuError INVALID_ARGUMENT
 */
export function fastifyLimiter<Request extends object>(
  plans: Plans,
  options: LimiterOptions<Request>,
): (request: Request, reply: FastifyReply) => Promise<unknown> {
  const limiter = limiterOf(plans, options);
  return async (request, reply) => {
    const { pass, refusal } = await limiter(request);
    if (refusal !== undefined) {
      reply.code(refusal.status);
      reply.headers(refusal.headers);
      // Fastify goes on to the handler unless the hook waits for the reply, which may have hooks of its own.
      return reply.send(refusal.body);
    }
    if (pass !== undefined && !attach(Object.assign(request, { pass }).pass, reply.raw)) reply.hijack();
    return undefined;
  };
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
  if (response.socket === null) socket.once("close", end);
  setHeaders(response, pass.headers);
  return true;
}

function setHeaders(response: NodeResponse, headers: Readonly<Record<string, string>>): void {
  for (const [name, value] of Object.entries(headers)) response.setHeader(name, value);
}
