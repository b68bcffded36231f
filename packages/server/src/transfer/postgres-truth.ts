/** The result of a query in PostgreSQL: in the first column the names of counters, without their common prefix; in the second what they should be. */
import { encodeUtf8 } from "@quipu/protocol";
import { QuipuError } from "@quipu/core";
import pg from "pg";
import { integerOf } from "./entry.ts";
import { type TrueCount, type Truth, unusable } from "./truth.ts";

/** The server keeps the result, and sends so many rows at a time. */
const rowsPerFetch = 5000;

const connectTimeoutMs = 10_000;

const source = "the result of the query";

export function truthOfPostgres(address: string, query: string, prefix: string): Truth {
  return { rows: () => rowsOf(address, query.replace(/;\s*$/, ""), prefix) };
}

async function* rowsOf(address: string, query: string, prefix: string): AsyncGenerator<TrueCount, void, undefined> {
  const client = new pg.Client({
    connectionString: address,
    application_name: "quipu recount",
    connectionTimeoutMillis: connectTimeoutMs,
    // The query may take any time, so only TCP can tell that the server is gone.
    keepAlive: true,
    keepAliveInitialDelayMillis: connectTimeoutMs,
    // All values as text: `sum` returns a numeric, and JavaScript numbers are not exact.
    types: { getTypeParser: () => (text: unknown) => text },
  });
  // A lost connection also rejects the query in progress.
  client.on("error", () => undefined);
  try {
    await client.connect();
    // A mistaken query must not change anything.
    await client.query("BEGIN TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY");
    await client.query(`DECLARE quipu_recount NO SCROLL CURSOR FOR ${query}`);
    for (;;) {
      const fetch = { text: `FETCH ${rowsPerFetch} FROM quipu_recount`, rowMode: "array" as const };
      const { rows } = await client.query<(string | null)[]>(fetch);
      for (const row of rows) yield countOf(row, prefix);
      if (rows.length < rowsPerFetch) return;
    }
  } catch (cause) {
    if (cause instanceof QuipuError) throw cause;
    const why = cause instanceof Error ? cause.message : String(cause);
    throw new QuipuError("INVALID_CONFIGURATION", `PostgreSQL: ${why}`, { cause });
  } finally {
    await client.end();
  }
}

function countOf(row: readonly (string | null)[], prefix: string): TrueCount {
  const [name = null, value = null] = row;
  if (row.length !== 2) throw unusable(source, `it has ${row.length} columns instead of two, name and value`);
  if (name === null) throw unusable(source, "a name is null");
  if (prefix !== "" && name.startsWith(prefix)) {
    // With --mend, the counter that was meant would be set to 0.
    throw unusable(
      source,
      `it has ${name}, and --prefix puts another ${prefix} before it. Let the query return the rest of the name`,
    );
  }
  const key = prefix + name;
  // A numeric may be written 12.00.
  const integer = integerOf(encodeUtf8(value?.replace(/\.0+$/, "") ?? ""));
  if (integer === undefined) throw unusable(source, `the value of ${key} is ${value ?? "null"}, not a 64-bit integer`);
  return { key, value: integer };
}
