/** Logs, registers and blobs in one schema of a PostgreSQL database. */
import { randomBytes } from "node:crypto";
import { invariant, QuipuError } from "@quipu/core";
import type { BlobStore, ExternalLog, ExternalService, MetadataStore, ServiceSite } from "@quipu/log";
import pg from "pg";
import { type FromServer, PostgresqlClient } from "./client.ts";
import { PostgresqlLog } from "./log.ts";
import { chainBytes, type LogStatements, logStatements } from "./log-statements.ts";
import type { PostgresqlOptions } from "./options.ts";
import { claimSchema, hasTables, replicationOf } from "./schema.ts";
import { readSite } from "./site.ts";
import { confirmed, isDurable, type Tables, tablesIn } from "./tables.ts";
import { Vacuum } from "./vacuum.ts";

const schemaDefault = "quipu";
/** A megabyte is enough for a large command, and the server holds each value in memory several times. */
const valueBytesMaxDefault = 1024 * 1024;

/** Does not contact the server before the first call. Throws INVALID_CONFIGURATION for invalid options. */
export class PostgresqlService implements ExternalService {
  readonly engine = "postgresql";
  readonly hasChains = true;
  readonly description: string;
  readonly valueBytesMax: number;
  readonly registers: MetadataStore;
  readonly blobs: BlobStore;
  readonly appendAll: LogStatements["appendAll"];
  /** True if the server is configured with a synchronous standby. Undefined until a log's head has been read. */
  isReplicated: boolean | undefined;
  readonly #options: PostgresqlOptions;
  readonly #client: PostgresqlClient;
  readonly #tables: Tables;
  readonly #shared: LogStatements;
  readonly #vacuum: Vacuum;
  #provider: string | undefined;
  #ready: Promise<void> | undefined;

  constructor(options: PostgresqlOptions) {
    const { schema = schemaDefault, valueBytesMax = valueBytesMaxDefault } = options;
    // PostgreSQL cuts off longer names.
    if (!/^[A-Za-z_][A-Za-z0-9_-]{0,62}$/.test(schema) || schema.startsWith("pg_")) {
      const what = `postgresql: "${schema}" is not a valid schema name: use up to 63 letters, digits, "_" and "-"`;
      throw new QuipuError("INVALID_CONFIGURATION", what);
    }
    this.#options = options;
    this.#client = new PostgresqlClient(options);
    this.#tables = tablesIn(schema);
    this.#shared = logStatements(this.#client, this.#tables, options.clock);
    this.appendAll = this.#shared.appendAll;
    this.#vacuum = new Vacuum(options, this.#tables);
    this.description = `postgresql ${this.#client.where}, schema ${schema}`;
    this.valueBytesMax = valueBytesMax;
    const schemaChecks = { ready: () => this.#isOurs(), isEmpty: () => this.#isEmpty() };
    const values = { client: this.#client, tables: this.#tables, valueBytesMax, ...schemaChecks };
    this.registers = registersOn(values);
    this.blobs = blobsOn(values, this.#vacuum);
  }

  get clockOffsetMs(): number | undefined {
    return this.#client.clockOffsetMs;
  }

  async fingerprint(): Promise<string> {
    await this.#isOurs();
    const text = `SELECT pg_is_in_recovery() AS standby, value FROM ${this.#tables.fingerprint}`;
    const [row] = await this.#client.run<FromServer & { readonly value: string }>("read", text, []);
    invariant(row !== undefined, "the view of the fingerprint has one row");
    return row.value;
  }

  /** A copy of the schema without its data, as for logical replication, leaves the view empty. */
  async restoreFingerprint(): Promise<void> {
    await this.#isOurs();
    const { fingerprint } = this.#tables;
    const text = "SELECT relispopulated FROM pg_class WHERE oid = $1::regclass";
    const [row] = await this.#client.run<{ readonly relispopulated: boolean }>("read", text, [fingerprint]);
    if (row?.relispopulated === false) await this.#client.run("write", `REFRESH MATERIALIZED VIEW ${fingerprint}`, []);
  }

  async site(): Promise<ServiceSite> {
    await this.#isOurs();
    return await readSite(this.#client, this.#tables);
  }

  async listLogs(): Promise<readonly string[]> {
    if (await this.#isEmpty()) return [];
    const text = `SELECT s.*, l.log AS name ${one} ${this.#tables.logs} l ON true ORDER BY l.log`;
    return namesOf(await this.#client.run<NameRow>("read", text, []));
  }

  async createLog(log: string): Promise<void> {
    await this.#isOurs();
    const { logs, batches } = this.#tables;
    // Batch 0 has a random checksum, so that no two logs have the same history.
    const text = `WITH made AS (INSERT INTO ${logs} (log) SELECT $1 WHERE ${isDurable} ON CONFLICT DO NOTHING RETURNING log)
      INSERT INTO ${batches} SELECT log, 0, 1, $2::bytea, '' FROM made`;
    await this.#client.run("write", text, [checkedName(log), randomBytes(chainBytes)]);
  }

  async openLog(log: string): Promise<ExternalLog> {
    await this.#isOurs();
    const { marks } = this.#options;
    const opened = new PostgresqlLog({
      client: this.#client,
      tables: this.#tables,
      name: checkedName(log),
      shared: this.#shared,
      vacuum: this.#vacuum,
      ...(marks === undefined ? {} : { marks }),
      onReplication: (isReplicated) => this.#learn(isReplicated),
    });
    await opened.head();
    return opened;
  }

  async removeLog(log: string): Promise<void> {
    await this.#isOurs();
    const { logs, batches } = this.#tables;
    const batchesGone = `DELETE FROM ${batches} WHERE log = $1`;
    // Waits for appends in progress, and prevents new ones. Only the second statement sees the batches of the former.
    const allGone = `WITH gone AS (DELETE FROM ${logs} WHERE log = $1) ${batchesGone}`;
    for (const text of [allGone, batchesGone]) await this.#client.run("write", text, [checkedName(log)]);
    this.#vacuum.request();
  }

  close(): Promise<void> {
    this.#client.close();
    this.#vacuum.close();
    return Promise.resolve();
  }

  /** Checks that the schema has Quipu's tables, or creates them if it is empty. Runs once, unless it fails. */
  #isOurs(): Promise<void> {
    this.#ready ??= this.#claim().catch((error: unknown) => {
      this.#ready = undefined;
      throw error;
    });
    return this.#ready;
  }

  /** Like {@link #isOurs}, but leaves an empty schema alone: a node that waits at a mistyped one writes nothing. */
  async #isEmpty(): Promise<boolean> {
    if (this.#ready === undefined && !(await hasTables(this.#client, this.#tables))) return true;
    await this.#isOurs();
    return false;
  }

  async #claim(): Promise<void> {
    this.#provider = await claimSchema(this.#client, this.#tables);
  }

  #learn(isReplicated: boolean): void {
    if (this.isReplicated === isReplicated) return;
    this.isReplicated = isReplicated;
    const { onReplication, isStorageReplicated = false } = this.#options;
    onReplication?.(replicationOf(isReplicated, isStorageReplicated, this.#provider));
  }
}

function checkedName(log: string): string {
  if (/^[0-9A-Za-z-]+$/.test(log)) return log;
  throw new QuipuError("INVALID_ARGUMENT", `invalid log name: ${log.slice(0, 100)}`);
}

// Registers and blobs: named values, one row each.

interface ValueRow extends FromServer {
  readonly version?: string | null;
  readonly value: Buffer | null;
}

interface NameRow extends FromServer {
  readonly name: string | null;
}

export interface ValuesOptions {
  readonly client: PostgresqlClient;
  readonly tables: Tables;
  readonly valueBytesMax: number;
  /** Resolves when the schema is known to belong to Quipu. */
  readonly ready: () => Promise<void>;
  /** Like `ready`, but resolves to true instead of creating the tables. */
  readonly isEmpty: () => Promise<boolean>;
}

/**
 * The start of a FROM clause that yields a row even if the table has none, and confirms that the server is the primary.
 */
const one = `FROM (SELECT pg_is_in_recovery() AS standby, ${confirmed("true")}) s LEFT JOIN`;

function registersOn(options: ValuesOptions): MetadataStore {
  const { client, tables, ready, isEmpty } = options;
  const table = tables.registers;
  return {
    async get(name) {
      if (await isEmpty()) return undefined;
      const text = `SELECT s.*, r.version, r.value ${one} ${table} r ON r.name = $1`;
      const [row] = await client.run<ValueRow>("read", text, [name]);
      const { version, value } = row ?? {};
      if (version === undefined || version === null || value === undefined || value === null) return undefined;
      return { version: Number(version), value };
    },
    async compareAndSet(name, expectedVersion, value) {
      checkSize(options, name, value);
      await ready();
      const text =
        expectedVersion === 0
          ? `INSERT INTO ${table} SELECT $1, $2::bigint + 1, $3::bytea WHERE ${isDurable} ON CONFLICT (name) DO NOTHING RETURNING version`
          : `UPDATE ${table} SET version = version + 1, value = $3::bytea
             WHERE name = $1 AND version = $2::bigint AND ${isDurable} RETURNING version`;
      return (await client.run("write", text, [name, expectedVersion, value])).length > 0;
    },
  };
}

function blobsOn(options: ValuesOptions, vacuum: Vacuum): BlobStore {
  const { client, tables, ready, isEmpty } = options;
  const table = tables.blobs;
  return {
    async put(name, bytes) {
      checkSize(options, name, bytes);
      await ready();
      const text = `INSERT INTO ${table} SELECT $1, $2::bytea WHERE ${isDurable}
        ON CONFLICT (name) DO UPDATE SET value = excluded.value`;
      await client.run("write", text, [name, bytes], "blobs");
    },
    async get(name) {
      await ready();
      // COPY has no parameters, and with the name in its text, each blob would get an entry in pg_stat_statements.
      const first = `SELECT pg_is_in_recovery() AS standby, ${confirmed("true")},
        set_config('quipu.blob', ${pg.escapeLiteral(name)}, true)`;
      return await client.readLarge(first, `SELECT value FROM ${table} WHERE name = current_setting('quipu.blob')`);
    },
    async remove(name) {
      await ready();
      await client.run("write", `DELETE FROM ${table} WHERE name = $1`, [name], "blobs");
      vacuum.request();
    },
    async list(prefix) {
      if (await isEmpty()) return [];
      // Names are ASCII, so this range of the index has exactly those with the prefix.
      const text = `SELECT s.*, b.name ${one} ${table} b ON b.name >= $1 AND b.name < $2 ORDER BY b.name`;
      return namesOf(await client.run<NameRow>("read", text, [prefix, `${prefix}\x7f`]));
    },
  };
}

function namesOf(rows: readonly NameRow[]): readonly string[] {
  return rows.flatMap(({ name }) => (name === null ? [] : [name]));
}

function checkSize({ valueBytesMax }: ValuesOptions, name: string, { length }: Uint8Array): void {
  if (length <= valueBytesMax) return;
  throw new QuipuError("VALUE_TOO_LARGE", `postgresql: ${name} has ${length} bytes, at most ${valueBytesMax}`);
}
