/**
 * One log in PostgreSQL: rows in the batches table, and one row in the logs table. An append is conditional on the
 * chained checksum of the previous batch. So it fails if another writer came first, and also on a server whose log has
 * a different history.
 */
import { type Lsn, lsn, QuipuError } from "@quipu/core";
import { type ExternalLog, KnownBatch, type LogHead, LogRewound, type Mark } from "@quipu/log";
import type { FromServer, PostgresqlClient } from "./client.ts";
import type { LogStatements } from "./log-statements.ts";
import type { PostgresqlOptions } from "./options.ts";
import { confirmed, isDurable, type Tables } from "./tables.ts";
import type { Vacuum } from "./vacuum.ts";

/** Maximum number of batches in one read, if they are small. */
const readBatchesMax = 512;
/** The maximum number of batches that one statement removes: a few milliseconds of work. */
const removedMax = 5_000;

interface BatchRow extends FromServer {
  readonly number: string | null;
  readonly chain: Buffer;
  readonly bytes: Buffer;
  readonly known: Buffer | null;
}

export interface PostgresqlLogOptions extends Pick<PostgresqlOptions, "marks"> {
  readonly shared: LogStatements;
  readonly vacuum: Vacuum;
  readonly client: PostgresqlClient;
  readonly tables: Tables;
  readonly name: string;
  readonly onReplication: (isReplicated: boolean) => void;
}

export class PostgresqlLog implements ExternalLog {
  readonly #options: PostgresqlLogOptions;
  readonly #statements: ReturnType<typeof statementsOn>;
  readonly #known: KnownBatch;
  /** The furthest trim that this handle has seen. */
  #trimmed: Pick<LogHead, "firstBatch" | "trimmedUpTo"> = { firstBatch: 1, trimmedUpTo: 0 };

  constructor(options: PostgresqlLogOptions) {
    this.#options = options;
    this.#statements = statementsOn(options.tables);
    this.#known = new KnownBatch(options.name, options.marks);
  }

  head(): Promise<LogHead> {
    return this.#readHead(true);
  }

  recent(): Promise<LogHead> {
    return this.#readHead(false);
  }

  async append(at: LogHead, batch: Uint8Array, tail: Lsn): Promise<LogHead | undefined> {
    const { shared, name } = this.#options;
    const [head] = await shared.appendAll([{ log: this, name, at, batch, tail }]);
    return head && { ...head, ...this.#trimmed };
  }

  async read(from: number, bytesMax: number): Promise<readonly Uint8Array[]> {
    const { client, name } = this.#options;
    const known = this.#known.newest;
    const rows = await client.run<BatchRow>("read", this.#statements.read, [name, from, known.number, bytesMax]);
    // A missing batch may have been trimmed; the next read of the head shows that.
    const seen = rows[0]?.known?.toString("hex");
    if (this.#known.isLost(known, seen, Infinity)) throw this.#lost(known, "has a different batch with that number");
    const found: Uint8Array[] = [];
    let last: Mark | undefined;
    for (const { number, bytes, chain } of rows) {
      // No row, or a gap: the batches after it are not the requested ones.
      if (number === null || Number(number) !== from + found.length) break;
      found.push(bytes);
      last = { number: Number(number), chain: chain.toString("hex") };
    }
    if (last !== undefined) this.#known.learn(last);
    return found;
  }

  async seal(): Promise<void> {
    const { client, name } = this.#options;
    const [sealed] = await client.run("write", this.#statements.seal, [name]);
    if (sealed === undefined) throw this.#missing();
  }

  async trim(firstBatch: number, trimmedUpTo: Lsn): Promise<void> {
    const { client, name, vacuum } = this.#options;
    await client.run("write", this.#statements.trim, [name, firstBatch, trimmedUpTo]);
    // Delete even if the log was already trimmed: the node that trimmed it may have failed before this step.
    for (;;) {
      const removed = await client.run("write", this.#statements.remove, [name, firstBatch, removedMax]);
      if (removed.length > 0) vacuum.request();
      if (removed.length < removedMax) return;
    }
  }

  learn({ nextBatch, token }: LogHead): void {
    this.#known.learn({ number: nextBatch - 1, chain: token });
  }

  async #readHead(isLinearizable: boolean): Promise<LogHead> {
    const { shared, name, onReplication } = this.#options;
    const known = this.#known.newest;
    const row = await shared.heads.ask({ log: name, known: known.number, isLinearizable });
    // It may have been removed on purpose, so this is no `LogRewound`.
    if (row.first_batch === null || row.number === null) throw this.#missing();
    const firstBatch = Number(row.first_batch);
    const trimmedUpTo = Number(row.trimmed_up_to);
    if (this.#known.isLost(known, row.known?.toString("hex"), firstBatch)) {
      throw this.#lost(known, row.known === null ? `has only ${row.number}` : "has a different batch with that number");
    }
    onReplication(row.replicated);
    const chain = row.chain.toString("hex");
    this.#known.learn({ number: Number(row.number), chain });
    if (firstBatch > this.#trimmed.firstBatch) this.#trimmed = { firstBatch, trimmedUpTo };
    return {
      nextBatch: Number(row.number) + 1,
      tail: lsn(Number(row.tail)),
      firstBatch,
      trimmedUpTo,
      sealed: row.sealed,
      token: chain,
      // Numbers are int8, and a row is never changed, so nothing runs out.
      needsRollover: false,
    };
  }

  #missing(): QuipuError {
    const { client, tables, name } = this.#options;
    const what = `${tables.logs} has no log ${name}: it was removed, or never existed`;
    return new QuipuError("LOG_CORRUPT", `postgresql ${client.where}: ${what}`);
  }

  #lost({ number }: Mark, what: string): QuipuError {
    const { client, name } = this.#options;
    const how =
      "It was restored from a backup, or a standby took over without all the data. Bring back the server that has all batches";
    const text = `the server has lost data: this node knows batch ${number} of log ${name}, and the server ${what}. ${how}`;
    return new LogRewound(
      `postgresql ${client.where}: ${text} (docs/operate/datastore.md#a-database-that-went-back-in-time).`,
    );
  }
}

function statementsOn({ logs, batches }: Tables) {
  const known = `(SELECT chain FROM ${batches} WHERE log = $1 AND number = $3::bigint) AS known`;
  return {
    // One WAL entry confirms all new batches, so only the row of the first one emits it.
    read: `SELECT s.*, b.*, ${confirmed("b.number = greatest($2, $3::bigint + 1)")}
      FROM (SELECT pg_is_in_recovery() AS standby, ${known}) s LEFT JOIN (
        SELECT number, chain, bytes FROM (
          SELECT *, sum(octet_length(bytes)) OVER (ORDER BY number) - octet_length(bytes) AS bytes_before
          FROM (
            SELECT number, chain, bytes FROM ${batches} WHERE log = $1 AND number >= $2::bigint
            ORDER BY number LIMIT ${readBatchesMax}
          ) few
        ) sized WHERE bytes_before < $4::bigint
      ) b ON true ORDER BY b.number`,
    seal: `UPDATE ${logs} SET sealed = true WHERE log = $1 AND ${isDurable} RETURNING log`,
    trim: `UPDATE ${logs} SET first_batch = $2, trimmed_up_to = $3 WHERE log = $1 AND first_batch < $2::bigint AND ${isDurable}`,
    // The newest batch stays, because the next append needs its chain.
    remove: `DELETE FROM ${batches} WHERE log = $1 AND number = ANY (ARRAY(
        SELECT number FROM ${batches} WHERE log = $1 AND number < least($2, (SELECT max(number) FROM ${batches} WHERE log = $1))
        ORDER BY number LIMIT $3::integer
      )) RETURNING number`,
  };
}
