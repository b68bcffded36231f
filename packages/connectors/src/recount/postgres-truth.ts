/**
 * Reads the true counts from a PostgreSQL query. Its first column has the names of counters without their common
 * prefix, and the second their correct values.
 */
import pg from "pg";
import { invalidConfiguration, messageOf, QuipuError } from "@quipu/core";
import type { Connection } from "@quipu/log-postgresql";
import { encodeUtf8 } from "@quipu/protocol";
import { isWord } from "@quipu/state/redis";
import { integerOf } from "../import-export/entry.ts";
import { wordsOf } from "../outbox/command-words.ts";
import { postgresConnector } from "../outbox/postgres-connector.ts";
import { accessOf } from "../outbox/waves.ts";
import { type Pending, type TrueCount, type Truth, unusable } from "./truth.ts";

/** The number of rows fetched from the server's cursor at a time. */
const rowsPerFetch = 5000;

const source = "the result of the query";

export function truthOfPostgres(address: string, query: string, prefix: string): Truth {
  // Read all values as text: `sum` returns a numeric, and JavaScript numbers are not exact.
  const types = { getTypeParser: () => (text: unknown) => text };
  const connect = postgresConnector(address, { name: "quipu recount", types });
  const recount: Recount = { connect, query: query.replace(/;\s*$/, ""), prefix, tables: undefined };
  return { rows: (onPending) => rowsOf(recount, onPending) };
}

interface Recount {
  readonly connect: () => Promise<Connection>;
  readonly query: string;
  readonly prefix: string;
  /** The oids of the tables that the query reads, as an SQL array. Known after the first reading. */
  tables: string | undefined;
}

async function* rowsOf(
  recount: Recount,
  onPending: ((pending: Pending) => void) | undefined,
): AsyncGenerator<TrueCount, void, undefined> {
  const { connect, query, prefix, tables } = recount;
  const client = await connect();
  try {
    // Find the open writers before the snapshot, because a transaction that commits during the query is not in it.
    const writers = tables === undefined ? undefined : await openWriters(client, tables);
    // A mistaken query must not change anything.
    await client.query("BEGIN TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY");
    // With this setting, a policy that would hide rows causes an error.
    await client.query("SET LOCAL row_security = off");
    await client.query(`DECLARE quipu_recount NO SCROLL CURSOR FOR ${query}`);
    for (;;) {
      const fetch = { text: `FETCH ${rowsPerFetch} FROM quipu_recount`, rowMode: "array" as const };
      const { rows } = await client.query<(string | null)[]>(fetch);
      for (const row of rows) yield countOf(row, prefix);
      if (rows.length < rowsPerFetch) break;
    }
    if (onPending === undefined) return;
    // Find the tables only now, because a function in the query locks its tables when it runs.
    recount.tables = await tablesRead(client);
    await requireCurrent(client, recount.tables);
    for (const pending of writers ?? (await openWriters(client, recount.tables))) onPending(pending);
    for (const pending of await unfinishedCommands(client)) onPending(pending);
  } catch (cause) {
    if (cause instanceof QuipuError) throw cause;
    const why = messageOf(cause);
    // Match the routine, because the text depends on the language of the server.
    const isHidden = cause instanceof pg.DatabaseError && cause.routine === "check_enable_rls";
    const hint = isHidden ? ". A recount needs all rows: use a role with BYPASSRLS, or the table's owner" : "";
    throw invalidConfiguration(`PostgreSQL: ${why}${hint}`, cause);
  } finally {
    client.close();
  }
}

/** Returns the tables that the query has read. PostgreSQL keeps a lock on each until the transaction ends. */
async function tablesRead(client: pg.Client): Promise<string> {
  const { rows } = await client.query<{ readonly relation: string }>(
    "SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'relation'",
  );
  return `'{${rows.map(({ relation }) => relation).join()}}'::oid[]`;
}

/**
 * Refuses a query that reads a copy, whose lag is unlimited and cannot be measured reliably. A foreign table may lead
 * to a copy, and hides its writers.
 */
async function requireCurrent(client: pg.Client, tables: string): Promise<void> {
  const { rows } = await client.query<{ readonly why: string }>(`
SELECT 'this server is a standby' AS why WHERE pg_is_in_recovery()
UNION ALL SELECT srrelid::regclass || ' is a logical replica' FROM pg_subscription_rel WHERE srrelid = ANY (${tables})
UNION ALL SELECT oid::regclass || ' is a materialized view' FROM pg_class WHERE relkind = 'm' AND oid = ANY (${tables})
UNION ALL SELECT oid::regclass || ' is a foreign table' FROM pg_class WHERE relkind = 'f' AND oid = ANY (${tables})`);
  const [copy] = rows;
  if (copy === undefined) return;
  const text = `${copy.why}, so it may be missing recent rows, and nothing was repaired. For --repair, query the original tables on the primary`;
  throw invalidConfiguration(text);
}

/**
 * Returns the open transactions, including prepared ones, that write to the tables of the query. Their application may
 * have counted already.
 */
async function openWriters(client: pg.Client, tables: string): Promise<readonly Pending[]> {
  const { rows } = await client.query<{ readonly id: string; readonly pid: string | null; readonly name: string }>(`
SELECT virtualtransaction AS id, pid, relation::regclass AS name FROM pg_locks
WHERE mode = 'RowExclusiveLock' AND relation = ANY (${tables}) AND relation IN (SELECT oid FROM pg_class WHERE relkind IN ('r', 'p'))
  AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
  AND virtualtransaction IN (SELECT virtualtransaction FROM pg_locks WHERE locktype = 'transactionid')`);
  return rows.map(({ id, pid, name }) => {
    const who = pid === null ? "a prepared transaction" : `a transaction of process ${pid}`;
    return { id, keys: undefined, why: `${who} has written to ${name} and is still open; repair after it finishes` };
  });
}

interface UnfinishedRow {
  readonly id: string;
  /** The command, if it was refused. Null if the row is still waiting. */
  readonly refused: string | null;
}

/** Returns the rows of `quipu_outbox`, in all schemas, that are waiting or were refused and may be retried. */
async function unfinishedCommands(client: pg.Client): Promise<readonly Pending[]> {
  const tables = await client.query<{ readonly name: string }>(
    "SELECT oid::regclass AS name FROM pg_class WHERE relname = 'quipu_outbox' AND relkind IN ('r', 'p')",
  );
  const pending: Pending[] = [];
  for (const { name } of tables.rows) {
    const { rows } = await client.query<UnfinishedRow>(`
SELECT id, CASE WHEN error IS NOT NULL THEN command END AS refused FROM ${name} WHERE done_at IS NULL ORDER BY id`);
    for (const { id, refused } of rows) {
      const state =
        refused === null ? "is pending; repair after quipu outbox has run it" : "was rejected; delete or retry it";
      pending.push({
        id: `${name} ${id}`,
        keys: refused === null ? undefined : keysOf(refused),
        why: `row ${id} of ${name} ${state}`,
      });
    }
  }
  return pending;
}

/** Returns the keys of a command, or undefined if it does not name all the counters that it changes. */
function keysOf(command: string): readonly string[] | undefined {
  const words = wordsOf(command);
  if (typeof words === "string") return [];
  if (words.some((word) => isWord(word, "q.settle"))) return undefined;
  return accessOf(words).map(({ key }) => Buffer.from(key, "latin1").toString());
}

function countOf(row: readonly (string | null)[], prefix: string): TrueCount {
  const [name = null, value = null] = row;
  if (row.length !== 2) throw unusable(source, `it has ${row.length} columns instead of two, name and value`);
  if (name === null) throw unusable(source, "a name is null");
  if (prefix !== "" && name.startsWith(prefix)) {
    // With --repair, the counter that was meant would be set to 0.
    throw unusable(
      source,
      `it contains ${name}, and --prefix would prepend ${prefix} again. Return names without the prefix`,
    );
  }
  const key = prefix + name;
  // A numeric may be written 12.00.
  const integer = integerOf(encodeUtf8(value?.replace(/\.0+$/, "") ?? ""));
  if (integer === undefined) throw unusable(source, `the value of ${key} is ${value ?? "null"}, not a 64-bit integer`);
  return { key, value: integer };
}
