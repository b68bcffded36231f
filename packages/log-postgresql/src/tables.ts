/**
 * The tables of Quipu in one schema, and expressions that several statements share.
 *
 * An append inserts one row and changes no other one. A row with the head of the log, which every append would update,
 * would leave an old version behind each time. PostgreSQL cannot remove those while any long transaction runs, such as
 * a report or pg_dump, and reads of the row would become slower by the second.
 */
import { privateSql } from "./privileges.ts";

export interface Tables {
  readonly schema: string;
  /** One row for each log: changes when the log is trimmed or sealed. */
  readonly logs: string;
  /** `chain` is a checksum of all batches up to this one, so equal chains mean equal logs. Batch 0 is empty. */
  readonly batches: string;
  readonly registers: string;
  readonly blobs: string;
  /** Has the column `quipu_version` if the schema is Quipu's. */
  readonly format: string;
  /**
   * A materialized view of one random value. A dump holds only its query, so each restore draws a new value, whereas
   * standbys and pg_upgrade copy its file.
   */
  readonly fingerprint: string;
  /** The function that inserts batches. */
  readonly append: string;
}

export const formatVersion = 1;

export const tableNames: readonly string[] = ["batches", "blobs", "fingerprint", "format", "logs", "registers"];

/** Returns the qualified table names. `schema` must consist of letters, digits, `_` and `-`. */
export function tablesIn(schema: string): Tables {
  const table = (name: string): string => `"${schema}".${name}`;
  return {
    schema,
    logs: table("logs"),
    batches: table("batches"),
    registers: table("registers"),
    blobs: table("blobs"),
    format: table("format"),
    fingerprint: table("fingerprint"),
    append: table("append"),
  };
}

/**
 * The vacuum settings of a table. Vacuum runs after a fixed number of changes, however large the table is, and at full
 * speed, so the files stay a small multiple of the live data. It does not truncate the files, because that briefly
 * locks the table.
 */
const vacuum = (rows: number): string =>
  ["", "toast."]
    .flatMap((prefix) => [
      `${prefix}autovacuum_vacuum_scale_factor = 0`,
      `${prefix}autovacuum_vacuum_threshold = ${rows}`,
      `${prefix}autovacuum_vacuum_cost_delay = 0`,
      `${prefix}vacuum_truncate = false`,
    ])
    .join(", ");

/**
 * Returns the SQL that creates the tables. It is one statement and so one transaction: it creates everything or
 * nothing.
 */
export function creationOf(tables: Tables, hasSchema: boolean): string {
  const steps = [
    ...(hasSchema ? [] : [`CREATE SCHEMA "${tables.schema}"`]),
    `CREATE TABLE ${tables.format} (quipu_version integer NOT NULL)`,
    `INSERT INTO ${tables.format} VALUES (${formatVersion})`,
    `CREATE MATERIALIZED VIEW ${tables.fingerprint} AS
       SELECT to_hex((extract(epoch FROM clock_timestamp()) * 1e6)::bigint) || '-' || to_hex((random() * 1e15)::bigint) AS value`,
    `CREATE TABLE ${tables.logs} (
       log text COLLATE "C" PRIMARY KEY, first_batch bigint NOT NULL DEFAULT 1, trimmed_up_to bigint NOT NULL DEFAULT 0,
       sealed boolean NOT NULL DEFAULT false
     ) WITH (${vacuum(50)}, fillfactor = 50)`,
    // Most batches are smaller than 8 kB and then stay in the row. Compression would cost time in every append.
    `CREATE TABLE ${tables.batches} (
       log text COLLATE "C" NOT NULL, number bigint NOT NULL, tail bigint NOT NULL, chain bytea NOT NULL, bytes bytea NOT NULL,
       PRIMARY KEY (log, number)
     ) WITH (${vacuum(2000)}, toast_tuple_target = 8160)`,
    `ALTER TABLE ${tables.batches} ALTER bytes SET STORAGE EXTERNAL`,
    `CREATE TABLE ${tables.registers} (name text COLLATE "C" PRIMARY KEY, version bigint NOT NULL, value bytea NOT NULL)`,
    `CREATE TABLE ${tables.blobs} (name text COLLATE "C" PRIMARY KEY, value bytea NOT NULL) WITH (${vacuum(50)})`,
    `ALTER TABLE ${tables.blobs} ALTER value SET STORAGE EXTERNAL`,
    appendFunction(tables),
    privateSql(tableNames.map((name) => `"${tables.schema}".${name}`)),
  ];
  return `DO $quipu$ BEGIN ${steps.join(";\n")}; END $quipu$`;
}

/**
 * Planning an append costs twice as much as running it. A function keeps its plan, and unlike a prepared statement it
 * works behind every pooler. The plan uses the index even if it was made while the table was small.
 *
 * The schema is an argument, so that a renamed copy never writes to the original's tables. The batches come as one
 * value, because an array would be sent in hex digits. An append whose condition fails inserts no row, and does not
 * affect the others. The lock lets appends run concurrently with each other, but not with a seal or a trim.
 */
function appendFunction({ append }: Tables): string {
  return `CREATE FUNCTION ${append}(
      home text, names text[], numbers bigint[], tails bigint[], befores bytea[], chains bytea[], sizes integer[], data bytea,
      OUT written boolean[], OUT wall_ms float8
    ) LANGUAGE plpgsql AS $append$
    DECLARE
      start integer := 1;
      is_set boolean := set_config('search_path', quote_ident(home) || ', pg_temp', true) <> '' AND ${isDurable}
        AND set_config('plan_cache_mode', 'force_generic_plan', true) <> '' AND set_config('enable_seqscan', 'off', true) <> '';
    BEGIN
      wall_ms := ${serverTime};
      FOR i IN 1 .. cardinality(names) LOOP
        INSERT INTO batches (log, number, tail, chain, bytes)
          SELECT log, numbers[i], tails[i], chains[i], substr(data, start, sizes[i]) FROM logs
          WHERE log = names[i] AND NOT sealed AND first_batch <= numbers[i]
            AND befores[i] = (SELECT chain FROM batches WHERE log = names[i] AND number = numbers[i] - 1)
          FOR SHARE OF logs ON CONFLICT (log, number) DO NOTHING;
        written[i] := FOUND;
        start := start + sizes[i];
      END LOOP;
    END $append$`;
}

const serverTime = "date_part('epoch', statement_timestamp()) * 1000";

/** An SQL column with the server's time. */
export const wallMs: string = `${serverTime} AS wall_ms`;

/** An SQL condition that is true if the server is configured with a synchronous standby. */
export const isReplicated = "current_setting('synchronous_standby_names') <> ''";

/**
 * An SQL condition that is always true, and makes the transaction commit durably regardless of the role's defaults: on
 * the server's disk, and on a synchronous standby if there is one. It also enables warnings, because only a warning
 * reports that the wait for the standby was cancelled.
 */
export const isDurable = `set_config('synchronous_commit',
  CASE current_setting('synchronous_commit') WHEN 'remote_apply' THEN 'remote_apply' ELSE 'on' END, true) <> ''
  AND set_config('client_min_messages', 'warning', true) <> ''`;

/**
 * Returns an SQL column that confirms a read. If `condition` holds, the statement also writes a small entry to the
 * server's WAL, and so succeeds only when a standby has everything that the statement saw. A plain read can return rows
 * that no standby has: after a crash of the primary, or if the wait was cancelled. A plain read also succeeds on an old
 * primary that does not know that a standby was promoted.
 */
export function confirmed(condition: string): string {
  return `CASE WHEN (${condition}) AND ${isReplicated} AND NOT pg_is_in_recovery() AND ${isDurable}
    THEN pg_logical_emit_message(true, 'quipu', '') END AS confirmed`;
}
