/**
 * Implements the datastore port on PostgreSQL. Also exports the helpers that other clients of PostgreSQL
 * share.
 */
export { type Connection, type ConnectionSettings, endpointOf, openConnection } from "./connection.ts";
export { connectFailure } from "./failure.ts";
export type { PostgresqlServer, SslMode } from "./options.ts";
export { privateSql } from "./privileges.ts";
export { PostgresqlService } from "./service.ts";
