/** One process of an application in JavaScript: see ../libraries.deep.test.ts. */
import { text } from "node:stream/consumers";
import Bottleneck from "bottleneck";
import { Redis } from "ioredis";
import { Semaphore } from "redis-semaphore";
import { IORedisRateLimiter } from "rolling-rate-limiter";

type Attempt = () => Promise<boolean>;

const [job = "", ...numbers] = process.argv.slice(2);
const [port = 0, attempts = 0, limit = 0] = numbers.map(Number);
const client = new Redis(port, "127.0.0.1");
const hourMs = 3_600_000;

/** Does some work. Returns true if at most one other did it at the same time. */
async function isOneOfTwo(): Promise<boolean> {
  const inside = await client.incr(`${job}:inside`);
  await client.decr(`${job}:inside`);
  return inside <= 2;
}

async function bottleneck(options: Bottleneck.ConstructorOptions): Promise<Bottleneck> {
  const connection = new Bottleneck.IORedisConnection({ client });
  const limiter = new Bottleneck({ id: job, connection, clientTimeout: hourMs, ...options });
  limiter.on("error", (error: Error) => {
    console.error(error);
    process.exit(1);
  });
  await limiter.ready();
  return limiter;
}

async function prepare(): Promise<Attempt> {
  switch (job) {
    case "bottleneck": {
      const limiter = await bottleneck({ reservoir: 0 });
      return async () => {
        // The job waits for a published message. It passes if a permit was added for it before it ran.
        const passes = limiter.schedule(async () => (await client.decr(`${job}:permits`)) >= 0);
        await new Promise((resolve) => limiter.once("queued", resolve));
        await client.incr(`${job}:permits`);
        const permits = await limiter.incrementReservoir(1);
        return (await passes) && permits > 0;
      };
    }
    case "{bottleneck}": {
      const limiter = await bottleneck({ maxConcurrent: 2 });
      return () => limiter.schedule(isOneOfTwo);
    }
    case "rolling": {
      // Its types describe an older version of ioredis.
      const limiter = new IORedisRateLimiter({
        client: client as never,
        namespace: job,
        interval: hourMs,
        maxInInterval: limit,
      });
      return async () => !(await limiter.limit("customer"));
    }
    case "semaphore:keep":
      return () =>
        new Semaphore(client, job, limit, {
          lockTimeout: hourMs,
          acquireAttemptsLimit: 1,
          retryInterval: 1,
        }).tryAcquire();
    case "semaphore:release":
      return async () => {
        const semaphore = new Semaphore(client, job, 2, { lockTimeout: hourMs, acquireTimeout: hourMs });
        await semaphore.acquire();
        const passes = await isOneOfTwo();
        await semaphore.release();
        return passes;
      };
    default:
      throw new Error(`there is no job ${job}`);
  }
}

const attempt = await prepare();
console.log("ready");
await text(process.stdin);
let passed = 0;
for (let count = 0; count < attempts; count++) if (await attempt()) passed++;
// The libraries have timers and connections of their own.
process.stdout.write(`${passed}\n`, () => process.exit());
