/** One connection to PostgreSQL. After any failure the next query connects again. */
import { QuipuError } from "@quipu/core";
import { cancelStatement } from "@quipu/log-postgresql";
import pg from "pg";

const connectTimeoutMs = 10_000;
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

export class PostgresLink {
  readonly #options: PostgresLinkOptions;
  #client: Promise<pg.Client> | undefined;
  /** True if the wait for the standby was cancelled during this query. The server reports that only as a warning. */
  #isUnreplicated = false;

  constructor(options: PostgresLinkOptions) {
    this.#options = options;
  }

  /**
   * Runs `text`, and resolves to the rows of its last statement. A commit that the synchronous standby has not
   * confirmed is a failure.
   * @throws QuipuError CONNECTION_LOST, whatever the reason
   */
  async query<Row extends pg.QueryResultRow>(text: string): Promise<readonly Row[]> {
    const connected = (this.#client ??= this.#connect());
    this.#isUnreplicated = false;
    try {
      const client = await connected;
      const result = (await client.query<Row>(text)) as pg.QueryResult<Row> | readonly pg.QueryResult<Row>[];
      if (this.#isUnreplicated) throw new Error("no standby has confirmed the commit");
      const last = "rows" in result ? result : result.at(-1);
      return last?.rows ?? [];
    } catch (cause) {
      if (this.#client === connected) this.#client = undefined;
      const isAnswered = cause instanceof pg.DatabaseError;
      connected.then((client) => drop(client, isAnswered)).catch(() => undefined);
      const why = cause instanceof Error ? cause.message : String(cause);
      throw new QuipuError("CONNECTION_LOST", `PostgreSQL: ${why}`, { cause });
    }
  }

  async close(): Promise<void> {
    const client = await this.#client?.catch(() => undefined);
    this.#client = undefined;
    await client?.end().catch(() => undefined);
  }

  async #connect(): Promise<pg.Client> {
    const { address, name, answerTimeoutMs } = this.#options;
    const client = new pg.Client({
      connectionString: address,
      application_name: name,
      connectionTimeoutMillis: connectTimeoutMs,
      query_timeout: answerTimeoutMs ?? answerTimeoutMsDefault,
      keepAlive: true,
    });
    // A lost connection also rejects the query in progress, or else the next one.
    client.on("error", () => undefined);
    client.on("notice", ({ routine }) => {
      // Match the routine, because the text depends on the language of the server.
      if (routine === "SyncRepWaitForLSN") this.#isUnreplicated = true;
    });
    try {
      await client.connect();
    } catch (error) {
      client.end().catch(() => undefined);
      throw error;
    }
    return client;
  }
}

/**
 * Closes a connection, and first cancels its statement if that was not answered. A statement that waits for a lock or a
 * standby would otherwise keep its server connection, and each attempt would add one.
 */
async function drop(client: pg.Client, isAnswered: boolean): Promise<void> {
  if (!isAnswered) await cancelStatement(client, client.host, client.port);
  await client.end();
}
