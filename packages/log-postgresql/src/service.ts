/** Logs, registers and blobs in one schema of a PostgreSQL database. */
import { randomBytes } from "node:crypto";
import { QuipuError } from "@quipu/core";
import type { BlobStore, ExternalLog, ExternalService, MetadataStore } from "@quipu/log";
import { type FromServer, PostgresqlClient } from "./client.ts";
import { chainBytes, PostgresqlLog } from "./log.ts";
import type { PostgresqlOptions } from "./options.ts";
import { creationOf, formatVersion, isDurable, type Tables, tablesIn } from "./tables.ts";
import { blobsOn, registersOn } from "./values.ts";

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
