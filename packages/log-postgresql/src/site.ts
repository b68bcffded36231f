/** Reads what identifies a PostgreSQL server, its database and Quipu's tables there. */
import { QuipuError } from "@quipu/core";
import type { ServiceSite } from "@quipu/log";
import type { FromServer, PostgresqlClient } from "./client.ts";
import type { Tables } from "./tables.ts";

interface SiteRow extends FromServer {
  readonly database: string;
  readonly process: string;
  readonly table_id: string;
  readonly load_id: string | null;
}

/**
 * The second fingerprint is the server's system identifier with the OID of a table. Refreshing views, VACUUM FULL and a
 * failover keep both. pg_upgrade changes the former, but keeps the view of the first fingerprint.
 *
 * The id of the load is the transaction that inserted the row of `format`. Freezing leaves it visible.
 */
export async function readSite(client: PostgresqlClient, { registers, format }: Tables): Promise<ServiceSite> {
  const text = `SELECT pg_is_in_recovery() AS standby, datname::text AS database, $1::regclass::oid::text AS table_id,
      date_part('epoch', pg_postmaster_start_time())::numeric || '-' || oid AS process,
      (SELECT xmin::text FROM ${format} LIMIT 1) AS load_id
    FROM pg_database WHERE datname = current_database()`;
  const [row] = await client.run<SiteRow>("read", text, [registers]);
  const { database, process, table_id: table, load_id: loadId } = row as SiteRow;
  const system = await systemIdentifier(client);
  return {
    addresses: client.where.split(",").map((server) => `${server}/${database}`),
    serverProcess: process,
    secondFingerprint: system && `${system}-${table}`,
    loadId: loadId ?? undefined,
  };
}

/** Undefined if the role may not call the function, or the server lacks it. */
async function systemIdentifier(client: PostgresqlClient): Promise<string | undefined> {
  const text = "SELECT system_identifier::text AS id FROM pg_control_system()";
  try {
    return (await client.run<{ readonly id: string }>("read", text, []))[0]?.id;
  } catch (error) {
    if (error instanceof QuipuError && error.code !== "NOQUORUM") return undefined;
    throw error;
  }
}
