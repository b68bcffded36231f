/**
 * Writes values of counters into `quipu_changes`, together with the position up to which all changes are there.
 *
 * Each write needs what the last one has left. So it notices if the database went back in time, or if another process writes (decision 0058).
 */
import pg from "pg";
import { randomUUID } from "node:crypto";
import { QuipuError } from "@quipu/core";
import { changing, PostgresLink } from "../outbox/postgres-link.ts";
import { requireAllRows } from "../outbox/row-security.ts";
import { charactersLacking, hasAny } from "../outbox/server-encoding.ts";
import { tableNameSql } from "../outbox/table-name.ts";
import { schema, writerSetting } from "./schema.ts";

export interface Progress {
  /** Null: not all counters have been read. */
  readonly position: string | null;
  readonly round: bigint;
}

interface PositionRow {
  readonly position: string | null;
  readonly round: string;
  readonly version: string;
}

/** Null: the key is no counter any more. */
export type Values = ReadonlyMap<string, bigint | null>;

/** Keys of Quipu may be longer, but PostgreSQL has at most 2,704 bytes for one in an index. */
const keyBytesMax = 2_600;

export class ChangesTable {
  readonly #link: PostgresLink;
  readonly #prefix: string;
  readonly #onLeftOut: (key: string) => void;
  /** What the last write has left, and what the next one leaves. */
  #version: string = randomUUID();
  #nextVersion: string = randomUUID();

  /** `onLeftOut`: called for each change of a key that the table cannot have. */
  constructor(address: string, prefix: string, onLeftOut: (key: string) => void = () => undefined) {
    this.#link = new PostgresLink({ address, name: "quipu changes" });
    this.#prefix = prefix;
    this.#onLeftOut = onLeftOut;
  }

  /** @throws QuipuError INVALID_CONFIGURATION: there is no table, and it is not to be created; or it cannot be kept right */
  async prepare(creates: boolean): Promise<void> {
    const [row] = await this.#link.query<{ readonly found: boolean }>(
      "SELECT to_regclass('quipu_changes') IS NOT NULL AS found",
    );
    if (row?.found === true) return await this.#requireUsable();
    if (creates) await this.#link.query(schema);
    else throw new QuipuError("INVALID_CONFIGURATION", "the database has no table quipu_changes: add --create");
  }

  /** @throws QuipuError INVALID_CONFIGURATION: this process would not notice that rows are wrong or missing */
  async #requireUsable(): Promise<void> {
    const whole = await this.#link.query(`SELECT FROM pg_trigger
WHERE tgrelid = to_regclass('quipu_changes') AND tgname = 'quipu_changes_refill' AND tgenabled IN ('O', 'A')
  AND to_regclass('quipu_changes_position') IS NOT NULL`);
    if (whole.length === 0) {
      const text =
        "the table quipu_changes, its trigger quipu_changes_refill or the table quipu_changes_position is missing or disabled: run DROP TABLE IF EXISTS quipu_changes, and start again with --create";
      throw new QuipuError("INVALID_CONFIGURATION", text);
    }
    for (const table of ["quipu_changes", "quipu_changes_position"]) await requireAllRows(this.#link, table);
    // Each process would delete the rows that the other one has written last, because they have another round.
    const own = pg.escapeLiteral(this.#prefix);
    const [other] = await this.#link.query<{ readonly prefix: string }>(`SELECT prefix FROM quipu_changes_position
WHERE prefix <> ${own} AND (starts_with(prefix, ${own}) OR starts_with(${own}, prefix))`);
    if (other === undefined) return;
    const literal = pg.escapeLiteral(other.prefix);
    const text = `the prefix ${own} overlaps with ${literal}, which quipu_changes has already. Stop the process for that one, and run: DELETE FROM quipu_changes_position WHERE prefix = ${literal}`;
    throw new QuipuError("INVALID_CONFIGURATION", text);
  }

  /** The lock of the processes that write into this table has it in its name. */
  async name(): Promise<string> {
    const [row] = await this.#link.query<{ readonly name: string }>(tableNameSql("quipu_changes"));
    return row?.name ?? "quipu_changes";
  }

  /** How far the table is. From here on, this process writes. */
  async progress(): Promise<Progress> {
    await this.#requireUsable();
    const prefix = pg.escapeLiteral(this.#prefix);
    // If somebody has deleted the position, the next round must still differ from that of all rows.
    const [row] = await this.#link.query<PositionRow>(`${changing}
INSERT INTO quipu_changes_position (prefix, round, version)
SELECT ${prefix}, (SELECT coalesce(max(round), 0) FROM quipu_changes WHERE starts_with(key, ${prefix})), '${randomUUID()}'
WHERE NOT EXISTS (SELECT FROM quipu_changes_position WHERE prefix = ${prefix}) ON CONFLICT DO NOTHING;
SELECT position, round, version FROM quipu_changes_position WHERE prefix = ${prefix}`);
    if (row === undefined) throw new QuipuError("CONNECTION_LOST", "quipu_changes_position was emptied just now");
    this.#version = row.version;
    this.#nextVersion = randomUUID();
    return { position: row.position, round: BigInt(row.round) };
  }

  /** False: the table is not as this process left it. Call {@link ChangesTable.progress}, and continue from there. */
  async isAsLeft(): Promise<boolean> {
    await this.#requireUsable();
    const rows = await this.#link.query(`SELECT FROM quipu_changes_position WHERE ${this.#isAsLeft()}`);
    return rows.length > 0;
  }

  /**
   * One statement: all or nothing. If it fails, it can be repeated. `isComplete`: counters of other rounds do not exist any more.
   *
   * Resolves to false if the table is not as this process left it; see {@link ChangesTable.isAsLeft}. Then nothing is written.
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

  /** The next version is there if a write was done, but its answer was lost. */
  #isAsLeft(): string {
    return `prefix = ${pg.escapeLiteral(this.#prefix)} AND version IN ('${this.#version}', '${this.#nextVersion}')`;
  }

  #fits(key: string, lacking: ReadonlySet<string>): boolean {
    // A text in PostgreSQL has no NUL. U+FFFD stands for bytes that are no text, and keys with different ones would share a row.
    const isText = !/[\0\uFFFD]/.test(key) && !hasAny(key, lacking);
    const fits = isText && Buffer.byteLength(key) <= keyBytesMax;
    if (!fits) this.#onLeftOut(key);
    return fits;
  }
}
