/**
 * Requests to the node that served the page. The token is stored in this tab only, and sent in a header that only this
 * page sets. There are no cookies, so a page of another site cannot use it.
 */

const tokenName = "quipu-token";

/** Ends the requests of a user who has signed out. */
let session = new AbortController();

export function rememberToken(token: string | undefined): void {
  session.abort();
  session = new AbortController();
  if (token === undefined) sessionStorage.removeItem(tokenName);
  else sessionStorage.setItem(tokenName, token);
}

export const hasToken = (): boolean => sessionStorage.getItem(tokenName) !== null;

/** The server's description of a failed request. */
export interface Problem {
  readonly code: string;
  readonly detail: string;
  readonly status?: number;
  readonly outcome?: "definite" | "unknown";
}

/** A request that the server has refused. */
export class RequestFailed extends Error {
  readonly code: string;
  readonly status: number;
  readonly outcome: "definite" | "unknown";

  constructor({ code, detail, status = 400, outcome = "definite" }: Problem) {
    super(detail);
    this.code = code;
    this.status = status;
    this.outcome = outcome;
  }
}

/** True if the same request may work in a moment: the network, a proxy or the node has failed. */
export function isPassing(error: unknown): boolean {
  return !(error instanceof RequestFailed) || error.status > 501;
}

/** Sends a request. Rejects with RequestFailed, or a TypeError if the node cannot be reached. */
export async function request(
  method: string,
  path: string,
  body?: unknown,
  signal?: AbortSignal,
  headers?: Readonly<Record<string, string>>,
): Promise<Response> {
  const token = sessionStorage.getItem(tokenName);
  // Browsers cannot send other characters in a header, and no token has them.
  if (token !== null && !/^[\x21-\x7e]+$/.test(token)) {
    throw new RequestFailed({ code: "UNAUTHENTICATED", detail: "it contains invalid characters" });
  }
  const response = await fetch(path, {
    method,
    headers: {
      ...headers,
      ...(token === null ? {} : { authorization: `Bearer ${token}` }),
      ...(body === undefined ? {} : { "content-type": "application/json" }),
    },
    ...(body === undefined ? {} : { body: JSON.stringify(body) }),
    ...(signal === undefined ? {} : { signal }),
    cache: "no-store",
    credentials: "omit",
  });
  if (response.ok) return response;
  const problem = (await response.json().catch(() => ({}))) as Partial<Problem>;
  const { status } = response;
  // A proxy's error says nothing about what the node has done.
  const { code = "INTERNAL", detail = `the server returned ${status}`, outcome = "unknown" } = problem;
  throw new RequestFailed({ code, detail, status, outcome });
}

/** The timeout of a request. It is longer than the slowest one, which reads a history for up to a minute. */
const answerMsMax = 90_000;

export async function ask<Reply>(
  method: string,
  path: string,
  body?: unknown,
  headers?: Readonly<Record<string, string>>,
): Promise<Reply> {
  const signal = eitherOf(session.signal, AbortSignal.timeout(answerMsMax));
  return (await (await request(method, path, body, signal, headers)).json()) as Reply;
}

/**
 * Posts a change with an idempotency key. A browser silently resends a request whose connection closes before the reply,
 * and without the key, the page would report that nothing was done.
 */
export function postOnce<Reply>(path: string, body?: unknown): Promise<Reply> {
  return ask<Reply>("POST", path, body, { "idempotency-key": `dashboard-${randomHex(16)}` });
}

/** `crypto.randomUUID` is missing on pages that came without TLS. */
export function randomHex(bytes: number): string {
  const random = crypto.getRandomValues(new Uint8Array(bytes));
  return Array.from(random, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

/** Firefox has `AbortSignal.any` only from version 124. */
function eitherOf(...signals: readonly AbortSignal[]): AbortSignal {
  const either = new AbortController();
  for (const each of signals)
    each.addEventListener("abort", () => either.abort(each.reason), { signal: either.signal });
  return either.signal;
}
