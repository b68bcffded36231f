/** The two statements that all logs of a node share: one appends, and one reads heads. */
import type { Clock } from "@quipu/core";
import type { FromServer, PostgresqlClient } from "./client.ts";
import { SharedStatement } from "./sharing.ts";
import { confirmed, isDurable, isReplicated, type Tables, wallMs } from "./tables.ts";

/** A statement is full at this many logs. An append has six parameters, of the 65,535 that the protocol allows. */
const logsMax = 2_000;
/** A statement is full at this size, which takes a small part of its timeout. */
const bytesMax = 8 * 1024 * 1024;

interface Append {
  readonly log: string;
  readonly number: number;
  readonly tail: number;
  readonly chain: Buffer;
  readonly bytes: Uint8Array;
  /** The chained checksum of the previous batch. */
  readonly before: Buffer;
}

interface HeadRequest {
  readonly log: string;
  /** The number of the newest batch that this node knows. */
  readonly known: number;
  readonly isLinearizable: boolean;
}

interface HeadRow extends FromServer {
  /** int8 arrives as text. */
  readonly first_batch: string | null;
  readonly trimmed_up_to: string;
  readonly sealed: boolean;
  readonly number: string | null;
  readonly tail: string;
  readonly chain: Buffer;
  /** The server's chained checksum of the newest batch that this node knows. */
  readonly known: Buffer | null;
  readonly replicated: boolean;
}

export interface LogStatements {
  /** Answers true if the batch was written, and false if its log is sealed or has another head. */
  readonly appends: SharedStatement<Append, boolean>;
  readonly heads: SharedStatement<HeadRequest, HeadRow>;
}

export function logStatements(client: PostgresqlClient, tables: Tables, clock: Clock): LogStatements {
  return {
    appends: new SharedStatement<Append, boolean>(
      clock,
      (appends) => appendAll(client, tables, appends),
      ({ bytes }) => Math.max(1 / logsMax, bytes.length / bytesMax),
    ),
    heads: new SharedStatement<HeadRequest, HeadRow>(
      clock,
      (requests) => readHeads(client, tables, requests),
      () => 1 / logsMax,
    ),
  };
}

const appendTypes = ["text", "bigint", "bigint", "bytea", "bytea", "bytea"] as const;

/**
 * An append whose condition fails inserts no row, and does not affect the others. The lock lets appends run
 * concurrently with each other, but not with a seal or a trim. All nodes lock and insert in the order of the logs'
 * names, so they cannot deadlock.
 *
 * Each value is a parameter, because arrays would be sent as text, and a lone row of VALUES costs the planner nothing.
 */
async function appendAll(
  client: PostgresqlClient,
  { logs, batches }: Tables,
  appends: readonly Append[],
): Promise<readonly boolean[]> {
  const rows = appends.map((_, row) => appendTypes.map((type, i) => `$${row * appendTypes.length + i + 1}::${type}`));
  const text = `INSERT INTO ${batches} (log, number, tail, chain, bytes)
    SELECT l.log, a.number, a.tail, a.chain, a.bytes
    FROM (VALUES (${rows.join("), (")})) a (log, number, tail, chain, bytes, before) JOIN ${logs} l ON l.log = a.log
    WHERE NOT l.sealed AND l.first_batch <= a.number AND ${isDurable}
      AND a.before = (SELECT chain FROM ${batches} WHERE log = a.log AND number = a.number - 1)
    ORDER BY l.log, a.number FOR SHARE OF l
    ON CONFLICT (log, number) DO NOTHING RETURNING log, tail, encode(chain, 'hex') AS chain, ${wallMs}`;
  const values = appends.flatMap((a) => [a.log, a.number, a.tail, a.chain, a.bytes, a.before]);
  type Row = FromServer & Readonly<Record<"log" | "tail" | "chain", string>>;
  const added = await client.run<Row>("write", text, values, "own");
  const keys = new Set(added.map(({ log, tail, chain }) => `${log} ${tail} ${chain}`));
  // Of two equal appends, only one has written the row.
  return appends.map(({ log, tail, chain }) => keys.delete(`${log} ${tail} ${chain.toString("hex")}`));
}

/**
 * If any request is linearizable, a standby confirms that this server is still the primary. Otherwise the standby
 * confirms only new batches.
 */
function readHeads(
  client: PostgresqlClient,
  { logs, batches }: Tables,
  requests: readonly HeadRequest[],
): Promise<readonly HeadRow[]> {
  const text = `SELECT pg_is_in_recovery() AS standby, ${isReplicated} AS replicated, ${wallMs},
      (SELECT chain FROM ${batches} WHERE log = r.log AND number = r.known) AS known,
      l.first_batch, l.trimmed_up_to, l.sealed, b.number, b.tail, b.chain,
      ${confirmed("($3::boolean AND r.place = 1) OR b.number > r.known")}
    FROM unnest($1::text[], $2::bigint[]) WITH ORDINALITY r (log, known, place)
      LEFT JOIN ${logs} l ON l.log = r.log
      LEFT JOIN LATERAL (SELECT number, tail, chain FROM ${batches} WHERE log = r.log ORDER BY number DESC LIMIT 1) b ON true
    ORDER BY r.place`;
  const isLinearizable = requests.some((request) => request.isLinearizable);
  const values = [requests.map(({ log }) => log), requests.map(({ known }) => known), isLinearizable];
  return client.run<HeadRow>("read", text, values, "own");
}
