/** Groups `scripts` and `sorted-sets`: rate limiters in Lua and their memory, on a single Quipu server and on redis. */
import { setTimeout as sleep } from "node:timers/promises";
import { askRedis } from "@quipu/processes";
import { fill, sixteenByteKey } from "../fill.ts";
import { interleaved } from "../pairs.ts";
import { residentMegabytes } from "../process-usage.ts";
import { heading, print, row } from "../report.ts";
import { rate, requestsOf, type SingleServers } from "./single-servers.ts";

/** Works like the rate limiters on npm: counts, sets the expiry of a new window, and replies with both. */
const fixedWindow =
  "local n = redis.call('INCRBY', KEYS[1], ARGV[1]) local ttl = redis.call('PTTL', KEYS[1]) " +
  "if ttl < 0 then redis.call('EXPIRE', KEYS[1], ARGV[2]) ttl = 1000 * ARGV[2] end return {n, ttl}";

/** Drops the calls that have left the window, counts the others, and adds this one if there is room. */
const slidingWindow =
  "local t = redis.call('TIME') local now = t[1] * 1000 + math.floor(t[2] / 1000) " +
  "redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, now - ARGV[2]) local n = redis.call('ZCARD', KEYS[1]) " +
  "if n >= tonumber(ARGV[1]) then return {0, n} end " +
  "redis.call('ZADD', KEYS[1], now, ARGV[3]) redis.call('PEXPIRE', KEYS[1], ARGV[2]) return {1, n + 1}";

const limiters = [
  { name: "fixed window", source: fixedWindow, words: ["limit:__rand_int__", "1", "60"], target: "0.7" },
  {
    name: "sliding window",
    source: slidingWindow,
    words: ["calls:__rand_int__", "100", "30000", "id:__rand_int__"],
    target: "0.5",
  },
] as const;

export async function benchmarkScripts({ quipu, redis, pairs, scale }: SingleServers): Promise<void> {
  heading("redis-benchmark -c 50 EVALSHA", "redis");
  for (const { name, source, words, target } of limiters) {
    for (const depth of [1, 16]) {
      const load = async (port: number): Promise<number> => {
        const [, hash = ""] = (await askRedis(port, `SCRIPT LOAD "${source}"`)).split("\r\n");
        const size = ["-c", "50", "-P", String(depth), "-n", requestsOf(depth, scale * 0.5), "-r", "100000"];
        return rate(port, [...size, "EVALSHA", hash, "1", ...words]);
      };
      const summary = await interleaved(
        pairs,
        () => load(quipu.port),
        () => load(redis.port),
      );
      row(`${name} in Lua, -P ${depth}, 100,000 keys`, summary, target);
    }
  }
}

/** Measures the growth of each process from one million sliding windows to two, so that its buffers do not count. */
export async function benchmarkSortedSets({ quipu, redis, scale }: SingleServers): Promise<void> {
  const count = 1_000_000 * scale;
  const calls = Array.from({ length: 10 }, (_, at) => 1_800_000_000_000 + at)
    .map((ms) => `${ms} ${ms}-a1`)
    .join(" ");
  const bytes: number[] = [];
  for (const { port, pid } of [quipu, redis]) {
    const filled = async (first: number): Promise<number> => {
      await fill(port, count, (at) => `ZADD ${sixteenByteKey(first + at)} ${calls}\r\n`);
      await fill(port, count, (at) => `EXPIRE ${sixteenByteKey(first + at)} 3600\r\n`);
      await sleep(10_000 * scale);
      return 1e6 * (await residentMegabytes(pid));
    };
    const before = await filled(0);
    bytes.push(Math.round(((await filled(count)) - before) / count));
  }
  const [ours = 0, theirs = 0] = bytes;
  print("\n### Resident memory of a sorted set with ten 16-byte members and a TTL\n");
  print(`Quipu ${ours} bytes, Redis ${theirs} bytes: ${(ours / theirs).toFixed(2)} × (goal: at most 2).`);
}
