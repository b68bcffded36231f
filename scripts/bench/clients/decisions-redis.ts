/**
 * The decisions of decisions.ts as Lua scripts. For speed, a customer is one hash and an API key one expiring string, so a
 * script makes few calls. They keep no closed periods and no list of grants, and the task that would release the jobs in the
 * sorted set does not run.
 */
import { randomUUID } from "node:crypto";
import { Redis } from "ioredis";
import { fill } from "../fill.ts";
import { apiKeyOf, customerOf, type DecisionClient, estimate, sessionMs, sizes, tokensUsed } from "./decisions.ts";

const { requestsPerMinute, tokensPerMinute, plenty, running } = sizes;

// KEYS: customer, API key, request, ends of jobs. ARGV[1] is the time, and ARGV[2] the month.
const readCustomer = `
  local now = tonumber(ARGV[1])
  local c = redis.call("HMGET", KEYS[1], "plan", "s", "se", "d", "de", "m", "me", "p", "c", "h", "r")
  if c[1] ~= "pro" then return redis.error_reply("NOPLAN") end
  local session, sessionEnd, day, dayEnd = tonumber(c[2]) or 0, tonumber(c[3]) or 0, tonumber(c[4]) or 0, tonumber(c[5]) or 0
  local month, paid, credit = tonumber(c[6]) or 0, tonumber(c[8]) or 0, tonumber(c[9]) or 0
  local held, running = tonumber(c[10]) or 0, tonumber(c[11]) or 0
  if sessionEnd <= now then session, sessionEnd = 0, now + ${sessionMs} end
  if dayEnd <= now then day, dayEnd = 0, now - now % 86400000 + 86400000 end
  if c[7] ~= ARGV[2] then month, paid = 0, 0 end
  local requests, tokens, rates = 0, 0, redis.call("GET", KEYS[2])
  if rates then
    local at
    requests, tokens, at = struct.unpack("ddd", rates)
    requests = math.max(0, requests - (now - at) * ${requestsPerMinute / 60_000})
    tokens = math.max(0, tokens - (now - at) * ${tokensPerMinute / 60_000})
  end`;

const writeRates = `
  local requestsMs, tokensMs = math.ceil(requests / ${requestsPerMinute / 60_000}), math.ceil(tokens / ${tokensPerMinute / 60_000})
  redis.call("SET", KEYS[2], struct.pack("ddd", requests, tokens, now), "PX", math.max(1, requestsMs, tokensMs))`;

const book = `
  local included = math.max(0, math.min(n, ${plenty} - month))
  session, month, paid, credit = session + n, month + included, paid + n - included, credit - n + included`;

const answer = (fifth: string): string =>
  `return {1, ${plenty} - requests, requestsMs, ${plenty} - tokens, tokensMs, ${plenty} - session - held, sessionEnd - now, ${plenty} - month - held, credit, ${fifth}}`;

const judge = (fifth: string): string => `
  local n = tonumber(ARGV[3])
  if requests + 1 > ${plenty} or tokens + n > ${plenty} or session + held + n > ${plenty} or ${fifth}
    or credit < 0 or month + held + n > ${plenty} + credit then return {0} end`;

export const decide = `${readCustomer}${judge(`day + n > ${plenty}`)}
  if not redis.call("SET", KEYS[3], 0, "NX", "EX", 3600) then return {1} end
  requests, tokens, day = requests + 1, tokens + n, day + n${book}${writeRates}
  redis.call("HSET", KEYS[1], "s", session, "se", sessionEnd, "d", day, "de", dayEnd, "m", month, "me", ARGV[2], "p", paid, "c", credit)
  ${answer(`${plenty} - day, dayEnd - now`)}`;

const admit = `${readCustomer}${judge(`running >= ${running}`)}
  if not redis.call("SET", KEYS[3], ARGV[3] .. " " .. ARGV[1], "NX") then return {1} end
  requests, tokens, held, running = requests + 1, tokens + n, held + n, running + 1${writeRates}
  redis.call("HSET", KEYS[1], "s", session, "se", sessionEnd, "h", held, "r", running)
  redis.call("ZADD", KEYS[4], now + 10000, KEYS[3])
  ${answer(`${running} - running`)}`;

const finish = `
  local estimate, since = string.match(redis.call("SET", KEYS[3], 0, "EX", 3600, "GET") or "", "(%d+) (%d+)")
  if not estimate then return {1} end${readCustomer}
  local n = tonumber(ARGV[3])
  local unused = estimate - n
  if unused > 0 then unused = math.max(0, unused - (now - since) * ${tokensPerMinute / 60_000}) end
  tokens, held, running = math.max(0, tokens - unused), held - estimate, running - 1${book}${writeRates}
  redis.call("HSET", KEYS[1], "s", session, "se", sessionEnd, "m", month, "me", ARGV[2], "p", paid, "c", credit, "h", held, "r", running)
  redis.call("ZREM", KEYS[4], KEYS[3])
  ${answer(`${running} - running`)}`;

const sumBilled = `
  local sum = 0
  for at = 0, ARGV[1] - 1 do
    local c = redis.call("HMGET", "api:{c" .. at .. "}", "m", "p")
    sum = sum + (c[1] or 0) + (c[2] or 0)
  end
  return sum`;

export interface RedisDecisionClient extends DecisionClient {
  /** Gives each customer usage under all five limits, and returns the bytes that its keys take, without any id. */
  bytesOfCustomer(tokens: number): Promise<number>;
}

/** With replicas, each batch of calls ends with one `WAIT 1`. */
export async function openRedisDecisions(ports: readonly number[], count: number): Promise<RedisDecisionClient> {
  const port = ports[0] as number;
  const redis = new Redis({ port, host: "127.0.0.1", enableAutoPipelining: true });
  const usedBytes = async (): Promise<number> => Number(/used_memory:(\d+)/.exec(await redis.info("memory"))?.[1]);
  const emptyBytes = await usedBytes();
  await fill(port, count, (at) => `HSET api:{${customerOf(at)}} plan pro\r\n`);
  const [decideSha = "", admitSha = "", finishSha = ""] = (await Promise.all(
    [decide, admit, finish].map((script) => redis.script("LOAD", script)),
  )) as string[];
  const month = new Date().toISOString().slice(0, 7);
  let replicated: Promise<unknown> | undefined;
  /** The calls of one turn go out together, with the WAIT after the last of them. */
  const replicate = (): Promise<unknown> =>
    (replicated ??= new Promise((resolve) => process.nextTick(resolve)).then(() => {
      replicated = undefined;
      return redis.wait(1, 0);
    }));
  const call = async (sha: string, customer: number, id: string, tokens: number): Promise<void> => {
    const name = `api:{${customerOf(customer)}}`;
    const keys = [name, `${name}:${apiKeyOf(customer)}`, `${name}:${id}`, "ends"];
    const reply = redis.evalsha(sha, keys.length, ...keys, Date.now(), month, tokens);
    if (ports.length > 1) await replicate();
    if (((await reply) as number[])[0] !== 1) throw new Error(`customer ${customer} was refused`);
  };
  return {
    decide: (customer) => call(decideSha, customer, randomUUID(), tokensUsed),
    async runJob(customer) {
      const id = randomUUID();
      await call(admitSha, customer, id, estimate);
      await call(finishSha, customer, id, tokensUsed);
    },
    async bytesOfCustomer(tokens) {
      for (let first = 0; first < count; first += 1_000) {
        const some = Array.from({ length: Math.min(1_000, count - first) }, (_, at) => first + at);
        await Promise.all(some.map((customer) => call(decideSha, customer, "id", tokens)));
        await redis.del(some.map((customer) => `api:{${customerOf(customer)}}:id`));
      }
      return ((await usedBytes()) - emptyBytes) / count;
    },
    billed: async () => Number(await redis.eval(sumBilled, 0, count)),
    close: () => redis.quit(),
  };
}
