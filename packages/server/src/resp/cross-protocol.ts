/**
 * Detects HTTP requests on a Redis port. A web page, or a server that was tricked into a request, can send one to any
 * port, and its body would be executed as commands. As in Redis, the connection closes before that: at the request
 * line, or at the latest at the header `Host` (securityWarningCommand in server.c).
 */
import { QuipuError } from "@quipu/core";
import type { CommandArguments } from "@quipu/state/redis";
import { problemOf } from "../clients/http-problem.ts";
import { wholeResponse } from "../clients/http-turns.ts";

const firstWordBytesMax = 5;

/** True if the words are an HTTP request line (`GET / HTTP/1.1`), or begin with `POST` or `Host:`. */
export function isHttpRequest([word, , version]: CommandArguments): boolean {
  if (version !== undefined && textOf(version.subarray(0, 7)) === "http/1.") return true;
  if (word === undefined || word.length > firstWordBytesMax) return false;
  const text = textOf(word);
  return text === "post" || text === "host:";
}

function textOf(word: Uint8Array): string {
  return String.fromCharCode(...word).toLowerCase();
}

/**
 * The HTTP response that such a client gets. It names the right port, because a wrong port is the most frequent cause.
 */
export const httpRefusal: string = wholeResponse(
  problemOf(
    new QuipuError("INVALID_ARGUMENT", "this port speaks the Redis protocol; HTTP is on port 7380, or --http-port"),
  ),
);

export const crossProtocolWarning =
  "closed a connection that sent HTTP to a Redis port: either a client is using the wrong port, or this is a cross-protocol attack";
