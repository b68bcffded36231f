/** The two statements that all logs of a node share: one appends, and one reads heads. */
import { hash } from "node:crypto";
import type { Clock } from "@quipu/core";
import type { LogAppend, LogHead } from "@quipu/log";
import type { FromServer, PostgresqlClient } from "./client.ts";
import { SharedStatement } from "./sharing.ts";
import { confirmed, isReplicated, type Tables, wallMs } from "./tables.ts";

/** The size of a chained checksum: 128 bits, like the ids of batches. */
export const chainBytes = 16;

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
  /** See `ExternalService.appendAll`. */
  readonly appendAll: (appends: readonly LogAppend[]) => Promise<readonly (LogHead | undefined)[]>;
  readonly heads: SharedStatement<HeadRequest, HeadRow>;
}

export function logStatements(client: PostgresqlClient, tables: Tables, clock: Clock): LogStatements {
  const appendText = `SELECT * FROM ${tables.append}($1, $2, $3, $4, $5, $6, $7, $8)`;
  return {
    appendAll: (appends) => appendAll(client, tables.schema, appendText, appends),
    heads: new SharedStatement(clock, (requests) => readHeads(client, tables, requests)),
  };
}

async function appendAll(
  client: PostgresqlClient,
  schema: string,
  text: string,
  appends: readonly LogAppend[],
): Promise<readonly (LogHead | undefined)[]> {
  const rows = appends.map((append, place) => {
    const before = Buffer.from(append.at.token, "hex");
    const chain = hash("sha256", Buffer.concat([before, append.batch])).slice(0, 2 * chainBytes);
    return { append, place, before, chain };
  });
  // All nodes lock and insert in the order of the logs' names, so they cannot deadlock.
  rows.sort(({ append: a }, { append: b }) =>
    a.name === b.name ? a.at.nextBatch - b.at.nextBatch : a.name < b.name ? -1 : 1,
  );
  // Names have only letters, digits and hyphens, so nothing needs escaping.
  const array = (element: (row: (typeof rows)[number]) => string | number): string => `{${rows.map(element).join()}}`;
  const values = [
    schema,
    array(({ append }) => `"${append.name}"`),
    array(({ append }) => append.at.nextBatch),
    array(({ append }) => append.tail),
    array(({ before }) => `"\\\\x${before.toString("hex")}"`),
    array(({ chain }) => `"\\\\x${chain}"`),
    array(({ append }) => append.batch.length),
    Buffer.concat(rows.map(({ append }) => append.batch)),
  ];
  const [result] = await client.run<FromServer & { readonly written: readonly boolean[] }>(
    "write",
    text,
    values,
    "own",
  );
  const heads: (LogHead | undefined)[] = appends.map(() => undefined);
  for (const [i, { append, place, chain }] of rows.entries()) {
    if (result?.written[i] !== true) continue;
    const { log, at, batch, tail } = append;
    const head = { ...at, nextBatch: at.nextBatch + 1, tail, token: chain };
    log.learn?.(head, batch);
    heads[place] = head;
  }
  return heads;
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
