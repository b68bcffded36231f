/**
 * Row-level security hides rows from a role without any error. A process that works on a table must see all of them.
 */
import { QuipuError } from "@quipu/core";
import type { PostgresLink } from "./postgres-link.ts";

/**
 * Accepts a table without row-level security for this role, or with a policy that lets the role do everything and none
 * that restricts it.
 * @throws QuipuError INVALID_CONFIGURATION: the table may have rows that the role cannot see or change
 */
export async function requireAllRows(link: Pick<PostgresLink, "query">, table: string): Promise<void> {
  const policies = `SELECT FROM pg_policy WHERE polrelid = '${table}'::regclass
    AND EXISTS (SELECT FROM unnest(polroles) AS role WHERE CASE WHEN role = 0 THEN true ELSE pg_has_role(role, 'USAGE') END)`;
  const [hidden] = await link.query<{ readonly role: string }>(`SELECT quote_ident(current_user) AS role
WHERE row_security_active('${table}') AND (
  NOT EXISTS (${policies} AND polpermissive AND polcmd = '*' AND pg_get_expr(polqual, polrelid) = 'true')
  OR EXISTS (${policies} AND NOT polpermissive)
)`);
  if (hidden === undefined) return;
  throw new QuipuError(
    "INVALID_CONFIGURATION",
    `row-level security can hide rows of ${table} from the role ${hidden.role}. Let no restrictive policy apply to this role, and run: CREATE POLICY quipu ON ${table} TO ${hidden.role} USING (true)`,
  );
}
