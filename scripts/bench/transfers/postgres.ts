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

/** The id is stored before the accounts are locked, so that a busy account is locked as briefly as possible. */
const paymentSchema = `
  CREATE TABLE IF NOT EXISTS payment (id text PRIMARY KEY, is_paid boolean NOT NULL);
  CREATE OR REPLACE FUNCTION pay(request text, payer text, payee text, amount bigint) RETURNS boolean AS $$
  BEGIN
    INSERT INTO payment VALUES (request, true) ON CONFLICT DO NOTHING;
    IF NOT FOUND THEN RETURN (SELECT is_paid FROM payment WHERE id = request); END IF;
    PERFORM 1 FROM account WHERE name IN (payer, payee) ORDER BY name FOR UPDATE;
    UPDATE account SET balance = balance + CASE name WHEN payer THEN -amount ELSE amount END
      WHERE name IN (payer, payee) AND (SELECT balance FROM account WHERE name = payer) >= amount;
    IF FOUND THEN RETURN true; END IF;
    UPDATE payment SET is_paid = false WHERE id = request;
    RETURN false;
  END $$ LANGUAGE plpgsql;`;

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
    preparePayments: async () => {
      await pool.query(paymentSchema);
      return async (...values) => {
        const { rows } = await pool.query<{ readonly pay: boolean }>({
          name: "pay",
          text: "SELECT pay($1, $2, $3, $4)",
          values,
        });
        return rows[0]?.pay === true;
      };
    },
    balances: async (accounts) => {
      const { rows } = await pool.query<{ readonly name: string; readonly balance: string }>("SELECT * FROM account");
      const found = new Map(rows.map(({ name, balance }) => [name, BigInt(balance)]));
      return accounts.map((account) => found.get(account) ?? 0n);
    },
    close: () => pool.end(),
  };
}
