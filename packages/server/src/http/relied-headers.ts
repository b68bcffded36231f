/**
 * Refuses a change whose route would ignore `Idempotency-Key` or `Quipu-Fence`. A client that sends these headers
 * relies on them: it may repeat the request, or continue after it has lost its lock.
 */
import { QuipuError } from "@quipu/core";
import type { FastifyRequest } from "fastify";
import { z } from "zod";
import { commandPath } from "./request-user.ts";

const reliedOn = { "idempotency-key": "Idempotency-Key", "quipu-fence": "Quipu-Fence" } as const;

/**
 * The exempt routes: those that only read despite their method, and those of Redis commands, which handle the headers
 * themselves (upstash.ts).
 */
const others: ReadonlySet<string> = new Set(["/v1/counters::read", "/", "/pipeline", "/multi-exec", ...commandPath]);

/** Returns the error for such a request. Undefined if it has neither header, or if its route's schema declares them. */
export function refusalOfHeaders({ method, headers, url: path, routeOptions }: FastifyRequest): QuipuError | undefined {
  const { url = "", schema } = routeOptions;
  if (method === "GET" || method === "HEAD" || url === "" || others.has(url)) return undefined;
  const known = schema?.headers instanceof z.ZodObject ? schema.headers.shape : {};
  for (const [name, title] of Object.entries(reliedOn)) {
    if (headers[name] === undefined || name in known) continue;
    const text = `${method} ${path.replace(/\?.*/s, "")} cannot honour the header ${title}, so nothing was changed; leave it out`;
    return new QuipuError("INVALID_ARGUMENT", text);
  }
  return undefined;
}
