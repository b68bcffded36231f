/**
 * Finds the privileges that a connector's tables got from the database's defaults, and not by a decision. Whoever can
 * insert into the outbox can run any command with its token.
 */
import { invalidConfiguration } from "@quipu/core";
import type { PostgresLink } from "./postgres-link.ts";

export interface PrivateTables {
  readonly tables: readonly [string, ...string[]];
  /** An internal column of the first table. Its comment says that all privileges on the tables are meant. */
  readonly column: string;
}

interface Grantee {
  readonly table: string;
  readonly role: string;
  /** True if this process may revoke the privileges, and no program that logs in to the database has them. */
  readonly isRevocable: boolean;
}

/** The table's oid follows, because a table that is loaded from a dump gets the default privileges again. */
const mark = "Privileges are granted explicitly on ";

/** Returns the statement that says that the tables' privileges are meant. */
export function markSql({ tables: [first], column }: PrivateTables): string {
  const comment = `'COMMENT ON COLUMN ${first}.${column} IS ' || quote_literal('${mark}' || '${first}'::regclass::oid)`;
  return `DO $$ BEGIN EXECUTE ${comment}; END $$`;
}

/**
 * Revokes default privileges from roles that are only reached with SET ROLE, like those of an HTTP API in front of the
 * database, and resolves to these roles. Other roles may be the application's, whose transactions would fail.
 * @throws QuipuError INVALID_CONFIGURATION if the owner has to decide
 */
export async function makePrivate(link: Pick<PostgresLink, "query">, of: PrivateTables): Promise<readonly string[]> {
  const { tables, column } = of;
  const [unmarked] = await link.query<{ readonly isOwner: boolean; readonly oid: number }>(`
SELECT pg_has_role(relowner, 'USAGE') AND NOT pg_is_in_recovery() AS "isOwner", attrelid AS oid
FROM pg_class JOIN pg_attribute ON attrelid = pg_class.oid AND attname = '${column}'
WHERE pg_class.oid = '${tables[0]}'::regclass AND col_description(attrelid, attnum) IS DISTINCT FROM '${mark}' || attrelid`);
  if (unmarked === undefined) return [];
  const grantees = await link.query<Grantee>(granteesSql(tables));
  const revoked = grantees.filter(({ isRevocable }) => isRevocable);
  const doubtful = grantees.filter(({ isRevocable }) => !isRevocable);
  const statements = [...revoked.map(revokeSql), ...(unmarked.isOwner && doubtful.length === 0 ? [markSql(of)] : [])];
  if (statements.length > 0) await link.query(statements.join(";\n"));
  if (doubtful.length === 0) return rolesOf(revoked);
  const what = `the database's default privileges have opened ${tables.join(" and ")} to ${rolesOf(doubtful).join(", ")}`;
  const revoke = `As the owner, revoke what is not needed (${doubtful.map(revokeSql).join("; ")})`;
  const confirm = `COMMENT ON COLUMN ${tables[0]}.${column} IS '${mark}${unmarked.oid}'`;
  throw invalidConfiguration(`${what}. ${revoke}, and confirm the rest with: ${confirm}`);
}

function revokeSql({ table, role }: Grantee): string {
  return `REVOKE ALL ON ${table} FROM ${role}`;
}

function rolesOf(grantees: readonly Grantee[]): readonly string[] {
  return [...new Set(grantees.map(({ role }) => role))];
}

/**
 * Selects the roles that have everything on a table that a default gives them. It leaves out what somebody has decided
 * on: tables with row-level security, roles that may bypass it, and the role of this process.
 */
function granteesSql(tables: readonly string[]): string {
  return `WITH defaults AS (
  SELECT defaclnamespace AS namespace, grantee, array_agg(privilege_type) AS privileges
  FROM pg_default_acl, aclexplode(defaclacl) WHERE defaclobjtype = 'r' GROUP BY oid, namespace, grantee
)
SELECT DISTINCT c.oid::regclass::text AS "table", coalesce(quote_ident(rolname), 'PUBLIC') AS role,
  pg_has_role(relowner, 'USAGE') AND r.oid IS NOT NULL AND NOT EXISTS (
    SELECT FROM pg_roles AS login
    WHERE login.rolcanlogin AND pg_has_role(login.oid, r.oid, 'USAGE') AND NOT pg_has_role(login.oid, relowner, 'USAGE')
  ) AS "isRevocable"
FROM pg_class AS c JOIN defaults AS d ON namespace IN (0, relnamespace) LEFT JOIN pg_roles AS r ON r.oid = d.grantee
WHERE c.oid = ANY ('{${tables.join()}}'::regclass[]) AND d.grantee <> relowner
  AND privileges <@ ARRAY(SELECT privilege_type FROM aclexplode(relacl) WHERE grantee = d.grantee)
  AND NOT relrowsecurity AND (rolsuper OR rolbypassrls OR rolname = current_user) IS NOT TRUE
  AND (pg_has_role(relowner, 'USAGE') OR pg_has_role(r.oid, 'USAGE') IS NOT TRUE)
ORDER BY 1, 2`;
}
