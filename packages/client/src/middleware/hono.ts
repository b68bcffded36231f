/** Middleware for Hono. Its context is described here as far as the middleware needs it, so that Hono is not imported. */
import type { Pass } from "../passes/pass.ts";
import type { Plans } from "../plans.ts";
import { limiterOf, type LimiterOptions } from "./limiter.ts";
import { attach, type NodeResponse } from "./node-http.ts";

export interface HonoContext {
  readonly req: { readonly raw: Request };
  readonly env: unknown;
  readonly finalized: boolean;
  get res(): Response;
  set res(response: Response | undefined);
  set(name: "pass", pass: Pass): void;
}

/**
 * Returns Hono middleware that admits each request under its customer's plan, or answers it with the refusal. The handler
 * finds the pass in `c.get("pass")`. It is finished when the body of the response ends or the caller disconnects.
 * @throws QuipuError INVALID_ARGUMENT
 */
export function honoLimiter<Context extends HonoContext>(
  plans: Plans,
  options: LimiterOptions<Context>,
): (context: Context, next: () => Promise<void>) => Promise<void> {
  const limiter = limiterOf(plans, options);
  return async (context, next) => {
    const { pass, refusal } = await limiter(context);
    if (refusal !== undefined) {
      // Hono copies the headers that earlier middleware has set only if it has built a response from them.
      void context.res;
      context.res = new Response(refusal.body, refusal);
      return;
    }
    if (pass === undefined) return next();
    context.set("pass", pass);
    // On Node.js, the server's own response knows best when it ends, and the body needs no stream around it.
    const { outgoing } = (context.env ?? {}) as { readonly outgoing?: NodeResponse };
    if (outgoing === undefined ? watch(pass, context.req.raw) : attach(pass, outgoing))
      return outgoing === undefined ? handle(context, next, pass) : next();
    // The caller has left, so nobody sees this.
    context.res = new Response(null, { status: 499 });
  };
}

/** Ends the pass when the caller leaves. False if it already has. */
function watch(pass: Pass, { signal }: Request): boolean {
  if (signal.aborted) pass.endWithResponse(false);
  else signal.addEventListener("abort", () => pass.endWithResponse(false));
  return !signal.aborted;
}

async function handle(context: HonoContext, next: () => Promise<void>, pass: Pass): Promise<void> {
  try {
    await next();
    // Otherwise no handler has responded, which Hono reports as an error.
    if (context.finalized) endWithBody(context, pass);
    else pass.endWithResponse(false);
  } catch (error) {
    pass.endWithResponse(false);
    throw error;
  }
}

function endWithBody(context: HonoContext, pass: Pass): void {
  const { res } = context;
  // Nobody reads or cancels the body of a response to HEAD.
  const body = res.body === null || context.req.raw.method === "HEAD" ? null : endingWith(res.body, pass);
  if (body === null) pass.endWithResponse(res.body === null);
  // A response that upgrades the connection cannot be built again.
  if (res.status === 101) return;
  const response = new Response(body, res);
  // As on Node.js, those of a later limiter or of the handler win.
  for (const [name, value] of Object.entries(pass.headers))
    if (!response.headers.has(name)) response.headers.set(name, value);
  // Otherwise Hono would copy the headers of the old response.
  context.res = undefined;
  context.res = response;
}

/** Returns a stream with the same chunks, which ends the pass when it ends, fails or is canceled. */
function endingWith(body: ReadableStream<Uint8Array>, pass: Pass): ReadableStream<Uint8Array> {
  const reader = body.getReader();
  reader.closed.then(
    () => pass.endWithResponse(true),
    () => pass.endWithResponse(false),
  );
  return new ReadableStream({
    async pull(controller) {
      const { done, value } = await reader.read();
      if (done) controller.close();
      else controller.enqueue(value);
    },
    cancel(reason) {
      pass.endWithResponse(false);
      return reader.cancel(reason);
    },
  });
}
