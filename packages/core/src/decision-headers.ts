/**
 * The HTTP response that tells an end user about a decision: its status, its headers
 * (draft-ietf-httpapi-ratelimit-headers-11) and, for a refusal, its problem document (RFC 9457).
 */

/**
 * WAIT: a retry can succeed later. PAY: only more credit or another plan helps. NEVER: the request is larger than a
 * limit. UNAVAILABLE never comes from a server: it is what a client says if it gets no decision in time.
 */
export type Verdict = "ALLOWED" | "WAIT" | "PAY" | "NEVER" | "UNAVAILABLE";

/** What the response needs to know about one limit. */
export interface ShownLimit {
  /** Letters, digits, `_` and `-`, so it needs no escapes in a header. */
  readonly name: string;
  /** Null if unlimited, like `left`. */
  readonly size: bigint | number | null;
  readonly left: bigint | number | null;
  /** What an allowance could spend beyond `left`. */
  readonly credit: bigint | number | null;
  readonly resetAfterMs: number | null;
  readonly windowMs: number | null;
  /** Null unless this limit refuses the request. */
  readonly refusal: string | null;
  readonly isEnforced: boolean;
  /** True for a limit of all customers together. The response has neither its name nor its numbers. */
  readonly isShared: boolean;
}

export interface ShownDecision {
  readonly verdict: Verdict;
  readonly retryAfterMs: number | null;
  readonly limits: readonly ShownLimit[];
}

/** The body of a refusal, whose media type is `application/problem+json`. */
export interface DecisionProblem {
  readonly type: string;
  readonly title: string;
  readonly status: number;
  readonly detail: string;
  /** The names of the customer's own limits that refused. */
  readonly "violated-policies": readonly string[];
}

const statuses = { ALLOWED: 200, WAIT: 429, NEVER: 429, PAY: 402, UNAVAILABLE: 503 } as const;

export function decisionStatus(verdict: Verdict): (typeof statuses)[Verdict] {
  return statuses[verdict];
}

/** A shared limit would tell every customer the operator's capacity, and how busy the others are. */
const isShown = ({ isEnforced, isShared }: ShownLimit): boolean => isEnforced && !isShared;

/** Returns `RateLimit`, `RateLimit-Policy` and `Retry-After`, as far as they apply. Limits that never refuse are left out. */
export function decisionHeaders({ verdict, retryAfterMs, limits }: ShownDecision): Record<string, string> {
  const policies: RatePolicy[] = [];
  for (const { name, size, left, credit, resetAfterMs, windowMs } of limits.filter(isShown)) {
    if (size === null || left === null) continue;
    policies.push({
      name,
      quota: size,
      // A client that reads 0 stops sending, although its credit would pay.
      remaining: Math.max(0, Number(left)) + Math.max(0, Number(credit ?? 0)),
      windowSeconds: windowMs === null ? null : Math.max(1, secondsOf(windowMs)),
      resetAfterSeconds: resetAfterMs === null ? null : secondsOf(resetAfterMs),
    });
  }
  const headers = rateLimitHeaders(policies);
  if (verdict === "WAIT" || verdict === "UNAVAILABLE") headers["Retry-After"] = String(retrySeconds(retryAfterMs));
  return headers;
}

/** Returns undefined if the request is allowed. */
export function decisionProblem({ verdict, retryAfterMs, limits }: ShownDecision): DecisionProblem | undefined {
  if (verdict === "ALLOWED") return undefined;
  const names = limits.filter((limit) => isShown(limit) && limit.refusal !== null).map(({ name }) => name);
  const which = names.length === 0 ? "" : ` (${names.join(", ")})`;
  const retry = `Retry in ${retrySeconds(retryAfterMs)} s.`;
  const [type, title, detail] = {
    WAIT:
      names.length === 0
        ? ["temporary-reduced-capacity", "At capacity", `The service is at capacity. ${retry}`]
        : ["quota-exceeded", "Limit reached", `A limit is reached${which}. ${retry}`],
    NEVER: ["quota-exceeded", "Request exceeds a limit", `The request exceeds a limit${which}. Waiting will not help.`],
    PAY: ["quota-exceeded", "Payment required", `The allowance is used up${which}. Add credit or change the plan.`],
    UNAVAILABLE: ["temporary-reduced-capacity", "Temporarily unavailable", `Limits cannot be checked now. ${retry}`],
  }[verdict] as [string, string, string];
  return { type: `${problemTypes}#${type}`, title, status: statuses[verdict], detail, "violated-policies": names };
}

const problemTypes = "https://iana.org/assignments/http-problem-types";

/** One item of both rate limit headers. */
export interface RatePolicy {
  readonly name: string;
  readonly quota: bigint | number;
  readonly remaining: bigint | number;
  readonly windowSeconds: bigint | number | null;
  readonly resetAfterSeconds: bigint | number | null;
}

/** Returns `RateLimit-Policy` and `RateLimit`, or neither if there is no policy: they must not be empty. */
export function rateLimitHeaders(policies: readonly RatePolicy[]): Record<string, string> {
  if (policies.length === 0) return {};
  const list = (parameters: (policy: RatePolicy) => string): string =>
    policies.map((policy) => `"${policy.name}"${parameters(policy)}`).join(", ");
  return {
    "RateLimit-Policy": list(({ quota, windowSeconds }) => parameter("q", quota) + parameter("w", windowSeconds)),
    RateLimit: list(
      ({ remaining, resetAfterSeconds }) => parameter("r", remaining) + parameter("t", resetAfterSeconds),
    ),
  };
}

/** The largest integer in a structured field (RFC 9651 §3.3.1). */
const fieldIntegerMax = 999_999_999_999_999;

function parameter(key: string, value: bigint | number | null): string {
  return value === null ? "" : `;${key}=${value > fieldIntegerMax ? fieldIntegerMax : value}`;
}

function secondsOf(ms: number): number {
  return Math.ceil(ms / 1000);
}

/** At least a second, because a client would take 0 for an invitation to spin. */
function retrySeconds(retryAfterMs: number | null): number {
  return Math.max(1, secondsOf(retryAfterMs ?? 0));
}
