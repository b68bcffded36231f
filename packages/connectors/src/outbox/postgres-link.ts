/** The connection to PostgreSQL, and what it finds out about a database and its tables. */
import { invalidConfiguration, QuipuError } from "@quipu/core";
import type { Connection } from "@quipu/log-postgresql";
import pg from "pg";
import { postgresConnector } from "./postgres-connector.ts";

/**
 * The default timeout of a query. All statements take milliseconds, but a server that has silently disappeared never
 * answers.
 */
const answerTimeoutMsDefault = 30_000;

/**
 * The settings that begin each message that changes rows. Such a message is one transaction, and the settings end with
 * it, even behind a proxy.
 *
 * `synchronous_commit`: the role may have `off`, and then a transaction of the application can be visible, and yet be
 * lost in a crash. PostgreSQL writes its log in order. So when our commit is on the disk, and on that of the
 * synchronous standby, so is everything that we have read. `client_min_messages`: see {@link PostgresLink.query}.
 */
export const changing = `SET LOCAL synchronous_commit = on;
SET LOCAL client_min_messages = warning;
SET LOCAL lock_timeout = '5s';
`;

export interface PostgresLinkOptions {
  readonly address: string;
  /** Shown in `pg_stat_activity`. */
  readonly name: string;
  /** Default: 30 s. */
  readonly answerTimeoutMs?: number;
}

/**
 * PostgreSQL cannot be reached, or did not answer. The process then gives up its lock: another one may still reach the
 * server, or serve the table on a restarted server under another lock.
 */
export class PostgresAway extends QuipuError {}

/** One connection to PostgreSQL. After any failure the next query connects again. */
export class PostgresLink {
  readonly #connect: () => Promise<Connection>;
  #connection: Promise<Connection> | undefined;

  /** @throws QuipuError INVALID_CONFIGURATION if the address cannot be used */
  constructor({ address, name, answerTimeoutMs = answerTimeoutMsDefault }: PostgresLinkOptions) {
    this.#connect = postgresConnector(address, { name, query_timeout: answerTimeoutMs });
  }

  /**
   * Runs `text`, and resolves to the rows of its last statement. A commit that the synchronous standby has not
   * confirmed is a failure.
   * @throws QuipuError CONNECTION_LOST, whatever the reason; a {@link PostgresAway} unless the server refused `text`
   */
  async query<Row extends pg.QueryResultRow>(text: string): Promise<readonly Row[]> {
    const connected = this.#connected();
    try {
      const connection = await connected;
      const result = (await connection.query<Row>(text)) as pg.QueryResult<Row> | readonly pg.QueryResult<Row>[];
      if (connection.isUnreplicated) throw new Error("no standby has confirmed the commit");
      const last = "rows" in result ? result : result.at(-1);
      return last?.rows ?? [];
    } catch (cause) {
      if (this.#connection === connected) this.#connection = undefined;
      const isAnswered = cause instanceof pg.DatabaseError;
      connected.then((connection) => drop(connection, isAnswered)).catch(() => undefined);
      const why = cause instanceof QuipuError ? cause.message : `PostgreSQL: ${(cause as Error).message}`;
      const isRefused = isAnswered && !/^(?:08|57P)/.test(cause.code ?? "");
      throw new (isRefused ? QuipuError : PostgresAway)("CONNECTION_LOST", why, { cause });
    }
  }

  /** Replaces a connection that was lost while it was idle. */
  #connected(): Promise<Connection> {
    const kept = this.#connection?.then((connection) => (connection.isLost ? this.#connect() : connection));
    return (this.#connection = kept ?? this.#connect());
  }

  async close(): Promise<void> {
    const connection = await this.#connection?.catch(() => undefined);
    this.#connection = undefined;
    connection?.close();
  }
}

/**
 * Closes a connection, and first cancels its statement if that was not answered. A statement that waits for a lock or a
 * standby would otherwise keep its server connection, and each attempt would add one.
 */
async function drop(connection: Connection, isAnswered: boolean): Promise<void> {
  if (!isAnswered) await connection.cancelStatement();
  connection.close();
}

// Row-level security hides rows from a role without any error. A process that works on a table must see all of them.

/**
 * Accepts a table without row-level security for this role, or with a policy that lets the role do everything and none
 * that restricts it.
 * @throws QuipuError INVALID_CONFIGURATION: the table may have rows that the role cannot see or change
 */
export async function requireAllRows(link: Pick<PostgresLink, "query">, table: string): Promise<void> {
  const policies = `SELECT FROM pg_policy WHERE polrelid = '${table}'::regclass
    AND EXISTS (SELECT FROM unnest(polroles) AS role WHERE CASE WHEN role = 0 THEN true ELSE pg_has_role(role, 'USAGE') END)`;
  const [hidden] = await link.query<{ readonly role: string }>(`SELECT quote_ident(current_user) AS role
WHERE row_security_active('${table}') AND (
  NOT EXISTS (${policies} AND polpermissive AND polcmd = '*' AND pg_get_expr(polqual, polrelid) = 'true')
  OR EXISTS (${policies} AND NOT polpermissive)
)`);
  if (hidden === undefined) return;
  throw invalidConfiguration(
    `row-level security can hide rows of ${table} from the role ${hidden.role}. Exempt this role from all restrictive policies, and run: CREATE POLICY quipu ON ${table} TO ${hidden.role} USING (true)`,
  );
}

// Finds characters that the database's encoding lacks. A database that is not in UTF-8 refuses a whole statement for
// one such character.

/** Every encoding has all of ASCII. */
const notAscii = /[^\0-\x7F]/gu;

/** Returns the characters in `texts` that the database cannot store. */
export async function charactersLacking(
  link: Pick<PostgresLink, "query">,
  texts: readonly string[],
): Promise<ReadonlySet<string>> {
  const characters = [...new Set(texts.flatMap((text) => text.match(notAscii) ?? []))];
  if (characters.length === 0) return new Set();
  const codes = characters.map((character) => Buffer.from(character).toString("hex"));
  // Only PL/pgSQL can continue after an error. The block returns its result through a setting local to the transaction.
  const [row] = await link.query<{ readonly lacking: string }>(`DO $$
DECLARE
  codes text[] := '{${codes.join()}}';
  lacking text := '';
BEGIN
  IF getdatabaseencoding() <> 'UTF8' THEN
    FOR i IN 1 .. cardinality(codes) LOOP
      BEGIN
        PERFORM convert_from(decode(codes[i], 'hex'), 'UTF8');
      EXCEPTION WHEN untranslatable_character OR character_not_in_repertoire THEN
        lacking := lacking || codes[i] || ' ';
      END;
    END LOOP;
  END IF;
  PERFORM set_config('quipu.lacking', lacking, true);
END $$;
SELECT current_setting('quipu.lacking') AS lacking`);
  const lacking = new Set(row?.lacking.split(" "));
  return new Set(characters.filter((_, index) => lacking.has(codes[index] ?? "")));
}

export function hasAny(text: string, characters: ReadonlySet<string>): boolean {
  return characters.size > 0 && Array.from(text).some((character) => characters.has(character));
}

// Identifies a PostgreSQL table, for the lock of the processes that work on it.

export interface TableName {
  /** The same for every address of the table, after a restore into the same database, and on each physical copy. */
  readonly name: string;
  /** The start time of the server, which tells physical copies apart. */
  readonly server: string;
}

/** Returns the query for a {@link TableName}. */
export function tableNameSql(table: string): string {
  return `SELECT format('${table}:%s:%s:%s', current_database(), system_identifier, relnamespace::regnamespace) AS name,
  (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint::text AS server
FROM pg_control_system(), pg_class WHERE pg_class.oid = '${table}'::regclass`;
}

export async function nameOf(link: Pick<PostgresLink, "query">, table: string): Promise<TableName> {
  const [row] = await link.query<TableName>(tableNameSql(table));
  return row as TableName;
}

/**
 * Checks that the address still leads to the table whose lock this process has taken, if it has taken one.
 * @throws PostgresAway otherwise
 */
export function requireSameTable(locked: TableName | undefined, { name, server }: TableName): void {
  if (locked === undefined || (locked.name === name && locked.server === server)) return;
  throw new PostgresAway("CONNECTION_LOST", "PostgreSQL has restarted, or the address leads to another table");
}
