/** Connects a connector to the PostgreSQL of a URL, which means the same as in `--datastore`. */
import { QuipuError } from "@quipu/core";
import {
  connectFailure,
  type Connection,
  type ConnectionSettings,
  endpointOf,
  openConnection,
} from "@quipu/log-postgresql";
import { parsePostgresUrl, type PostgresAccess, postgresAccess } from "quipudb/config/postgres-url";

const connectTimeoutMs = 10_000;

type Settings = Pick<ConnectionSettings, "name" | "query_timeout" | "types">;

/**
 * Returns a function that opens a connection. It rejects with INVALID_CONFIGURATION if waiting does not help, and
 * otherwise with CONNECTION_LOST.
 * @throws QuipuError INVALID_CONFIGURATION if the address cannot be used
 */
export function postgresConnector(address: string, settings: Settings): () => Promise<Connection> {
  const url = parsePostgresUrl(address, "the database address");
  postgresAccess(url, process.env);
  // The certificates are read for each connection, because they are renewed while the process runs.
  return async () => await connectToPrimary(postgresAccess(url, process.env), settings);
}

/** Tries the servers in turn. A standby is used only if it is the last resort, and the address allows one. */
async function connectToPrimary(access: PostgresAccess, settings: Settings): Promise<Connection> {
  const { servers, password, tls, needsPrimary } = access;
  const login = { ...settings, password, ca: tls?.ca, cert: tls?.certificate, key: tls?.key, connectTimeoutMs };
  const failures: { readonly message: string; readonly code?: string | undefined }[] = [];
  let standby: Connection | undefined;
  for (const server of servers) {
    let connection: Connection | undefined;
    try {
      connection = await openConnection(server, login);
      if ((servers.length === 1 && !needsPrimary) || (await isPrimary(connection))) {
        standby?.close();
        return connection;
      }
      failures.push({ message: `postgresql ${endpointOf(server)}: the server is a standby` });
      if (!needsPrimary) standby ??= connection;
    } catch (error) {
      failures.push(connectFailure(endpointOf(server), error, "PGPASSWORD"));
    }
    if (connection !== standby) connection?.close();
  }
  if (standby !== undefined) return standby;
  const isRefused = failures.every(({ code }) => code !== undefined);
  const text = failures.map(({ message }) => message).join("; ");
  throw new QuipuError(isRefused ? "INVALID_CONFIGURATION" : "CONNECTION_LOST", text);
}

async function isPrimary(connection: Connection): Promise<boolean> {
  const { rows } = await connection.query("SELECT WHERE NOT pg_is_in_recovery()");
  return rows.length > 0;
}
