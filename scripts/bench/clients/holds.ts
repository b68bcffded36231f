/**
 * Clients for which each increment is a hold that is settled at once: two round trips, each acknowledged separately.
 * Redis uses two Lua scripts and PostgreSQL two statements, as applications would write them by hand: check what is
 * available, store the hold with its expiry, and settle it.
 */
import { Redis } from "ioredis";
import { Pool } from "pg";
import { changing, type CountingClient } from "./counting-client.ts";

const holdMs = 600_000;
const valueMax = 1_000_000_000;
/** More connections were not faster on two cores. */
const connectionsMax = 32;

let lastHold = 0;
const newId = (): string => `${process.pid}-${Date.now().toString(36)}-${(lastHold += 1)}`;

/**
 * Opens a client for holds in Quipu. Its rule has the prefix "holds", because the benchmark's keys begin with the name
 * of the client.
 */
export async function openQuipuHolds(ports: readonly number[]): Promise<CountingClient> {
  const redis = new Redis({ port: ports[0] ?? 0, host: "127.0.0.1", enableAutoPipelining: true });
  await redis.call("Q.RULE", "SET", "holds", "MAX", valueMax);
  return {
    increment: (key) =>
      changing(async () => {
        // Like the SDK, use a hash tag to put the hold in the shard of its counter.
        const id = `{${key}}${newId()}`;
        await redis.call("Q.HOLD", id, holdMs, "ADD", key, 1);
        await redis.call("Q.SETTLE", id);
      }),
    read: async (keys) => (await redis.mget(...keys)).map((text) => BigInt(text ?? "0")),
    close: () => redis.quit(),
  };
}

const redisHold = `
  local value = tonumber(redis.call("HGET", KEYS[1], "value") or "0")
  local held = tonumber(redis.call("HGET", KEYS[1], "held") or "0")
  if value + held + tonumber(ARGV[2]) > tonumber(ARGV[3]) then return redis.error_reply("OUTOFBOUNDS") end
  if redis.call("HSETNX", KEYS[2], ARGV[1], ARGV[2]) == 0 then return 0 end
  redis.call("HINCRBY", KEYS[1], "held", ARGV[2])
  redis.call("ZADD", KEYS[3], ARGV[4], ARGV[1])
  return 1`;
const redisSettle = `
  local amount = redis.call("HGET", KEYS[2], ARGV[1])
  if not amount then return redis.error_reply("NOHOLD") end
  redis.call("HDEL", KEYS[2], ARGV[1])
  redis.call("ZREM", KEYS[3], ARGV[1])
  redis.call("HINCRBY", KEYS[1], "held", -amount)
  return redis.call("HINCRBY", KEYS[1], "value", amount)`;

export function openRedisHolds(ports: readonly number[]): CountingClient {
  const redis = new Redis({ port: ports[0] ?? 0, host: "127.0.0.1", enableAutoPipelining: true });
  const keysOf = (key: string): readonly [string, string, string] => [key, `${key}:holds`, `${key}:ends`];
  const shaOf = Promise.all([redis.script("LOAD", redisHold), redis.script("LOAD", redisSettle)]);
  return {
    increment: (key) =>
      changing(async () => {
        const [hold, settle] = (await shaOf) as [string, string];
        const id = newId();
        await redis.evalsha(hold, 3, ...keysOf(key), id, 1, valueMax, Date.now() + holdMs);
        await redis.evalsha(settle, 3, ...keysOf(key), id);
      }),
    read: async (keys) => {
      const values = await Promise.all(keys.map((key) => redis.hget(key, "value")));
      return values.map((text) => BigInt(text ?? "0"));
    },
    close: () => redis.quit(),
  };
}

const schema = `
  CREATE TABLE IF NOT EXISTS stock (name text PRIMARY KEY, value bigint NOT NULL DEFAULT 0, held bigint NOT NULL DEFAULT 0);
  CREATE TABLE IF NOT EXISTS hold (id text PRIMARY KEY, name text NOT NULL, amount bigint NOT NULL, ends timestamptz NOT NULL);`;
const postgresHold = `
  WITH taken AS (UPDATE stock SET held = held + 1 WHERE name = $1 AND value + held + 1 <= ${valueMax} RETURNING name)
  INSERT INTO hold SELECT $2, name, 1, now() + interval '10 minutes' FROM taken RETURNING id`;
const postgresSettle = `
  WITH ended AS (DELETE FROM hold WHERE id = $1 RETURNING name, amount)
  UPDATE stock SET value = value + amount, held = held - amount FROM ended WHERE stock.name = ended.name RETURNING value`;

export async function openPostgresHolds(ports: readonly number[]): Promise<CountingClient> {
  const pool = new Pool({ host: "127.0.0.1", port: ports[0] ?? 0, user: "postgres", max: connectionsMax });
  await pool.query(schema);
  const run = async (name: string, text: string, values: readonly string[]): Promise<void> => {
    const { rowCount } = await pool.query({ name, text, values: [...values] });
    if (rowCount !== 1) throw new Error(`${name} changed ${rowCount} rows`);
  };
  return {
    increment: (key) =>
      changing(async () => {
        const id = newId();
        await run("hold", postgresHold, [key, id]);
        await run("settle", postgresSettle, [id]);
      }),
    /** Creates the rows too: the load reads all counters before it begins. */
    read: async (keys) => {
      await pool.query("INSERT INTO stock SELECT unnest($1::text[]) ON CONFLICT DO NOTHING", [keys]);
      const { rows } = await pool.query<{ readonly name: string; readonly value: string }>(
        "SELECT name, value::text FROM stock WHERE name = ANY($1)",
        [keys],
      );
      const values = new Map(rows.map(({ name, value }) => [name, BigInt(value)]));
      return keys.map((key) => values.get(key) ?? 0n);
    },
    close: () => pool.end(),
  };
}
