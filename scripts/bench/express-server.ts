/** The application of the group `middleware`: one route of Express behind one of three limiters. It prints its port. */
import type { AddressInfo } from "node:net";
import express, { type Request, type RequestHandler } from "express";
import { Redis } from "ioredis";
import { connect, expressLimiter } from "quipudb-client";
import { RateLimiterRedis, RateLimiterRes } from "rate-limiter-flexible";

const [kind, ...numbers] = process.argv.slice(2);
const [storePort = 0, tokensUsed = 0, size = 0] = numbers.map(Number);

const customerOf = (request: Request): string => request.get("x-customer") ?? "";
const apiKeyOf = (request: Request): string => request.get("x-api-key") ?? "";

async function quipuLimiter(port: number): Promise<RequestHandler> {
  const client = await connect(`quipu://127.0.0.1:${port}`);
  return expressLimiter<Request>(client.plans(), {
    customer: customerOf,
    use: { requests: 1, tokens: tokensUsed },
    per: (request) => ({ key: apiKeyOf(request) }),
    // A server that is still compiling may take longer than the default.
    timeoutMs: 30_000,
  });
}

/** The five limits as fixed windows. All calls of a turn go to Redis in one write, and the response has the same headers. */
function flexibleLimiter(port: number): RequestHandler {
  const storeClient = new Redis({ port, host: "127.0.0.1", enableAutoPipelining: true });
  const limits = [
    { name: "requests", duration: 60, cost: 1, keyOf: apiKeyOf },
    { name: "tokens", duration: 60, cost: tokensUsed, keyOf: apiKeyOf },
    { name: "session", duration: 5 * 3_600, cost: tokensUsed, keyOf: customerOf },
    { name: "monthly", duration: 30 * 86_400, cost: tokensUsed, keyOf: customerOf },
    { name: "daily", duration: 86_400, cost: tokensUsed, keyOf: customerOf },
  ].map(({ name, duration, cost, keyOf }) => {
    const limiter = new RateLimiterRedis({ storeClient, keyPrefix: name, points: size, duration });
    return { name, duration, consume: (request: Request) => limiter.consume(keyOf(request), cost) };
  });
  const policy = limits.map(({ name, duration }) => `"${name}";q=${size};w=${duration}`).join(", ");
  const item = ({ remainingPoints, msBeforeNext }: RateLimiterRes, at: number): string =>
    `"${limits[at]?.name}";r=${remainingPoints};t=${Math.ceil(msBeforeNext / 1_000)}`;
  return async (request, response, next) => {
    try {
      const results = await Promise.all(limits.map(({ consume }) => consume(request)));
      response.setHeader("RateLimit-Policy", policy).setHeader("RateLimit", results.map(item).join(", "));
    } catch (refusal) {
      if (!(refusal instanceof RateLimiterRes)) throw refusal;
      return void response.setHeader("Retry-After", Math.ceil(refusal.msBeforeNext / 1_000)).sendStatus(429);
    }
    next();
  };
}

const application = express();
if (kind === "quipu") application.use(await quipuLimiter(storePort));
if (kind === "flexible") application.use(flexibleLimiter(storePort));
application.get("/", (_request, response) => void response.json({ hello: "world" }));
const server = application.listen(0, "127.0.0.1", () => {
  process.stdout.write(`${(server.address() as AddressInfo).port}\n`);
});
// It ends with the benchmark, however that ends.
process.stdin.resume().on("end", () => process.exit(0));
