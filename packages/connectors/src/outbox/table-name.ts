/** Identifies a PostgreSQL table by a name, for the lock of the processes that work on it. */

/**
 * Returns the query for the table's name. The name is the same for every address of the table, on a promoted standby,
 * and after a restore into the same database. A copy elsewhere has another name, so that other processes can work on it
 * at the same time.
 */
export function tableNameSql(table: string): string {
  return `SELECT format('${table}:%s:%s:%s', current_database(), system_identifier, relnamespace::regnamespace) AS name
FROM pg_control_system(), pg_class WHERE pg_class.oid = '${table}'::regclass`;
}
