/** The rows of `quipu_outbox`. */
import { invalidConfiguration, QuipuError } from "@quipu/core";
import { privateSql } from "@quipu/log-postgresql";
import pg from "pg";
import {
  changing,
  charactersLacking,
  nameOf,
  PostgresLink,
  requireAllRows,
  requireSameTable,
  type TableName,
  tableNameSql,
} from "./postgres-link.ts";
import type { CommandRow, Settled } from "./row.ts";
import { makePrivate, markSql, type PrivateTables } from "./table-privileges.ts";

// The table `quipu_outbox`. An application inserts commands in its own transactions; `quipu outbox` runs them and
// deletes their rows, or writes the result into them. docs/design/interfaces.md#outbox.

/** The longest command. It is limited because the commands of a thousand rows are in memory together. */
const commandCharactersMax = 65_536;

/** The condition for rows whose command is still to be run. */
const isOpenSql = "error IS NULL AND done_at IS NULL";

const own: PrivateTables = { tables: ["quipu_outbox"], column: "once" };

/**
 * The SQL that creates the table.
 *
 * - `once` is the idempotency key. It is random, so that a restored database, which reuses ids, never repeats one.
 * - Rows live for milliseconds. So vacuum starts after a number of dead rows, not after a share of the table, and does
 *   not truncate the file: that needs a lock that blocks the application.
 */
export const schema: string = `CREATE TABLE quipu_outbox (
  id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  command text NOT NULL CHECK (length(command) BETWEEN 1 AND ${commandCharactersMax}),
  reference text,
  reply jsonb,
  error text,
  done_at timestamptz,
  created_at timestamptz NOT NULL DEFAULT now(),
  sent_at timestamptz,
  once uuid NOT NULL DEFAULT gen_random_uuid()
) WITH (
  fillfactor = 60,
  autovacuum_vacuum_scale_factor = 0,
  autovacuum_vacuum_threshold = 5000,
  autovacuum_vacuum_cost_delay = 0,
  vacuum_truncate = false
);
COMMENT ON TABLE quipu_outbox IS 'Commands for Quipu: "quipu outbox" runs each one once';
COMMENT ON COLUMN quipu_outbox.reference IS 'Your own id. A row that has one stays, with its result, until you delete it';
COMMENT ON COLUMN quipu_outbox.error IS 'Why the command was refused. Set it to null to try again';
CREATE INDEX quipu_outbox_open ON quipu_outbox (id) WHERE ${isOpenSql};
CREATE INDEX quipu_outbox_reference ON quipu_outbox (reference) WHERE reference IS NOT NULL;
${privateSql(own.tables)};
${markSql(own)};
`;

const name = "quipu outbox";

/** The interval between checks of the table. Somebody may switch on row-level security while this process runs. */
const checkIntervalMs = 1_000;

/** After an exchange that is faster than this, a statement may have more rows. */
const quickMs = 1_000;

/** The result for a row that stays in the table. Null is stored as NULL. */
interface Kept {
  readonly row: CommandRow;
  readonly error: string | null;
  readonly reply: string | null;
  readonly retryKey: string;
}

/**
 * A refused row has the time of its refusal in `sent_at`. Half a millisecond tells that from the time of a row that was
 * taken, which is in whole milliseconds.
 */
const refusedNowSql = "date_trunc('milliseconds', clock_timestamp()) + interval '500 microseconds'";
const isUntakenRetrySql = "extract(microseconds FROM sent_at)::bigint % 1000 = 500";

/**
 * Returns the earliest time at which a row may have been sent: the database may be a backup from before that. Quipu
 * refuses the row if it would have forgotten its key by now (P4).
 *
 * For a retry, that is the time of the refusal, unless this process `isUpToDate` and so sees the retry arrive.
 */
function earliestSendingSql(isUpToDate: boolean): string {
  return `date_trunc('milliseconds', CASE WHEN ${isUpToDate} AND ${isUntakenRetrySql} THEN clock_timestamp()
    ELSE coalesce(sent_at, least(clock_timestamp(), greatest('epoch', created_at))) END)`;
}

/** True for a retry, whose key has version 8, and for a row that is half as old as the shortest time for REFUSALS. */
const mayHaveBeenRefusedSql = "substr(once::text, 15, 1) = '8' OR sent_at < clock_timestamp() - interval '30 seconds'";

/**
 * Returns one message, and so one commit, that deletes the finished rows, writes the results into those that stay, and
 * takes the next ones. A message with several statements cannot have parameters.
 *
 * Only one process has rows in progress, so an open row that another process has taken was left behind, and is taken
 * too. `once` identifies rows, because a restored database reuses ids.
 *
 * Deleted rows stay in the index until the next vacuum. Only a plain index scan marks them as dead, so that the next
 * scan skips them quickly. Therefore the other kinds of scan are disabled, but only for the search, because the
 * application's triggers run in the statement that follows.
 */
function exchangeSql(done: readonly CommandRow[], kept: readonly Kept[], limit: number, isUpToDate: boolean): string {
  // The planner cannot see the length of such an array, and so always looks its ids up in the index.
  const hidden = (array: string): string => `ARRAY(SELECT unnest(${array}::bigint[]))`;
  const ids = (rows: readonly CommandRow[]): string => hidden(`'{${rows.map(({ id }) => id).join()}}'`);
  const keys = (rows: readonly CommandRow[]): string => `'{${rows.map(({ once }) => once).join()}}'::uuid[]`;
  const keptRows = kept.map(({ row }) => row);
  const texts = (column: "error" | "reply" | "retryKey"): string =>
    `ARRAY[${kept.map(({ [column]: text }) => (text === null ? "NULL" : pg.escapeLiteral(text))).join()}]::text[]`;
  return `${changing}
SET LOCAL enable_seqscan = off;
SET LOCAL enable_bitmapscan = off;
SELECT FROM set_config('quipu.next', ARRAY(
  SELECT id FROM quipu_outbox
  WHERE ${isOpenSql} AND once <> ALL (${keys([...done, ...keptRows])})
  ORDER BY id LIMIT ${limit}
)::text, true);
SET LOCAL enable_seqscan = DEFAULT;
SET LOCAL enable_bitmapscan = DEFAULT;
WITH done AS (
  DELETE FROM quipu_outbox WHERE id = ANY (${ids(done)}) AND once = ANY (${keys(done)})
), kept AS (
  UPDATE quipu_outbox AS c SET error = r.error, reply = r.reply::jsonb,
    done_at = CASE WHEN r.error IS NULL THEN clock_timestamp() END,
    sent_at = CASE WHEN r.error IS NULL THEN c.sent_at ELSE ${refusedNowSql} END,
    once = r.retry_key::uuid
  FROM unnest(${keys(keptRows)}, ${texts("error")}, ${texts("reply")}, ${texts("retryKey")})
    AS r (once, error, reply, retry_key)
  WHERE c.id = ANY (${ids(keptRows)}) AND c.once = r.once AND c.error IS NULL AND c.done_at IS NULL
)
UPDATE quipu_outbox SET sent_at = ${earliestSendingSql(isUpToDate)}
WHERE id = ANY (${hidden("current_setting('quipu.next')")}) AND ${isOpenSql}
RETURNING id, once, command, reference IS NOT NULL AS has_reference, ${mayHaveBeenRefusedSql} AS may_have_been_refused,
  floor(extract(epoch FROM sent_at) * 1000)::bigint AS sent_at_ms,
  (SELECT to_json(t) FROM (${tableNameSql("quipu_outbox")}) AS t) AS "table"`;
}

interface TableRow {
  readonly id: string;
  readonly once: string;
  readonly command: string;
  /** Not a timestamp, whose text depends on the session's DateStyle. */
  readonly sent_at_ms: string;
  readonly has_reference: boolean;
  readonly may_have_been_refused: boolean;
  readonly table: TableName;
}

export class PostgresRows {
  readonly #link: PostgresLink;
  readonly #vacuumLink: PostgresLink;
  readonly #vacuum: Vacuum;
  #name: TableName | undefined;
  #checkedAtMs = Number.NEGATIVE_INFINITY;
  /** True if this process has taken all open rows, and has not lost sight of the table since. */
  #isUpToDate = false;
  /** The most rows for one statement. It falls after a failure, so that slow triggers fit into the timeouts. */
  #rowsMax = Number.POSITIVE_INFINITY;

  constructor(address: string) {
    this.#link = new PostgresLink({ address, name });
    this.#vacuumLink = new PostgresLink({ address, name });
    this.#vacuum = new Vacuum(this.#vacuumLink);
  }

  /** Creates the table. Resolves to false if it exists already. */
  async create(): Promise<boolean> {
    if (await this.#exists()) return false;
    // Several statements in one message are one transaction.
    await this.#link.query(schema);
    return true;
  }

  /**
   * Returns the name that identifies the table in the lock of the processes that serve it.
   * @throws QuipuError INVALID_CONFIGURATION if there is no table, or this role cannot see all its rows
   */
  async name(): Promise<TableName> {
    if (!(await this.#exists())) {
      const text = "the quipu_outbox table does not exist: add --create, or put the output of --schema in a migration";
      throw invalidConfiguration(text);
    }
    await requireAllRows(this.#link, "quipu_outbox");
    this.#isUpToDate = false;
    return (this.#name = await nameOf(this.#link, "quipu_outbox"));
  }

  /** See {@link makePrivate}. */
  makePrivate(): Promise<readonly string[]> {
    return makePrivate(this.#link, own);
  }

  /**
   * Returns the tables with the same name in other schemas. This process does not see the rows that an application
   * inserts there.
   */
  async namesakes(): Promise<readonly string[]> {
    const rows = await this.#link.query<{ readonly name: string }>(
      "SELECT oid::regclass::text AS name FROM pg_class WHERE relname = 'quipu_outbox' AND oid <> 'quipu_outbox'::regclass",
    );
    return rows.map((row) => row.name);
  }

  /**
   * Stores the results in `settled`, and takes up to `limit` rows, in the order of their ids. It can be retried after a
   * failure.
   * @throws PostgresAway also if the address leads to another table or server than when {@link PostgresRows.name} was
   * called. Other processes may serve that table under its own lock.
   */
  async exchange(settled: Settled, limit: number): Promise<readonly CommandRow[]> {
    const wasUpToDate = this.#isUpToDate;
    this.#isUpToDate = false;
    if (performance.now() - this.#checkedAtMs >= checkIntervalMs) {
      await requireAllRows(this.#link, "quipu_outbox");
      requireSameTable(this.#name, await nameOf(this.#link, "quipu_outbox"));
      this.#checkedAtMs = performance.now();
    }
    const startMs = performance.now();
    const done = [...settled.done];
    const kept = [...(await this.#storable(settled))];
    while (done.length + kept.length > this.#rowsMax) {
      const some = done.splice(0, this.#rowsMax);
      await this.#send(some, kept.splice(0, this.#rowsMax - some.length), 0, false);
    }
    const rowsMax = Math.min(limit, this.#rowsMax);
    const rows = await this.#send(done, kept, rowsMax, wasUpToDate);
    if (performance.now() - startMs < quickMs) this.#rowsMax *= 2;
    if (rows[0] !== undefined) requireSameTable(this.#name, rows[0].table);
    this.#isUpToDate = wasUpToDate || rows.length < rowsMax;
    return rows
      .map(({ id, once, command, sent_at_ms, has_reference, may_have_been_refused }) => ({
        id,
        once,
        command,
        sentAtMs: Number(sent_at_ms),
        mayHaveBeenRefused: may_have_been_refused,
        hasReference: has_reference,
      }))
      .sort((one, other) => (BigInt(one.id) < BigInt(other.id) ? -1 : 1));
  }

  async close(): Promise<void> {
    await Promise.all([this.#link.close(), this.#vacuumLink.close()]);
  }

  async #send(
    done: readonly CommandRow[],
    kept: readonly Kept[],
    limit: number,
    isUpToDate: boolean,
  ): Promise<readonly TableRow[]> {
    try {
      const rows = await this.#link.query<TableRow>(exchangeSql(done, kept, limit, isUpToDate));
      this.#vacuum.deleted(done.length + kept.length);
      return rows;
    } catch (error) {
      this.#rowsMax = Math.ceil(Math.max(done.length + kept.length, limit, 1) / 4);
      throw error;
    }
  }

  /** Replaces the characters in errors and replies that the database cannot store with question marks. */
  async #storable({ answered, refused }: Settled): Promise<readonly Kept[]> {
    const kept = [...answered, ...refused].map((each): Kept => ({
      error: null,
      reply: null,
      retryKey: each.row.once,
      ...each,
    }));
    const texts = kept.flatMap(({ error, reply }) => [error ?? "", reply ?? ""]);
    const lacking = await charactersLacking(this.#link, texts);
    const storable = (text: string | null): string | null =>
      text?.replaceAll(/[^ -~]/gu, (character) => (character === "\0" || lacking.has(character) ? "?" : character)) ??
      null;
    return kept.map((each) => ({ ...each, error: storable(each.error), reply: storable(each.reply) }));
  }

  async #exists(): Promise<boolean> {
    const [row] = await this.#link.query<{ readonly found: boolean }>(
      "SELECT to_regclass('quipu_outbox') IS NOT NULL AS found",
    );
    return row?.found === true;
  }
}

/**
 * The number of deleted rows that triggers a vacuum. Scanning that many in the index takes less than 1 ms, and their
 * vacuum some milliseconds.
 */
const rowsPerVacuum = 5_000;

/**
 * Removes deleted rows from the table and its index. PostgreSQL does this by itself, but at most once a minute, and
 * each poll for new rows would scan all those deleted since.
 */
class Vacuum {
  readonly #link: Pick<PostgresLink, "query">;
  #deleted = 0;
  #isRunning = false;

  /** `link` should be a separate connection, so that no row waits for the vacuum. */
  constructor(link: Pick<PostgresLink, "query">) {
    this.#link = link;
  }

  deleted(rows: number): void {
    this.#deleted += rows;
    if (this.#deleted >= rowsPerVacuum && !this.#isRunning) void this.#run();
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    this.#deleted = 0;
    try {
      // Without the right to do this, PostgreSQL answers with a warning, and its own vacuum comes later.
      await this.#link.query("VACUUM quipu_outbox");
    } catch (error) {
      if (!(error instanceof QuipuError)) throw error;
    } finally {
      this.#isRunning = false;
    }
  }
}
