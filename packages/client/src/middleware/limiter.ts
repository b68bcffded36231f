/** The part of middleware that is the same in every framework: it turns a request into a pass, or into its refusal. */
import { checkOptions, type OptionNames } from "@quipu/core";
import type { MeterAmounts } from "../passes/decision.ts";
import { invalid } from "../passes/input.ts";
import { type AdmitOptions, checkAdmitOptions, type WaitUntil, warningIntervalMs } from "../passes/keeper.ts";
import type { Pass } from "../passes/pass.ts";
import type { Plans } from "../plans.ts";
import { badValue, isSingle, problem, type Refusal, refusalOfPass, type RequestText } from "./refusals.ts";

type OfRequest<Request, Value> = (request: Request) => Value | Promise<Value>;

/** `Request` is the framework's request, or Hono's context. */
export interface LimiterOptions<Request> extends Pick<
  AdmitOptions,
  "timeoutMs" | "ifUnavailable" | "forMs" | "idleMs" | "local"
> {
  /** Returns the customer that your authentication has found. Without one, the request gets 401. */
  readonly customer: OfRequest<Request, RequestText>;
  /** The amounts that are booked at once. Default: `{ requests: 1 }`. */
  readonly use?: MeterAmounts | OfRequest<Request, MeterAmounts>;
  /** What the handler is expected to use. It counts the real usage with {@link Pass.use}. */
  readonly estimate?: MeterAmounts | OfRequest<Request, MeterAmounts>;
  /** Returns the attributes that limits name with `per`. If one is missing, the request gets 400. */
  readonly per?: OfRequest<Request, Readonly<Record<string, RequestText>>>;
  /** Returns true for a request that has no limits and no pass, such as a health check. */
  readonly skip?: OfRequest<Request, boolean>;
}

const limiterOptions: OptionNames<LimiterOptions<never>> = {
  customer: true,
  use: true,
  estimate: true,
  per: true,
  skip: true,
  timeoutMs: true,
  ifUnavailable: true,
  forMs: true,
  idleMs: true,
  local: true,
};

/** Has neither field for a request that is skipped. */
export interface Judgment {
  readonly pass?: Pass;
  readonly refusal?: Refusal;
}

/** Rejects for a mistake of the application, such as an unknown meter. */
export type Limiter<Request> = (request: Request, waitUntil?: WaitUntil) => Promise<Judgment>;

const oneRequest: MeterAmounts = { requests: 1 };
const noAmounts: MeterAmounts = {};

/** @throws QuipuError INVALID_ARGUMENT */
export function limiterOf<Request>(plans: Plans, options: LimiterOptions<Request>): Limiter<Request> {
  if (typeof (plans as Partial<Plans> | undefined)?.admit !== "function")
    throw invalid("the first argument of a limiter must be client.plans()");
  checkOptions(options, limiterOptions);
  const { customer, use = oneRequest, estimate = noAmounts, per, skip, ...terms } = options;
  for (const [name, value] of Object.entries({ customer, ...(per && { per }), ...(skip && { skip }) }))
    if (typeof value !== "function") throw invalid(`${name} must be a function of the request`);
  checkAdmitOptions(terms);
  let warnedAtMs = -Infinity;
  return async (request, waitUntil) => {
    if (skip !== undefined && (await skip(request)) === true) return {};
    const name = (await customer(request)) ?? "";
    if (name === "") return { refusal: problem(401, "Unauthorized", "The request names no customer.") };
    if (!isSingle(name)) return { refusal: badValue("The customer") };
    const attributes: Record<string, string> = {};
    for (const [attribute, value] of Object.entries((await per?.(request)) ?? {})) {
      if (!isSingle(value)) return { refusal: badValue(`The ${attribute}`) };
      attributes[attribute] = value;
    }
    const pass = await plans.admit(name, await amountsOf(request, use, "use"), {
      per: attributes,
      estimate: await amountsOf(request, estimate, "estimate"),
      ...terms,
      ...(waitUntil && { waitUntil }),
    });
    if (pass.outage !== undefined && performance.now() - warnedAtMs >= warningIntervalMs) {
      warnedAtMs = performance.now();
      const result = pass.allowed ? "are served without limits" : "get 503";
      console.warn(`Quipu is unavailable, so requests ${result}: ${pass.outage.message}`);
    }
    if (!pass.allowed) return { refusal: refusalOfPass(pass) };
    pass.allowLateUsage();
    return { pass };
  };
}

/** A lookup such as `prices[path]` that finds nothing must not make the request free. */
async function amountsOf<Request>(
  request: Request,
  option: MeterAmounts | OfRequest<Request, MeterAmounts>,
  name: string,
): Promise<MeterAmounts> {
  const amounts: MeterAmounts | undefined = typeof option === "function" ? await option(request) : option;
  if (amounts === undefined) throw invalid(`${name} must return amounts, or {} for none`);
  return amounts;
}
