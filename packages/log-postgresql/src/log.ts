/**
 * One log in PostgreSQL: rows in the batches table, and one row in the logs table. An append is conditional on the
 * chained checksum of the previous batch. So it fails if another writer came first, and also on a server whose log has
 * a different history.
 */
import { createHash } from "node:crypto";
import { type Clock, type Lsn, lsn, QuipuError } from "@quipu/core";
import { type ExternalLog, KnownBatch, type LogHead, type Mark } from "@quipu/log";
import type { FromServer, PostgresqlClient } from "./client.ts";
import type { PostgresqlOptions } from "./options.ts";
import { confirmed, isDurable, isReplicated, type Tables } from "./tables.ts";

/** Maximum number of batches in one read, if they are small. */
const readBatchesMax = 512;
/** The maximum number of batches that one statement removes: a few milliseconds of work. */
const removedMax = 5_000;
/** The size of a chained checksum: 128 bits, like the ids of batches. */
export const chainBytes = 16;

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

interface BatchRow extends FromServer {
  readonly number: string | null;
  readonly chain: Buffer;
  readonly bytes: Buffer;
  readonly known: Buffer | null;
}

export interface PostgresqlLogOptions extends Pick<PostgresqlOptions, "clock" | "marks"> {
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
  /** Called when this handle has appended. */
  readonly #appended: Set<(nextBatch: number) => void> = new Set();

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
    const { client, name } = this.#options;
    const before = Buffer.from(at.token, "hex");
    const chain = createHash("sha256").update(before).update(batch).digest().subarray(0, chainBytes);
    const values = [name, at.nextBatch, tail, chain, batch, before];
    const [added] = await client.run("write", this.#statements.append, values);
    if (added === undefined) return undefined;
    const token = chain.toString("hex");
    this.#known.learn({ number: at.nextBatch, chain: token });
    for (const onAppended of this.#appended) onAppended(at.nextBatch + 1);
    const { firstBatch, trimmedUpTo } = this.#trimmed;
    return { ...at, nextBatch: at.nextBatch + 1, tail, firstBatch, trimmedUpTo, token };
  }

  async read(from: number, bytesMax: number): Promise<readonly Uint8Array[]> {
    const { client, name } = this.#options;
    const known = this.#known.newest;
    const rows = await client.run<BatchRow>("read", this.#statements.read, [name, from, known.number, bytesMax]);
    // A missing batch may have been trimmed; the next read of the head shows that.
    const seen = rows[0]?.known?.toString("hex");
    if (this.#known.isLost(known, seen, Infinity)) throw this.#lost(known, "has another one with this number");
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
    const { client, name } = this.#options;
    await client.run("write", this.#statements.trim, [name, firstBatch, trimmedUpTo]);
    // Delete even if the log was already trimmed: the node that trimmed it may have failed before this step.
    for (;;) {
      const removed = await client.run("write", this.#statements.remove, [name, firstBatch, removedMax]);
      if (removed.length < removedMax) return;
    }
  }

  watch(onHint: (nextBatch?: number) => void): { readonly close: () => void } {
    const { client, name, clock } = this.#options;
    const watch = watchLog({
      clock,
      newest: async () => {
        const [row] = await client.run<FromServer & { readonly number: string | null }>(
          "read",
          this.#statements.newest,
          [name],
        );
        return Number(row?.number ?? 0);
      },
      known: () => this.#known.newest.number,
      onHint,
    });
    this.#appended.add(onHint);
    return {
      close: () => {
        this.#appended.delete(onHint);
        watch.close();
      },
    };
  }

  /**
   * Reads the head. If `isLinearizable`, a standby confirms that this server is still the primary. Otherwise the
   * standby confirms only new batches.
   */
  async #readHead(isLinearizable: boolean): Promise<LogHead> {
    const { client, name, onReplication } = this.#options;
    const known = this.#known.newest;
    const [row] = await client.run<HeadRow>("read", this.#statements.head, [name, known.number, isLinearizable]);
    if (row === undefined || row.first_batch === null || row.number === null) {
      throw known.number < 0 ? this.#missing() : this.#lost(known, "does not have the log at all");
    }
    const firstBatch = Number(row.first_batch);
    const trimmedUpTo = Number(row.trimmed_up_to);
    if (this.#known.isLost(known, row.known?.toString("hex"), firstBatch)) {
      throw this.#lost(known, row.known === null ? `has only ${row.number}` : "has another one with this number");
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
      "It was restored from a backup, or a standby took over that did not have everything. Bring back the server with all batches";
    const text = `the server has lost data: this node knows batch ${number} of log ${name}, and the server ${what}. ${how}`;
    return new QuipuError("LOG_CORRUPT", `postgresql ${client.where}: ${text} (docs/operate/engines.md#postgresql).`);
  }
}

function statementsOn({ logs, batches }: Tables) {
  const newest = `SELECT number, tail, chain FROM ${batches} WHERE log = $1 ORDER BY number DESC LIMIT 1`;
  const known = (parameter: string): string =>
    `(SELECT chain FROM ${batches} WHERE log = $1 AND number = ${parameter}::bigint) AS known`;
  return {
    head: `SELECT pg_is_in_recovery() AS standby, ${isReplicated} AS replicated, ${known("$2")},
        l.first_batch, l.trimmed_up_to, l.sealed, b.number, b.tail, b.chain, ${confirmed("$3::boolean OR b.number > $2")}
      FROM (SELECT) one LEFT JOIN ${logs} l ON l.log = $1 LEFT JOIN LATERAL (${newest}) b ON true`,
    newest: `SELECT pg_is_in_recovery() AS standby, (SELECT number FROM (${newest}) b) AS number`,
    // The lock lets appends run concurrently with each other, but not with a seal or a trim.
    append: `INSERT INTO ${batches} (log, number, tail, chain, bytes)
      SELECT l.log, $2::bigint, $3::bigint, $4::bytea, $5::bytea FROM ${logs} l
      WHERE l.log = $1 AND NOT l.sealed AND l.first_batch <= $2 AND ${isDurable}
        AND EXISTS (SELECT FROM ${batches} WHERE log = $1 AND number = $2 - 1 AND chain = $6::bytea)
      FOR SHARE OF l
      ON CONFLICT (log, number) DO NOTHING RETURNING number`,
    // One WAL entry confirms all new batches, so only the row of the first one emits it.
    read: `SELECT s.*, b.*, ${confirmed("b.number = greatest($2, $3::bigint + 1)")}
      FROM (SELECT pg_is_in_recovery() AS standby, ${known("$3")}) s LEFT JOIN (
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
        SELECT number FROM ${batches} WHERE log = $1 AND number < least($2, (SELECT number FROM (${newest}) b))
        ORDER BY number LIMIT $3::integer
      )) RETURNING number`,
  };
}

/**
 * The pause after a poll that found a new batch; it doubles while polls find none. Nodes that write notice each other
 * after one or two appends.
 */
const pauseMsMin = 10;
/** The longest pause: an idle log costs one small statement in this time. The external engine polls as well. */
const pauseMsMax = 1_000;

interface WatchOptions {
  readonly clock: Clock;
  /** The number of the newest batch on the server. */
  readonly newest: () => Promise<number>;
  /** The number of the newest batch that this node knows. */
  readonly known: () => number;
  readonly onHint: (nextBatch: number) => void;
}

/**
 * Polls for appends of other nodes. LISTEN would need its own session, which PgBouncer does not provide, and NOTIFY
 * makes all commits of the database wait for each other.
 */
function watchLog({ clock, newest, known, onHint }: WatchOptions): { readonly close: () => void } {
  let isClosed = false;
  let pauseMs = pauseMsMin;
  let last = known();
  let cancel = (): void => undefined;
  const poll = async (): Promise<void> => {
    // The external engine reports an unreachable server.
    const number = await newest().catch(() => 0);
    if (isClosed) return;
    const isNews = number > Math.max(last, known());
    pauseMs = isNews ? pauseMsMin : Math.min(pauseMs * 2, pauseMsMax);
    if (isNews) {
      last = number;
      onHint(number + 1);
    }
    next();
  };
  const next = (): void => {
    cancel = clock.setTimer(pauseMs, () => void poll());
  };
  next();
  return {
    close: () => {
      isClosed = true;
      cancel();
    },
  };
}
