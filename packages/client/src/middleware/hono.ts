/** Middleware for Hono. Its context is described here as far as the middleware needs it, so that Hono is not imported. */
import { defaultForMs, type WaitUntil } from "../passes/keeper.ts";
import type { Pass } from "../passes/pass.ts";
import type { Plans } from "../plans.ts";
import { limiterOf, type LimiterOptions } from "./limiter.ts";
import { attach, type NodeResponse } from "./node-http.ts";

export interface HonoContext {
  readonly req: { readonly raw: Request };
  readonly env: unknown;
  readonly finalized: boolean;
  /** Throws where the runtime has none. */
  readonly executionCtx: { waitUntil(work: Promise<unknown>): void };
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
  const { forMs = defaultForMs } = options;
  return async (context, next) => {
    // On Node.js, the server's own response knows best when it ends, and the body needs no stream around it.
    const { outgoing } = (context.env ?? {}) as { readonly outgoing?: NodeResponse };
    const { pass, refusal } = await limiter(context, outgoing === undefined ? waitUntilOf(context) : undefined);
    if (refusal !== undefined) {
      // Hono copies the headers that earlier middleware has set only if it has built a response from them.
      void context.res;
      context.res = new Response(refusal.body, refusal);
      return;
    }
    if (pass === undefined) return next();
    context.set("pass", pass);
    if (outgoing === undefined ? watch(pass, context.req.raw) : attach(pass, outgoing))
      return outgoing === undefined ? handle(context, next, pass, forMs) : next();
    // The caller has left, so nobody sees this.
    context.res = new Response(null, { status: 499 });
  };
}

function waitUntilOf(context: HonoContext): WaitUntil | undefined {
  try {
    const { executionCtx } = context;
    return executionCtx.waitUntil.bind(executionCtx);
  } catch {
    return undefined;
  }
}

/** Ends the pass when the caller leaves. False if it already has. */
function watch(pass: Pass, { signal }: Request): boolean {
  if (signal.aborted) pass.endWithResponse(false);
  else signal.addEventListener("abort", () => pass.endWithResponse(false));
  return !signal.aborted;
}

async function handle(context: HonoContext, next: () => Promise<void>, pass: Pass, forMs: number): Promise<void> {
  try {
    await next();
    // Otherwise no handler has responded, which Hono reports as an error.
    if (context.finalized) endWithBody(context, pass, forMs);
    else pass.endWithResponse(false);
  } catch (error) {
    pass.endWithResponse(false);
    throw error;
  }
}

function endWithBody(context: HonoContext, pass: Pass, forMs: number): void {
  const { res } = context;
  // Nobody reads or cancels the body of a response to HEAD.
  const body = res.body === null || context.req.raw.method === "HEAD" ? null : endingWith(res.body, pass, forMs);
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

/**
 * Returns a stream with the same chunks, which ends the pass when it ends, fails or is canceled. Outer middleware can drop
 * it without a sign, so the pass also ends if nobody begins to read within `forMs`.
 */
function endingWith(body: ReadableStream<Uint8Array>, pass: Pass, forMs: number): ReadableStream<Uint8Array> {
  const reader = body.getReader();
  const unread = setTimeout(() => pass.endWithResponse(false), forMs);
  const end = (isComplete: boolean): void => {
    clearTimeout(unread);
    pass.endWithResponse(isComplete);
  };
  reader.closed.then(
    () => end(true),
    () => end(false),
  );
  return new ReadableStream(
    {
      async pull(controller) {
        clearTimeout(unread);
        const { done, value } = await reader.read();
        if (done) controller.close();
        else controller.enqueue(value);
      },
      cancel(reason) {
        end(false);
        return reader.cancel(reason);
      },
    },
    // Otherwise the stream would read ahead by itself.
    { highWaterMark: 0 },
  );
}
