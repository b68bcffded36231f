/** Group `scripts`: a rate limiter in Lua, on a single Quipu server and on redis. */
import { askRedis } from "@quipu/processes";
import { interleaved } from "../pairs.ts";
import { heading, row } from "../report.ts";
import { rate, requestsOf, type SingleServers } from "./single-servers.ts";

/** Works like the rate limiters on npm: counts, sets the expiry of a new window, and replies with both. */
const limiter =
  "local n = redis.call('INCRBY', KEYS[1], ARGV[1]) local ttl = redis.call('PTTL', KEYS[1]) " +
  "if ttl < 0 then redis.call('EXPIRE', KEYS[1], ARGV[2]) ttl = 1000 * ARGV[2] end return {n, ttl}";

export async function benchmarkScripts({ quipu, redis, pairs, scale }: SingleServers): Promise<void> {
  heading("redis-benchmark -c 50 EVALSHA", "redis");
  const load = async (port: number, arguments_: readonly string[]): Promise<number> => {
    const [, hash = ""] = (await askRedis(port, `SCRIPT LOAD "${limiter}"`)).split("\r\n");
    return rate(port, ["-c", "50", ...arguments_, "EVALSHA", hash, "1", "limit:__rand_int__", "1", "60"]);
  };
  const targets: Readonly<Record<number, string>> = { 1: "0.3", 16: "0.3" };
  for (const depth of [1, 16]) {
    const arguments_ = ["-P", String(depth), "-n", requestsOf(depth, scale * 0.5), "-r", "100000"];
    const summary = await interleaved(
      pairs,
      () => load(quipu.port, arguments_),
      () => load(redis.port, arguments_),
    );
    row(`rate limiter in Lua, -P ${depth}, 100,000 keys`, summary, targets[depth] ?? "");
  }
}
