/**
 * /v1/counters/{key}:throttle: the HTTP form of CL.THROTTLE. The reply has the standard rate limit headers
 * (draft-ietf-httpapi-ratelimit-headers-10), so that a service can pass them on to its own clients.
 */
import type { RequestHandler } from "@quipu/shard";
import { z } from "zod";
import { problems } from "../clients/http-problem.ts";
import { integerText, itemsOf } from "../common/outcome-values.ts";
import type { HttpApplication } from "./application.ts";
import { counterName, makeChange, planCommand } from "./counter-commands.ts";
import { markReplay } from "./counters.ts";
import { handlerOf } from "./request-user.ts";
import { changeHeaders, databaseQuery, int64Text, keyParameters } from "./schemas.ts";

interface ThrottleBody {
  readonly count: string;
  readonly periodSeconds: string;
  readonly maxBurst?: string | undefined;
  readonly quantity: string;
}

const throttleBody: z.ZodType<ThrottleBody> = z.strictObject({
  count: int64Text.meta({ description: "How many tokens come back in each period", examples: ["100"] }),
  periodSeconds: int64Text.meta({ description: "The period, in seconds", examples: ["60"] }),
  maxBurst: int64Text
    .optional()
    .describe("How many requests may follow one at once. Default: count - 1, so that all of a period may come at once"),
  quantity: int64Text
    .default("1")
    .describe("How many tokens to take. 0 only looks, and a negative number gives tokens back"),
});

interface ThrottledReply {
  readonly key: string;
  readonly limited: boolean;
  readonly limit: string;
  readonly remaining: string;
  readonly retryAfterSeconds: string | null;
  readonly resetAfterSeconds: string;
  readonly shard: number;
  readonly position: string;
}

const throttledReply: z.ZodType<ThrottledReply> = z
  .object({
    key: z.string(),
    limited: z.boolean().describe("True: there were too few tokens, and none was taken"),
    limit: int64Text.describe("How many tokens there are at most: maxBurst + 1"),
    remaining: int64Text.describe("How many there are now"),
    retryAfterSeconds: int64Text
      .nullable()
      .describe("When there are enough for this request. null: it was not limited, or there are never so many"),
    resetAfterSeconds: int64Text.describe("When all tokens are back"),
    shard: z.number().int(),
    position: z.string(),
  })
  .meta({ id: "Throttled" });

export function registerThrottle(application: HttpApplication, replica: RequestHandler): void {
  application.route({
    method: "POST",
    url: "/v1/counters/:key(.+)::throttle",
    schema: {
      summary: "Take a token from a bucket that fills at a constant rate: for rate limits without a fixed window",
      operationId: "throttle",
      tags: ["counters"],
      params: keyParameters,
      querystring: databaseQuery,
      headers: changeHeaders,
      body: throttleBody,
      response: { 200: throttledReply, ...problems },
    },
    handler: async (request, reply) => {
      const { count, periodSeconds, quantity, maxBurst = String(BigInt(count) - 1n) } = request.body;
      const name = counterName(request.query.database, request.params.key);
      const words = ["CL.THROTTLE", name.key, maxBurst, count, periodSeconds, quantity];
      const { operation } = planCommand(name.database, words);
      const changed = await makeChange(handlerOf(request, replica), name, operation, request.headers);
      markReplay(reply, changed);
      const numbers = itemsOf(changed.outcome).map((item) => integerText(item) ?? "");
      const [limited = "", limit = "", remaining = "", retryAfter = "", resetAfter = ""] = numbers;
      const windowSeconds = roundedUp(BigInt(limit) * BigInt(periodSeconds), BigInt(count));
      void reply.header("RateLimit-Policy", `"default";q=${fieldInteger(limit)};w=${fieldInteger(windowSeconds)}`);
      void reply.header("RateLimit", `"default";r=${fieldInteger(remaining)};t=${fieldInteger(resetAfter)}`);
      const retryAfterSeconds = retryAfter === "-1" ? null : retryAfter;
      if (retryAfterSeconds !== null) void reply.header("Retry-After", retryAfterSeconds);
      const { shard, position } = changed.answer;
      const times = { retryAfterSeconds, resetAfterSeconds: resetAfter };
      return {
        key: name.text,
        limited: limited === "1",
        limit,
        remaining,
        ...times,
        shard,
        position: String(position),
      };
    },
  });
}

function roundedUp(amount: bigint, unit: bigint): bigint {
  return (amount + unit - 1n) / unit;
}

/** The largest integer in a structured field (RFC 9651 §3.3.1). */
const fieldIntegerMax = 999_999_999_999_999n;

function fieldInteger(number: bigint | string): string {
  const exact = BigInt(number);
  return String(exact > fieldIntegerMax ? fieldIntegerMax : exact);
}
