/** Reads the token of a request. Nodes and gateways must find the same one. */
import type { IncomingHttpHeaders } from "node:http";

/** The route for proxies. Its header `Authorization` is the end user's, so the proxy's token has its own. */
export const forwardAuthUrl = "/v1/plans/:prefix/forward-auth";

/** True if a request's path is that of {@link forwardAuthUrl}. */
export function isForwardAuth(url: string): boolean {
  return /^\/v1\/plans\/[^/?]+\/forward-auth(?:\?|$)/.test(url);
}

/** Returns the proxy's token or the bearer token (RFC 6750 §2.1), or undefined if the request has none. */
export function tokenIn(headers: IncomingHttpHeaders, isOfProxy: boolean): string | undefined {
  if (isOfProxy) return headers["quipu-token"] as string | undefined;
  return /^Bearer +(\S+)$/i.exec(headers.authorization ?? "")?.[1];
}
