/** Logs, registers and blobs in one schema of a PostgreSQL database. */
import { randomBytes } from "node:crypto";
import { QuipuError } from "@quipu/core";
import type { BlobStore, ExternalLog, ExternalService, MetadataStore } from "@quipu/log";
import { type FromServer, PostgresqlClient } from "./client.ts";
import { chainBytes, PostgresqlLog } from "./log.ts";
import type { PostgresqlOptions } from "./options.ts";
import { confirmed, creationOf, formatVersion, isDurable, type Tables, tablesIn } from "./tables.ts";

/** An {@link ExternalService} that also knows whether the log is on a second disk. */
export interface PostgresqlService extends ExternalService {
  /** True if the server is configured with a synchronous standby. Undefined until a log's head has been read. */
  readonly isReplicated: boolean | undefined;
}

const schemaDefault = "quipu";
/** A megabyte is enough for a large command, and the server holds each value in memory several times. */
const valueBytesMaxDefault = 1024 * 1024;

/** Does not contact the server before the first call. Throws INVALID_CONFIGURATION for invalid options. */
export function postgresqlService(options: PostgresqlOptions): PostgresqlService {
  return new Service(options);
}

interface SchemaRow extends FromServer {
  readonly has_schema: boolean;
  readonly has_format: boolean;
}

class Service implements PostgresqlService {
  readonly engine = "postgresql";
  readonly description: string;
  readonly valueBytesMax: number;
  readonly registers: MetadataStore;
  readonly blobs: BlobStore;
  isReplicated: boolean | undefined;
  readonly #options: PostgresqlOptions;
  readonly #client: PostgresqlClient;
  readonly #tables: Tables;
  #ready: Promise<void> | undefined;

  constructor(options: PostgresqlOptions) {
    const { schema = schemaDefault, valueBytesMax = valueBytesMaxDefault } = options;
    // PostgreSQL cuts off longer names.
    if (!/^[A-Za-z_][A-Za-z0-9_-]{0,62}$/.test(schema) || schema.startsWith("pg_")) {
      const what = `postgresql: "${schema}" is not a schema: use up to 63 letters, digits, "_" and "-"`;
      throw new QuipuError("INVALID_CONFIGURATION", what);
    }
    this.#options = options;
    this.#client = new PostgresqlClient(options);
    this.#tables = tablesIn(schema);
    this.description = `postgresql ${this.#client.where}, schema ${schema}`;
    this.valueBytesMax = valueBytesMax;
    const values = { client: this.#client, tables: this.#tables, valueBytesMax, ready: () => this.#isOurs() };
    this.registers = registersOn(values);
    this.blobs = blobsOn(values);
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
    const { clock, marks } = this.#options;
    const opened = new PostgresqlLog({
      client: this.#client,
      tables: this.#tables,
      name: checkedName(log),
      clock,
      ...(marks === undefined ? {} : { marks }),
      onReplication: (isReplicated) => this.#learn(isReplicated),
    });
    await opened.head();
    return opened;
  }

  async removeLog(log: string): Promise<void> {
    await this.#isOurs();
    const { logs, batches } = this.#tables;
    // Waits for appends in progress, and prevents new ones. Then no batch can appear any more.
    await this.#client.run("write", `DELETE FROM ${logs} WHERE log = $1`, [checkedName(log)]);
    await this.#client.run("write", `DELETE FROM ${batches} WHERE log = $1`, [log]);
    this.#options.marks?.remove(log);
  }

  async close(): Promise<void> {
    await this.#client.close();
    this.#options.marks?.close();
  }

  /** Checks that the schema has Quipu's tables, or creates them if it is empty. Runs once, unless it fails. */
  #isOurs(): Promise<void> {
    this.#ready ??= this.#claim().catch((error: unknown) => {
      this.#ready = undefined;
      throw error;
    });
    return this.#ready;
  }

  async #claim(): Promise<void> {
    if (await this.#hasTables()) return;
    try {
      await this.#client.run("write", creationOf(this.#tables, await this.#hasSchema()), []);
    } catch (error) {
      // Another node may have created them at the same time.
      if (!(await this.#hasTables())) throw error;
    }
  }

  async #hasSchema(): Promise<boolean> {
    return (await this.#readSchema()).has_schema;
  }

  async #hasTables(): Promise<boolean> {
    const { schema, format } = this.#tables;
    if (!(await this.#readSchema()).has_format) return false;
    const [row] = await this.#client.run<{ readonly version: number }>("read", `SELECT version FROM ${format}`, []);
    if (row?.version === formatVersion) return true;
    const what = `the schema ${schema} has format ${row?.version}, and this version of Quipu supports ${formatVersion}`;
    throw new QuipuError("INVALID_CONFIGURATION", `postgresql ${this.#client.where}: ${what}`);
  }

  async #readSchema(): Promise<SchemaRow> {
    const text = `SELECT pg_is_in_recovery() AS standby, EXISTS (SELECT FROM pg_namespace WHERE nspname = $1) AS has_schema,
      EXISTS (SELECT FROM pg_tables WHERE schemaname = $1 AND tablename = 'format') AS has_format`;
    const [row] = await this.#client.run<SchemaRow>("read", text, [this.#tables.schema]);
    return row ?? { has_schema: false, has_format: false };
  }

  #learn(isReplicated: boolean): void {
    if (this.isReplicated === isReplicated) return;
    this.isReplicated = isReplicated;
    this.#options.onReplication?.(isReplicated);
  }
}

function checkedName(log: string): string {
  if (/^[0-9A-Za-z-]+$/.test(log)) return log;
  throw new QuipuError("INVALID_ARGUMENT", `invalid name of a log: ${log.slice(0, 100)}`);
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
}

/**
 * The start of a FROM clause that yields a row even if the table has none, and confirms that the server is the primary.
 */
const one = `FROM (SELECT pg_is_in_recovery() AS standby, ${confirmed("true")}) s LEFT JOIN`;

function registersOn(options: ValuesOptions): MetadataStore {
  const { client, tables, ready } = options;
  const table = tables.registers;
  return {
    async get(name) {
      await ready();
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

function blobsOn(options: ValuesOptions): BlobStore {
  const { client, tables, ready } = options;
  const table = tables.blobs;
  return {
    async put(name, bytes) {
      checkSize(options, name, bytes);
      await ready();
      const text = `INSERT INTO ${table} SELECT $1, $2::bytea WHERE ${isDurable}
        ON CONFLICT (name) DO UPDATE SET value = excluded.value`;
      await client.run("write", text, [name, bytes]);
    },
    async get(name) {
      await ready();
      const text = `SELECT s.*, b.value ${one} ${table} b ON b.name = $1`;
      const [row] = await client.run<ValueRow>("read", text, [name]);
      return row?.value ?? undefined;
    },
    async remove(name) {
      await ready();
      await client.run("write", `DELETE FROM ${table} WHERE name = $1`, [name]);
    },
    async list(prefix) {
      await ready();
      const text = `SELECT s.*, b.name ${one} ${table} b ON starts_with(b.name, $1) ORDER BY b.name`;
      const rows = await client.run<NameRow>("read", text, [prefix]);
      return rows.flatMap(({ name }) => (name === null ? [] : [name]));
    },
  };
}

function checkSize({ valueBytesMax }: ValuesOptions, name: string, { length }: Uint8Array): void {
  if (length <= valueBytesMax) return;
  throw new QuipuError("VALUE_TOO_LARGE", `postgresql: ${name} has ${length} bytes, at most ${valueBytesMax}`);
}
