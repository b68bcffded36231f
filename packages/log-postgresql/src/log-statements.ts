/** The two statements that all logs of a node share: one appends, and one reads heads. */
import type { Clock } from "@quipu/core";
import type { FromServer, PostgresqlClient } from "./client.ts";
import { SharedStatement } from "./sharing.ts";
import { confirmed, isReplicated, type Tables, wallMs } from "./tables.ts";

/** A statement is full at this many logs. */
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

/** All nodes lock and insert in the order of the logs' names, so they cannot deadlock. */
async function appendAll(
  client: PostgresqlClient,
  { schema, append }: Tables,
  appends: readonly Append[],
): Promise<readonly boolean[]> {
  const sorted = appends.toSorted((a, b) => (a.log === b.log ? a.number - b.number : a.log < b.log ? -1 : 1));
  const columns = (["log", "number", "tail", "before", "chain"] as const).map((name) => sorted.map((a) => a[name]));
  const batches = sorted.map(({ bytes }) => bytes);
  const values = [schema, ...columns, batches.map(({ length }) => length), Buffer.concat(batches)];
  type Row = FromServer & { readonly written: readonly boolean[] };
  const [row] = await client.run<Row>(
    "write",
    `SELECT * FROM ${append}($1, $2, $3, $4, $5, $6, $7, $8)`,
    values,
    "own",
  );
  const written = new Set(sorted.filter((_, i) => row?.written[i]));
  return appends.map((each) => written.has(each));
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
