/** Reads the token of a request (RFC 6750 §2.1). Nodes and gateways must find the same one. */
import type { IncomingHttpHeaders } from "node:http";

/** Returns the bearer token, or undefined if the request has none. */
export function bearerToken({ authorization = "" }: IncomingHttpHeaders): string | undefined {
  return /^Bearer +(\S+)$/i.exec(authorization)?.[1];
}
