/**
 * Writes values of counters into `quipu_changes`, together with the position up to which the table has all changes.
 *
 * Each write is conditional on the version that the previous one stored. So this process notices if the database was
 * rolled back, or if another process writes (docs/design/interfaces.md#changes-table).
 */
import { randomUUID } from "node:crypto";
import { invalidConfiguration, QuipuError } from "@quipu/core";
import { privateSql } from "@quipu/log-postgresql";
import pg from "pg";
import {
  changing,
  charactersLacking,
  hasAny,
  nameOf,
  PostgresLink,
  requireAllRows,
  requireSameTable,
  type TableName,
} from "../outbox/postgres-link.ts";
import { makePrivate, markSql, type PrivateTables } from "../outbox/table-privileges.ts";

// The table `quipu_changes`: the last value of each counter, for joins and reports. `quipu changes` keeps it up to
// date.

/** The PostgreSQL setting with which `quipu changes` marks its own transactions, so that the trigger ignores them. */
const writerSetting = "quipu.writes_changes";

const own: PrivateTables = { tables: ["quipu_changes", "quipu_changes_position"], column: "round" };

/**
 * The SQL that creates the tables. `round` is internal to `quipu changes`: after it has read all counters again, rows
 * of an older round belong to counters that no longer exist. The second table has the position up to which changes are
 * written. Its `version` changes with each write (docs/design/interfaces.md#changes-table).
 *
 * If anybody else changes the rows, the trigger clears all positions, so that the counters are read again. It runs
 * before the statement, so that both writers lock the position first, and with the rights of its owner, so that the
 * other writer needs none for the second table. `ALWAYS` makes it run even under `session_replication_role = replica`,
 * with which tools load and clean databases.
 */
const schema: string = `CREATE TABLE quipu_changes (
  key text PRIMARY KEY,
  value bigint NOT NULL,
  changed_at timestamptz NOT NULL DEFAULT now(),
  round bigint NOT NULL
) WITH (fillfactor = 70);
DROP TABLE IF EXISTS quipu_changes_position;
CREATE TABLE quipu_changes_position (
  prefix text PRIMARY KEY,
  position text,
  round bigint NOT NULL,
  version uuid NOT NULL
);
COMMENT ON TABLE quipu_changes IS 'The counters of Quipu, kept up to date by "quipu changes"';
CREATE OR REPLACE FUNCTION quipu_changes_refill() RETURNS trigger LANGUAGE plpgsql
  SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF current_setting('${writerSetting}', true) IS DISTINCT FROM 'on' THEN
    EXECUTE format('UPDATE %I.quipu_changes_position SET position = NULL, version = gen_random_uuid()', TG_TABLE_SCHEMA);
  END IF;
  RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION quipu_changes_refill FROM PUBLIC;
CREATE TRIGGER quipu_changes_refill BEFORE INSERT OR UPDATE OF key, value, round OR DELETE OR TRUNCATE ON quipu_changes
  FOR EACH STATEMENT EXECUTE FUNCTION quipu_changes_refill();
ALTER TABLE quipu_changes ENABLE ALWAYS TRIGGER quipu_changes_refill;
${privateSql(own.tables, ["quipu_changes_refill()"])};
${markSql(own)};
`;

export interface Progress {
  /** The position up to which the table has all changes. Null until all counters have been read. */
  readonly position: string | null;
  readonly round: bigint;
}

interface PositionRow {
  readonly position: string | null;
  readonly round: string;
  readonly version: string;
}

/** Values by key. Null means that the key is no longer a counter. */
export type Values = ReadonlyMap<string, bigint | null>;

/**
 * The longest key that the table stores. Keys of Quipu may be longer, but an index entry of PostgreSQL has at most
 * 2,704 bytes.
 */
const keyBytesMax = 2_600;

export class ChangesTable {
  readonly #link: PostgresLink;
  readonly #prefix: string;
  readonly #onLeftOut: (key: string) => void;
  #name: TableName | undefined;
  /** The version that the last write stored, and the one that the next write stores. */
  #version: string = randomUUID();
  #nextVersion: string = randomUUID();

  /** `onLeftOut` is called for each change of a key that the table cannot store. */
  constructor(address: string, prefix: string, onLeftOut: (key: string) => void = () => undefined) {
    this.#link = new PostgresLink({ address, name: "quipu changes" });
    this.#prefix = prefix;
    this.#onLeftOut = onLeftOut;
  }

  /**
   * Checks the table, or creates it if it is missing and `creates` is true.
   * @throws QuipuError INVALID_CONFIGURATION if the table is missing and may not be created, or cannot be kept correct
   */
  async prepare(creates: boolean): Promise<void> {
    const [row] = await this.#link.query<{ readonly found: boolean }>(
      "SELECT to_regclass('quipu_changes') IS NOT NULL AS found",
    );
    if (row?.found === true) return await this.#requireUsable();
    if (creates) await this.#link.query(schema);
    else throw invalidConfiguration("the quipu_changes table does not exist: add --create");
  }

  /**
   * Checks that this process would notice wrong or missing rows.
   * @throws QuipuError INVALID_CONFIGURATION otherwise
   */
  async #requireUsable(): Promise<void> {
    const whole = await this.#link.query(`SELECT FROM pg_trigger
WHERE tgrelid = to_regclass('quipu_changes') AND tgname = 'quipu_changes_refill' AND tgenabled IN ('O', 'A')
  AND to_regclass('quipu_changes_position') IS NOT NULL`);
    if (whole.length === 0) {
      const text =
        "the table quipu_changes, its trigger quipu_changes_refill or the table quipu_changes_position is missing or disabled: run DROP TABLE IF EXISTS quipu_changes, and start again with --create";
      throw invalidConfiguration(text);
    }
    for (const table of own.tables) await requireAllRows(this.#link, table);
    requireSameTable(this.#name, await nameOf(this.#link, "quipu_changes"));
    // With overlapping prefixes, each process would delete the rows that the other has written last, because their
    // round differs.
    const prefix = pg.escapeLiteral(this.#prefix);
    const [other] = await this.#link.query<{ readonly prefix: string }>(`SELECT prefix FROM quipu_changes_position
WHERE prefix <> ${prefix} AND (starts_with(prefix, ${prefix}) OR starts_with(${prefix}, prefix))`);
    if (other === undefined) return;
    const literal = pg.escapeLiteral(other.prefix);
    const text = `the prefix ${prefix} overlaps with ${literal}, which is already in quipu_changes. Stop the process for that prefix, and run: DELETE FROM quipu_changes_position WHERE prefix = ${literal}`;
    throw invalidConfiguration(text);
  }

  /** Returns the name that identifies this table in the name of its writers' lock. */
  async name(): Promise<TableName> {
    return (this.#name = await nameOf(this.#link, "quipu_changes"));
  }

  /** See {@link makePrivate}. */
  makePrivate(): Promise<readonly string[]> {
    return makePrivate(this.#link, own);
  }

  /** Reads the position and round of the table, and adopts its version for this process's next write. */
  async progress(): Promise<Progress> {
    await this.#requireUsable();
    const prefix = pg.escapeLiteral(this.#prefix);
    // If the position row was deleted, the next round must still differ from that of all rows.
    const [row] = await this.#link.query<PositionRow>(`${changing}
INSERT INTO quipu_changes_position (prefix, round, version)
SELECT ${prefix}, (SELECT coalesce(max(round), 0) FROM quipu_changes WHERE starts_with(key, ${prefix})), '${randomUUID()}'
WHERE NOT EXISTS (SELECT FROM quipu_changes_position WHERE prefix = ${prefix}) ON CONFLICT DO NOTHING;
SELECT position, round, version FROM quipu_changes_position WHERE prefix = ${prefix}`);
    if (row === undefined) throw new QuipuError("CONNECTION_LOST", "quipu_changes_position was just emptied");
    this.#version = row.version;
    this.#nextVersion = randomUUID();
    return { position: row.position, round: BigInt(row.round) };
  }

  /**
   * True if the table is as this process left it. If it is not, call {@link ChangesTable.progress} and continue from
   * there.
   */
  async isAsLeft(): Promise<boolean> {
    await this.#requireUsable();
    const rows = await this.#link.query(`SELECT FROM quipu_changes_position WHERE ${this.#isAsLeft()}`);
    return rows.length > 0;
  }

  /**
   * Writes values and the progress atomically, in one statement that can be retried. If `isComplete`, also deletes the
   * rows of other rounds, whose counters no longer exist.
   *
   * Resolves to false and writes nothing if the table is not as this process left it; see
   * {@link ChangesTable.isAsLeft}.
   */
  async write(values: Values, { position, round }: Progress, isComplete: boolean = false): Promise<boolean> {
    const lacking = await charactersLacking(this.#link, [...values.keys()]);
    const entries = [...values].filter(([key]) => this.#fits(key, lacking));
    const gone = entries.filter(([, value]) => value === null);
    const present = entries.filter(([, value]) => value !== null);
    const keysOf = (some: typeof entries): string =>
      `ARRAY[${some.map(([key]) => pg.escapeLiteral(key)).join()}]::text[]`;
    const at = position === null ? "NULL" : pg.escapeLiteral(position);
    const older = `starts_with(key, ${pg.escapeLiteral(this.#prefix)}) AND round <> ${round}`;
    const rows = await this.#link.query(`${changing}
SET LOCAL ${writerSetting} = on;
WITH held AS (
  UPDATE quipu_changes_position SET position = ${at}, round = ${round}, version = '${this.#nextVersion}'
  WHERE ${this.#isAsLeft()}
  RETURNING prefix
), gone AS (
  DELETE FROM quipu_changes WHERE ${isComplete ? older : `key = ANY (${keysOf(gone)})`} AND EXISTS (SELECT FROM held)
), present AS (
  INSERT INTO quipu_changes AS c (key, value, round)
  SELECT key, value, ${round} FROM unnest(${keysOf(present)}, '{${present.map(([, value]) => value).join()}}'::bigint[]) AS n (key, value)
  WHERE EXISTS (SELECT FROM held)
  ON CONFLICT (key) DO UPDATE SET value = excluded.value, round = excluded.round,
    changed_at = CASE WHEN c.value = excluded.value THEN c.changed_at ELSE excluded.changed_at END
)
SELECT prefix FROM held`);
    if (rows.length === 0) return false;
    this.#version = this.#nextVersion;
    this.#nextVersion = randomUUID();
    return true;
  }

  close(): Promise<void> {
    return this.#link.close();
  }

  /**
   * Returns the SQL condition for an unchanged table. It also accepts the next version, which is stored if a write
   * succeeded but its reply was lost.
   */
  #isAsLeft(): string {
    return `prefix = ${pg.escapeLiteral(this.#prefix)} AND version IN ('${this.#version}', '${this.#nextVersion}')`;
  }

  #fits(key: string, lacking: ReadonlySet<string>): boolean {
    // PostgreSQL text cannot contain NUL. U+FFFD replaces bytes that are not UTF-8, so different such keys would share
    // a row.
    const isText = !/[\0\uFFFD]/.test(key) && !hasAny(key, lacking);
    const fits = isText && Buffer.byteLength(key) <= keyBytesMax;
    if (!fits) this.#onLeftOut(key);
    return fits;
  }
}
