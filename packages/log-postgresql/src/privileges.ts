/** Keeps new tables private. Default privileges may grant each to other roles, on Supabase even to a public API. */

/**
 * Returns a statement that leaves privileges only to the owner. `relations` are the names of tables, and `functions`
 * the signatures of functions. The sequences of the tables are included.
 */
export function privateSql(relations: readonly string[], functions: readonly string[] = []): string {
  const listOf = (names: readonly string[]): string => `ARRAY[${names.map((name) => `'${name}'`).join(", ")}]`;
  return `DO $private$
DECLARE
  tables oid[] := ${listOf(relations)}::regclass[];
  functions oid[] := ${listOf(functions)}::regprocedure[];
  statement text;
BEGIN
  FOR statement IN
    SELECT DISTINCT format('REVOKE ALL ON %s FROM %s', name, CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END)
    FROM (
      SELECT oid::regclass::text, relowner, relacl FROM pg_class
      WHERE oid = ANY (tables) OR relkind = 'S' AND oid IN (SELECT objid FROM pg_depend WHERE refobjid = ANY (tables))
      UNION ALL SELECT 'FUNCTION ' || oid::regprocedure, proowner, proacl FROM pg_proc WHERE oid = ANY (functions)
    ) AS objects (name, owner, acl), aclexplode(acl)
    WHERE grantee <> owner
  LOOP
    EXECUTE statement;
  END LOOP;
END $private$`;
}
