/** The peer of the group `leases`: three limiters of rate-limiter-flexible, on the Redis whose port is the argument. */
import { serveLoad } from "@quipu/examples/leases/load";
import { Redis } from "ioredis";
import { RateLimiterRedis } from "rate-limiter-flexible";

const storeClient = new Redis({ port: Number(process.argv[2]), host: "127.0.0.1", enableAutoPipelining: true });
const limiters = [1, 86_400, 365 * 86_400].map(
  (duration) => new RateLimiterRedis({ storeClient, keyPrefix: String(duration), points: 1e15, duration }),
);
await serveLoad(async (customer) => {
  await Promise.all(limiters.map((limiter) => limiter.consume(customer)));
  return { allowed: true };
});
storeClient.disconnect();
