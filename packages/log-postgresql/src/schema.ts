/** Creates or checks Quipu's schema, and says what is known about the server's replication. */
import { fromEarlyBuild, QuipuError, requireSupported } from "@quipu/core";
import type { FromServer, PostgresqlClient } from "./client.ts";
import type { Replication } from "./options.ts";
import { creationOf, formatVersion, tableNames, type Tables } from "./tables.ts";

/**
 * Providers that can replicate the storage below PostgreSQL, by a role that they create. SQL does not show whether they
 * do. AlloyDB may have the role of Cloud SQL too, so it comes first.
 */
const providers: readonly (readonly [role: string, name: string])[] = [
  ["rds_superuser", "Amazon RDS or Aurora"],
  ["alloydbsuperuser", "AlloyDB"],
  ["cloudsqlsuperuser", "Cloud SQL"],
  ["azure_pg_admin", "Azure"],
  ["neon_superuser", "Neon"],
];

/** The tables of the builds before 1.0.0. */
const earlyTableNames: readonly string[] = ["batches", "blobs", "format", "logs", "registers"];

interface SchemaRow extends FromServer {
  readonly has_schema: boolean;
  readonly is_ours: boolean;
  readonly tables: readonly string[];
  readonly roles: readonly string[];
}

/**
 * Checks that the schema has Quipu's tables, or creates them if it is missing or empty. Returns the name of the server's
 * provider, if it is a known one.
 */
export async function claimSchema(client: PostgresqlClient, tables: Tables): Promise<string | undefined> {
  const found = await readSchema(client, tables);
  if (found.tables.length > 0) await checkSchema(client, tables, found);
  else {
    await client.run("write", creationOf(tables, found.has_schema), []).catch(async (error: unknown) => {
      // Another node may have created them at the same time.
      const now = await readSchema(client, tables);
      if (now.tables.length === 0) throw error;
      await checkSchema(client, tables, now);
    });
  }
  return providers.find(([role]) => found.roles.includes(role))?.[1];
}

/** True unless the schema is missing or empty. It creates nothing. */
export async function hasTables(client: PostgresqlClient, tables: Tables): Promise<boolean> {
  return (await readSchema(client, tables)).tables.length > 0;
}

export function replicationOf(
  hasStandby: boolean,
  isStorageReplicated: boolean,
  provider: string | undefined,
): Replication {
  if (hasStandby) return { isWarning: false, text: "Each write is stored on PostgreSQL and on a synchronous standby." };
  if (isStorageReplicated)
    return { isWarning: false, text: "The storage of PostgreSQL is replicated, according to --datastore-replicated." };
  const text =
    provider === undefined
      ? "PostgreSQL has no synchronous standby (synchronous_standby_names is empty). Unless its storage is replicated, each write is on only one disk."
      : `PostgreSQL appears to be running on ${provider}. Unless high availability is enabled there, each write may be on only one disk.`;
  return { isWarning: true, text: `${text} If it is, confirm that with --datastore-replicated.` };
}

async function readSchema(client: PostgresqlClient, { schema }: Tables): Promise<SchemaRow> {
  const text = `WITH found AS (
      SELECT c.oid, c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
      WHERE n.nspname = $1 AND c.relkind IN ('r', 'p', 'v', 'm', 'f')
    )
    SELECT pg_is_in_recovery() AS standby, EXISTS (SELECT FROM pg_namespace WHERE nspname = $1) AS has_schema,
      EXISTS (
        SELECT FROM found JOIN pg_attribute ON attrelid = found.oid WHERE relname = 'format' AND attname = 'quipu_version'
      ) AS is_ours,
      ARRAY(SELECT relname::text FROM found ORDER BY 1) AS tables,
      ARRAY(SELECT rolname::text FROM pg_roles WHERE rolname = ANY ($2::name[])) AS roles`;
  const [row] = await client.run<SchemaRow>("read", text, [schema, providers.map(([role]) => role)]);
  return row as SchemaRow;
}

/** Tables that somebody has added to Quipu's own do no harm, and are ignored. */
async function checkSchema(client: PostgresqlClient, { schema, format }: Tables, found: SchemaRow): Promise<void> {
  const where = `postgresql ${client.where}: the schema ${schema}`;
  if (!found.is_ours) {
    if (earlyTableNames.every((name) => found.tables.includes(name)) && !found.tables.includes("fingerprint"))
      throw fromEarlyBuild(where);
    const what = `has tables that Quipu did not create (${found.tables.slice(0, 5).join(", ")})`;
    throw new QuipuError("INVALID_CONFIGURATION", `${where} ${what}: choose an empty schema, or another database`);
  }
  const [row] = await client.run<{ readonly quipu_version: number }>("read", `SELECT quipu_version FROM ${format}`, []);
  if (row !== undefined) requireSupported(`${where} has format`, row.quipu_version, formatVersion);
  const missing = row === undefined ? ["the row of format"] : tableNames.filter((name) => !found.tables.includes(name));
  if (missing.length === 0) return;
  // A schema that is loaded from a dump has another fingerprint, so no node starts on it.
  const next =
    "If it was only renamed or moved, put it back. Otherwise, drop the schema and either restore a backup (quipu restore), " +
    "or load a dump of the whole schema and adopt it (quipu datastore adopt)";
  throw new QuipuError("LOG_CORRUPT", `${where} lacks ${missing.join(", ")}. ${next}`);
}
