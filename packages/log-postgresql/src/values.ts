/** Registers and blobs: named values, one row each. */
import { QuipuError } from "@quipu/core";
import type { BlobStore, MetadataStore } from "@quipu/log";
import type { FromServer, PostgresqlClient } from "./client.ts";
import { confirmed, isDurable, type Tables } from "./tables.ts";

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

export function registersOn(options: ValuesOptions): MetadataStore {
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

export function blobsOn(options: ValuesOptions): BlobStore {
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
