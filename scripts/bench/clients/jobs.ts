/**
 * Clients for metered jobs. A job holds an estimate of its customer's credit and of the daily limits of key, team and
 * organisation, and then settles what it has used: two round trips, each acknowledged separately.
 */
import { randomUUID } from "node:crypto";
import { Redis } from "ioredis";
import { Pool } from "pg";
import { connect } from "quipudb-client";
import { fill } from "../fill.ts";
import { quipuAddress } from "../peers/quipu-cluster.ts";

export interface JobClient {
  run(customer: number): Promise<void>;
  /** Returns the sum that the organisations have used today. */
  used(): Promise<number>;
  close(): Promise<unknown>;
}

export interface Customers {
  readonly count: number;
  /** True if all keys of an organisation have its hash tag. */
  readonly isTagged: boolean;
}

const holdMs = 600_000;
const estimate = 200;
export const usedByJob = 137;
const plenty = 1_000_000_000;
const perOrganisation = 100;

type JobKeys = readonly [credit: string, key: string, team: string, organisation: string];

function keysOf({ isTagged }: Customers, customer: number): JobKeys {
  const number = Math.floor(customer / perOrganisation);
  const of = isTagged ? `{${number}}` : `${number}`;
  return [`credit:${of}:${customer}`, `use:${of}:k${customer}`, `use:${of}:t${Math.floor(customer / 10)}`, `use:${of}`];
}

async function usedOf(customers: Customers, read: (key: string) => Promise<unknown>): Promise<number> {
  const length = Math.ceil(customers.count / perOrganisation);
  const values = await Promise.all(Array.from({ length }, (_, at) => read(keysOf(customers, at * perOrganisation)[3])));
  return values.reduce((sum: number, value) => sum + Number(value), 0);
}

export interface QuipuJobClient extends JobClient {
  /** Like `run`, with one hold for each counter. That is not atomic, and so needs no transaction over shards. */
  readonly runSeparately: (customer: number) => Promise<void>;
  /** Like `run`, with one more limit, which all customers share. */
  readonly runWithSharedLimit: (customer: number) => Promise<void>;
}

/** Gives each customer a grant and a limit of its own. */
export async function openQuipuJobs(ports: readonly number[], customers: Customers): Promise<QuipuJobClient> {
  const port = ports[0] as number;
  const from = new Date().toISOString().slice(0, 16);
  for (const rule of ["credit: MIN 0", `use: MAX ${plenty} EVERY day FROM ${from}`])
    await fill(port, 1, () => `Q.RULE SET ${rule}\r\n`);
  const expiresAtMs = Date.now() + 86_400_000;
  await fill(
    port,
    customers.count,
    (at) => `Q.GRANT ${keysOf(customers, at)[0]} pay-${at} ${plenty} EXPIRES ${expiresAtMs}\r\n`,
    3,
  );
  await fill(port, customers.count, (at) => `Q.BOUND ${keysOf(customers, at)[1]} MAX ${plenty - at}\r\n`, 5);
  const client = await connect(quipuAddress(ports));
  const run = async (customer: number, shared?: string): Promise<void> => {
    const [credit, key, team, organisation] = keysOf(customers, customer);
    const amountsOf = (n: number): Record<string, number> => ({
      [credit]: -n,
      [key]: n,
      [team]: n,
      [organisation]: n,
      ...(shared !== undefined && { [shared]: n }),
    });
    const hold = await client.hold(amountsOf(estimate), { forMs: holdMs });
    await hold.settle(amountsOf(usedByJob));
  };
  return {
    run: (customer) => run(customer),
    runWithSharedLimit: (customer) => run(customer, "use:all"),
    async runSeparately(customer) {
      const keys = keysOf(customers, customer);
      const amountOf = (at: number, n: number): Record<string, number> => ({ [keys[at] as string]: at === 0 ? -n : n });
      const holds = await Promise.all(keys.map((_, at) => client.hold(amountOf(at, estimate), { forMs: holdMs })));
      await Promise.all(holds.map((hold, at) => hold.settle(amountOf(at, usedByJob))));
    },
    used: () => usedOf(customers, (key) => client.counter(key).get()),
    close: () => client.close(),
  };
}

// Each counter is a hash with what is used, what is held, and its own limit. The credit has one end, and no list of grants.
// The sorted set is for the task that releases expired holds, which does not run here.
const redisHold = `
  if redis.call("EXISTS", KEYS[5]) == 1 then return redis.error_reply("HOLDENDED") end
  for at = 1, 4 do
    local c = redis.call("HMGET", KEYS[at], "used", "held", "max")
    if (c[1] or 0) + (c[2] or 0) + ARGV[1] > tonumber(c[3] or ARGV[2]) then return redis.error_reply("OUTOFBOUNDS") end
  end
  for at = 1, 4 do redis.call("HINCRBY", KEYS[at], "held", ARGV[1]) end
  redis.call("SET", KEYS[5], ARGV[1])
  return redis.call("ZADD", KEYS[6], ARGV[3], KEYS[5])`;
const redisSettle = `
  local held = tonumber(redis.call("GET", KEYS[5]))
  if not held then return redis.error_reply("NOHOLD") end
  redis.call("SET", KEYS[5], "settled", "EX", 3600)
  redis.call("ZREM", KEYS[6], KEYS[5])
  local values = {}
  for at = 1, 4 do
    redis.call("HINCRBY", KEYS[at], "held", -held)
    values[at] = redis.call("HINCRBY", KEYS[at], "used", ARGV[1])
  end
  return values`;

export async function openRedisJobs(ports: readonly number[], customers: Customers): Promise<JobClient> {
  const port = ports[0] as number;
  for (const kind of [0, 1])
    await fill(port, customers.count, (at) => `HSET ${keysOf(customers, at)[kind]} max ${plenty - at}\r\n`);
  const redis = new Redis({ port, host: "127.0.0.1", enableAutoPipelining: true });
  const hold = (await redis.script("LOAD", redisHold)) as string;
  const settle = (await redis.script("LOAD", redisSettle)) as string;
  return {
    async run(customer) {
      const counters = keysOf(customers, customer);
      const keys = [...counters, `${counters[0]}:${randomUUID()}`, "ends"];
      await redis.evalsha(hold, keys.length, ...keys, estimate, plenty, Date.now() + holdMs);
      await redis.evalsha(settle, keys.length, ...keys, usedByJob);
    },
    used: () => usedOf(customers, (key) => redis.hget(key, "used")),
    close: () => redis.quit(),
  };
}

// The check constraint refuses a hold above a limit. Rows are locked in one order, so jobs do not deadlock.
const postgresSchema = `
  CREATE TABLE budget (
    name text PRIMARY KEY, used bigint NOT NULL DEFAULT 0, held bigint NOT NULL DEFAULT 0, max bigint NOT NULL,
    CHECK (used + held <= max)
  ) WITH (fillfactor = 70);
  CREATE TABLE job (id uuid PRIMARY KEY, names text[] NOT NULL, amount bigint NOT NULL, ends_at timestamptz NOT NULL)`;
const lockedInOrder = "name IN (SELECT name FROM budget WHERE name = ANY($2) ORDER BY name FOR UPDATE)";
const postgresHold = `
  WITH made AS (INSERT INTO job VALUES ($1, $2, $3, now() + interval '${holdMs} ms'))
  UPDATE budget SET held = held + $3 WHERE ${lockedInOrder}`;
const postgresSettle = `
  WITH ended AS (DELETE FROM job WHERE id = $1 RETURNING amount)
  UPDATE budget SET held = held - amount, used = used + $3 FROM ended WHERE ${lockedInOrder} RETURNING used`;

/** One statement for the hold and one for the settlement, over a pool of connections. */
export async function openPostgresJobs(ports: readonly number[], customers: Customers): Promise<JobClient> {
  const pool = new Pool({ host: "127.0.0.1", port: ports[0] ?? 0, user: "postgres", max: 32 });
  const names = new Set(Array.from({ length: customers.count }, (_, at) => keysOf(customers, at)).flat());
  await pool.query(postgresSchema);
  await pool.query("INSERT INTO budget (name, max) SELECT unnest($1::text[]), $2", [[...names], plenty]);
  await pool.query("VACUUM ANALYZE budget");
  const read = async (name: string): Promise<unknown> =>
    (await pool.query<{ readonly used: string }>("SELECT used FROM budget WHERE name = $1", [name])).rows[0]?.used;
  return {
    async run(customer) {
      const job = [randomUUID(), keysOf(customers, customer)];
      await pool.query({ name: "hold", text: postgresHold, values: [...job, estimate] });
      await pool.query({ name: "settle", text: postgresSettle, values: [...job, usedByJob] });
    },
    used: () => usedOf(customers, read),
    close: () => pool.end(),
  };
}
