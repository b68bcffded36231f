/**
 * Requests to the node that served the page. The token is stored in this tab only, and sent in a header that only this
 * page sets. There are no cookies, so a page of another site cannot use it.
 */

const tokenName = "quipu-token";

export function rememberToken(token: string | undefined): void {
  if (token === undefined) sessionStorage.removeItem(tokenName);
  else sessionStorage.setItem(tokenName, token);
}

export const hasToken = (): boolean => sessionStorage.getItem(tokenName) !== null;

/** The server's description of a failed request. */
export interface Problem {
  readonly code: string;
  readonly detail: string;
}

/** A request that the server has refused. */
export class RequestFailed extends Error {
  readonly code: string;

  constructor({ code, detail }: Problem) {
    super(detail);
    this.code = code;
  }
}

/** Sends a request. Rejects with RequestFailed, or a TypeError if the node cannot be reached. */
export async function request(method: string, path: string, body?: unknown, signal?: AbortSignal): Promise<Response> {
  const token = sessionStorage.getItem(tokenName);
  // Browsers cannot send other characters in a header, and no token has them.
  if (token !== null && !/^[\x21-\x7e]+$/.test(token)) {
    throw new RequestFailed({ code: "UNAUTHENTICATED", detail: "it contains invalid characters" });
  }
  const response = await fetch(path, {
    method,
    headers: {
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
  const { code = "INTERNAL", detail = `the server returned ${response.status}` } = problem;
  throw new RequestFailed({ code, detail });
}

/** The timeout of a request. It is longer than the slowest one, which reads a history for up to a minute. */
const answerMsMax = 90_000;

export async function ask<Reply>(method: string, path: string, body?: unknown): Promise<Reply> {
  return (await (await request(method, path, body, AbortSignal.timeout(answerMsMax))).json()) as Reply;
}
