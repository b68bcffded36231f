/**
 * Group `outbox`: the delay between a transaction in PostgreSQL and the change of its counter, and the rows per second
 * that `quipu outbox` executes. It runs without and with a synchronous replica of the database.
 */
import path from "node:path";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import * as processes from "@quipu/processes";
import pg from "pg";
import { type Client, connect } from "quipudb-client";
import { type BenchOptions, print } from "../report.ts";

const program = path.resolve(import.meta.dirname, "../../../packages/server/bin/quipu");
const startTimeoutMs = 30_000;

const waitingRows = 100_000;
const counters = 1000;
const callers = 32;
const singleRows = 2000;
const secondsPerRun = 5;

export async function benchmarkOutbox({ scale }: BenchOptions): Promise<void> {
  print("\n### Commands in a table of PostgreSQL\n");
  print(
    `| database | latency of one row: median | 99 % | rows that have waited, per s | orders of ${callers} callers, per s |`,
  );
  print("|---|--:|--:|--:|--:|");
  for (const hasReplica of [false, true]) {
    const directory = new processes.TemporaryDirectory("bench");
    const postgres = await processes.startPostgres({ hasReplica });
    const address = `postgresql://postgres@127.0.0.1:${postgres.ports[0]}/postgres`;
    const pool = new pg.Pool({ connectionString: address, max: callers });
    const server = await ChildServer.start({ dataDirectory: directory.path, extraArguments: ["--log-level", "warn"] });
    const client = await connect(server.url);
    const words = ["outbox", address, "--create", "--endpoint", server.url];
    const runner = new processes.ServerProcess({ name: "quipu outbox", program, arguments: words });
    try {
      await runner.untilReady(() => runner.stdout.includes("is ready"), startTimeoutMs);
      await pool.query("CREATE TABLE orders (item integer, amount integer)");
      const latencies = await latenciesOf(pool, client, Math.round(singleRows * scale));
      const waiting = await waitingPerSecond(pool, Math.round(waitingRows * scale));
      const orders = await ordersPerSecond(pool, secondsPerRun * scale);
      const shown = [0.5, 0.99].map(
        (share) => `${(latencies[Math.floor(latencies.length * share)] ?? 0).toFixed(1)} ms`,
      );
      print(`| ${postgres.name} | ${shown.join(" | ")} | ${waiting.toFixed(0)} | ${orders.toFixed(0)} |`);
    } finally {
      await runner.stop("SIGTERM");
      await client.close();
      server.killNow();
      await pool.end();
      await postgres.stop();
      directory.remove();
    }
  }
}

/** Returns the sorted times in ms from the end of a transaction until a reader of events has the new value. */
async function latenciesOf(pool: pg.Pool, client: Client, count: number): Promise<readonly number[]> {
  const latencies: number[] = [];
  await client.counter("single").set(0n);
  let committedMs = 0;
  for await (const event of client.watch({ key: "single" })) {
    if (event.type !== "change") throw new Error("events are missing");
    // The first event only has the initial value.
    if (committedMs > 0) latencies.push(performance.now() - committedMs);
    if (latencies.length === count) break;
    await pool.query("INSERT INTO quipu_outbox (command) VALUES ('INCR single')");
    committedMs = performance.now();
  }
  return latencies.sort((one, other) => one - other);
}

/** Returns the rows per second at which a backlog is worked off, as after an outage. */
async function waitingPerSecond(pool: pg.Pool, count: number): Promise<number> {
  const insert = `INSERT INTO quipu_outbox (command) SELECT 'DECR stock:' || n % ${counters} FROM generate_series(1, ${count}) AS n`;
  await pool.query(insert);
  const startedMs = performance.now();
  await untilEmpty(pool);
  return (count / (performance.now() - startedMs)) * 1000;
}

/** Returns the orders per second, counting the time until the last counter has changed. */
async function ordersPerSecond(pool: pg.Pool, seconds: number): Promise<number> {
  // Opens all connections first: PostgreSQL starts a process for each.
  await Promise.all(Array.from({ length: callers }, () => pool.query("SELECT pg_sleep(1)")));
  const startedMs = performance.now();
  let orders = 0;
  const order = async (): Promise<void> => {
    while (performance.now() < startedMs + seconds * 1000) {
      const item = orders++ % counters;
      // One message with two statements is one transaction.
      await pool.query(
        `INSERT INTO orders VALUES (${item}, 1); INSERT INTO quipu_outbox (command) VALUES ('DECR stock:${item}')`,
      );
    }
  };
  await Promise.all(Array.from({ length: callers }, order));
  await untilEmpty(pool);
  return (orders / (performance.now() - startedMs)) * 1000;
}

async function untilEmpty(pool: pg.Pool): Promise<void> {
  for (;;) {
    const { rows } = await pool.query("SELECT FROM quipu_outbox LIMIT 1");
    if (rows.length === 0) return;
    await new Promise((resolve) => setTimeout(resolve, 5));
  }
}
