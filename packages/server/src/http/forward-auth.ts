/**
 * The route that nginx, Traefik and Caddy ask before they pass a request on (docs/guides/proxies.md).
 *
 * A proxy copies the end user's headers into its request, and shows the response to the end user. So everything that decides
 * the price comes from the query, which only the proxy's configuration writes.
 */
import type { IncomingMessage } from "node:http";
import { type Frozen, QuipuError, withTimeout } from "@quipu/core";
import { exactText } from "@quipu/protocol";
import type { FastifyReply } from "fastify";
import { badValue, isSingle, problem, type Refusal, refusalOfPass } from "quipudb-client/internal";
import { z } from "zod";
import { problemSchema } from "../clients/http-problem.ts";
import { findCustomer, hashOfApiKey } from "../plans/api-keys.ts";
import { isNodeOutage, type NodePasses } from "../plans/node-passes.ts";
import { prefixParameters } from "./plan-schemas.ts";
import { forwardAuthUrl } from "./request-token.ts";
import { userOf } from "./request-user.ts";
import { type Call, database, integerBetween, repeatable, type Route, route } from "./route.ts";

const headerName = z.string().regex(/^[\w-]{1,64}$/, "expected the name of a header");

const query = z
  .strictObject({
    keyHeader: headerName.optional().meta({
      description: "The header with the API key. In Authorization, it follows Bearer",
      examples: ["X-API-Key"],
    }),
    trustedCustomerHeader: headerName
      .optional()
      .describe("Instead of keyHeader: a header with the customer's name, which your proxy must always overwrite"),
    use: repeatable(z.string().regex(/^[^:]+:\d{1,16}$/, "expected a meter, a colon and an amount, such as requests:1"))
      .default(["requests:1"])
      .describe("A meter and the amount to book; can be repeated"),
    // A constant, such as a placeholder that the proxy does not know, would make all further requests free.
    id: z
      .string()
      .regex(/^[\da-f]{8}(?:-?[\da-f]{4}){4}[\da-f]{8}$/, "expected the proxy's random ID of this request, or a UUID")
      .optional()
      .describe("The proxy's random ID of the request, with which it can safely ask a second node"),
    ifUnavailable: z
      .enum(["refuse", "allow"])
      .default("refuse")
      .describe("What happens at the deadline: refuse answers 503, and allow admits and books the request later"),
    timeoutMs: integerBetween(1, 30_000).default(1_000).describe("The deadline of the decision"),
    refuseWith: z
      .literal("403")
      .optional()
      .describe(
        "For nginx: answer refusals with 403, and put their status and body into Quipu-Status and Quipu-Problem",
      ),
    database,
  })
  // Caddy passes on the end user's query if its configuration has none, so an empty one must not work.
  .refine(
    ({ keyHeader, trustedCustomerHeader }) => (keyHeader === undefined) !== (trustedCustomerHeader === undefined),
    {
      error: "expected either keyHeader or trustedCustomerHeader",
    },
  );

type ProxyCall = Call<z.infer<typeof prefixParameters>, Frozen<z.infer<typeof query>>>;

/** The refusal for the end user has only the standard members, and those of its type. */
const endUserProblem = {
  description: "The refusal to show to the end user",
  content: {
    "application/problem+json": { schema: problemSchema.pick({ type: true, title: true, status: true, detail: true }) },
  },
};

export function forwardAuthRoute(passes: NodePasses): Route {
  return route({
    method: "GET",
    url: forwardAuthUrl,
    operationId: "forwardAuth",
    summary:
      "Admit a proxy's request under the plan of its API key's customer. It books the request, although it is a GET",
    params: prefixParameters,
    querystring: query,
    headers: z.object({
      "quipu-token": z
        .string()
        .optional()
        .describe("The proxy's token. A server without users requires it too, but accepts any"),
    }),
    otherReplies: {
      200: z.undefined().describe("The request is admitted"),
      ...Object.fromEntries([401, 402, 429].map((status) => [status, endUserProblem])),
    },
    async handle(call) {
      void call.reply.header("cache-control", "no-store");
      const refusal = await judge(call, passes);
      return refusal === undefined ? undefined : refuse(call.reply, refusal, call.query.refuseWith !== undefined);
    },
  });
}

/** Admits the request and sets its headers, or returns its refusal. */
async function judge(call: ProxyCall, passes: NodePasses): Promise<Refusal | undefined> {
  const { params, query: given, request, reply, handler, clock } = call;
  const { headers, socket } = request.raw;
  if (headers["transfer-encoding"] !== undefined || (headers["content-length"] ?? "0") !== "0") {
    // The proxy may have announced a body that it never sends.
    void reply.header("connection", "close");
    return problem(400, "Bad Request", "The proxy must not send a body with its question.");
  }
  const deadlineMs = clock.monotonicMs() + given.timeoutMs;
  const caller = await identify(call);
  if ("status" in caller) return caller;
  const options = {
    per: caller.per,
    ifUnavailable: given.ifUnavailable,
    timeoutMs: Math.max(1, deadlineMs - clock.monotonicMs()),
    ...(given.id !== undefined && { id: given.id }),
  };
  // A proxy that has hung up may have asked another node, and a cancellation would make that request free.
  const isCancelable = (): boolean => !socket.destroyed && !socket.readableEnded;
  const pass = await passes
    .keeperOf(userOf(request).name, given.database, handler)
    .admit(
      { prefix: params.prefix, onUnbooked: undefined },
      caller.customer,
      amountsOf(given.use),
      options,
      isCancelable,
    );
  if (!pass.allowed) return refusalOfPass(pass);
  pass.endWithResponse(true);
  void reply.headers(pass.headers);
  return undefined;
}

function amountsOf(use: readonly string[]): Readonly<Record<string, number>> {
  const amounts: Record<string, number> = {};
  for (const text of use) {
    const colon = text.indexOf(":");
    amounts[text.slice(0, colon)] = Number(text.slice(colon + 1));
  }
  if (Object.keys(amounts).length === use.length) return amounts;
  throw new QuipuError("INVALID_ARGUMENT", "use names a meter twice, or one that cannot exist");
}

interface Identity {
  readonly customer: string;
  readonly per: Readonly<Record<string, string>>;
}

async function identify({ params, query: given, request, handler, clock }: ProxyCall): Promise<Identity | Refusal> {
  const { keyHeader, trustedCustomerHeader, timeoutMs } = given;
  const name = (keyHeader ?? trustedCustomerHeader) as string;
  const [value = "", ...others] = valuesOf(request.raw, name);
  // The service might believe another value than the one that pays.
  if (others.length > 0) return problem(400, "Bad Request", `The header ${name} must be given once.`);
  if (value === "") return problem(401, "Unauthorized", `The header ${name} is missing.`);
  if (keyHeader === undefined) {
    const customer = exactText(Buffer.from(value, "latin1"));
    return isSingle(customer) ? { customer, per: {} } : badValue("The customer");
  }
  const key = hashOfApiKey(name.toLowerCase() === "authorization" ? value.replace(/^Bearer +/i, "") : value);
  const found = findCustomer(handler, given.database, params.prefix, key).catch((error: unknown) => {
    if (!isNodeOutage(error)) throw error;
    return undefined;
  });
  const customer = await withTimeout(clock, timeoutMs, found);
  // Also with ifUnavailable=allow, because nobody could be billed.
  if (customer === undefined) return refusalOfPass({ verdict: "UNAVAILABLE", retryAfterMs: null, limits: [] });
  return customer === null ? problem(401, "Unauthorized", "The API key is not valid.") : { customer, per: { key } };
}

/** Node.js drops or joins repeated headers. Many frameworks also take `_` in a name for `-`. */
function valuesOf({ rawHeaders }: IncomingMessage, name: string): readonly string[] {
  const plain = (text: string): string => text.toLowerCase().replaceAll("_", "-");
  const isWanted = (text: string): boolean => text.length === name.length && plain(text) === plain(name);
  return rawHeaders.filter((_, at) => at % 2 === 1 && isWanted(rawHeaders[at - 1] as string));
}

/** nginx turns any status but 401 and 403 into 500, and drops the body. */
function refuse(reply: FastifyReply, { status, headers, body }: Refusal, isForNginx: boolean): string {
  void reply.status(isForNginx ? 403 : status).headers(headers);
  if (isForNginx) void reply.headers({ "Quipu-Status": status, "Quipu-Problem": body });
  return body;
}
