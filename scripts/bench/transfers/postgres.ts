/**
 * PostgreSQL: one function call for each transfer, which updates both rows in the order of their names, over a pool of
 * connections.
 */
import { Pool } from "pg";
import type { TransferClient } from "./transfer-client.ts";

/** More connections were not faster on two cores. */
const connectionsMax = 32;

const schema = `
  CREATE TABLE IF NOT EXISTS account (name text PRIMARY KEY, balance bigint NOT NULL);
  CREATE OR REPLACE FUNCTION transfer(payer text, payee text, amount bigint) RETURNS void AS $$
  BEGIN
    PERFORM 1 FROM account WHERE name IN (payer, payee) ORDER BY name FOR UPDATE;
    UPDATE account SET balance = balance + CASE name WHEN payer THEN -amount ELSE amount END WHERE name IN (payer, payee);
  END $$ LANGUAGE plpgsql;
  TRUNCATE account;`;

export async function openPostgresBank(ports: readonly number[]): Promise<TransferClient> {
  const pool = new Pool({ host: "127.0.0.1", port: ports[0] ?? 0, user: "postgres", max: connectionsMax });
  await pool.query(schema);
  return {
    open: async (accounts, balance) => {
      await pool.query("INSERT INTO account SELECT unnest($1::text[]), $2", [accounts, balance]);
      await pool.query("ANALYZE account");
    },
    transfer: (from, to, amount) =>
      pool.query({ name: "transfer", text: "SELECT transfer($1, $2, $3)", values: [from, to, amount] }),
    total: async () => {
      const { rows } = await pool.query<{ readonly total: string }>("SELECT sum(balance)::text AS total FROM account");
      return BigInt(rows[0]?.total ?? "0");
    },
    close: () => pool.end(),
  };
}
