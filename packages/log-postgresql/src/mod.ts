/**
 * Implements the datastore port on PostgreSQL. Also exports the helpers that other clients of PostgreSQL
 * share.
 */
export { cancelStatement } from "./client.ts";
export { LogMarks } from "./log-marks.ts";
export type { PostgresqlOptions, Replication } from "./options.ts";
export { type PostgresqlService, postgresqlService } from "./service.ts";
