/** The decisions of decisions.ts as one SQL function each, over a pool of connections. They keep no closed periods or grants. */
import { randomUUID } from "node:crypto";
import { Pool } from "pg";
import { type DecisionClient, estimate, sessionMs, sizes, tokensUsed } from "./decisions.ts";

const { requestsPerMinute, tokensPerMinute, plenty, running } = sizes;

const drained = (column: string, perMinute: number): string =>
  `greatest(0, ${column} - extract(epoch FROM now() - at)::float8 * ${perMinute / 60})`;
const requests = drained("requests", requestsPerMinute);
const tokens = drained("tokens", tokensPerMinute);
const session = "CASE WHEN session_end > now() THEN session ELSE 0 END";
const startSession = `session_end = CASE WHEN session_end > now() THEN session_end ELSE now() + interval '${sessionMs} ms' END`;
const day = "CASE WHEN day_of = current_date THEN day ELSE 0 END";
const included = `greatest(0, least(n, ${plenty} - month))`;
const book = `session = ${session} + n, ${startSession}, month = month + ${included}, paid = paid + n - ${included}, credit = credit - n + ${included}`;
const fits = `plan = 'pro' AND ${session} + held + n <= ${plenty} AND credit >= 0 AND month + held + n <= ${plenty} + credit`;

/** A refusal raises an error, which takes back the statements before it. */
const takeRates = `
  IF NOT FOUND THEN RAISE 'refused'; END IF;
  UPDATE api_key SET requests = ${requests} + 1, tokens = ${tokens} + n, at = now()
    WHERE id = who AND ${requests} + 1 <= ${plenty} AND ${tokens} + n <= ${plenty} RETURNING * INTO k;
  IF NOT FOUND THEN RAISE 'refused'; END IF;`;

const functionOf = (name: string, body: string): string => `
  CREATE FUNCTION ${name}(request uuid, who int, n bigint) RETURNS bigint[] LANGUAGE plpgsql AS $$
  DECLARE c customer; k api_key; p pass;
  BEGIN ${body}
    RETURN ARRAY[${plenty} - k.requests, ${plenty} - k.tokens, ${plenty} - c.session - c.held, ${plenty} - c.month - c.held, c.credit, ${plenty} - c.day, ${running} - c.running];
  END $$;`;

const remember =
  "INSERT INTO pass VALUES (request, n, now()) ON CONFLICT DO NOTHING; IF NOT FOUND THEN RETURN NULL; END IF;";

const schema = `
  CREATE TABLE customer (
    id int PRIMARY KEY, plan text DEFAULT 'pro', session bigint DEFAULT 0, session_end timestamptz DEFAULT now(),
    day bigint DEFAULT 0, day_of date DEFAULT current_date, month bigint DEFAULT 0, paid bigint DEFAULT 0,
    credit bigint DEFAULT 0, held bigint DEFAULT 0, running int DEFAULT 0
  ) WITH (fillfactor = 70);
  CREATE TABLE api_key (id int PRIMARY KEY, requests float8 DEFAULT 0, tokens float8 DEFAULT 0, at timestamptz DEFAULT now())
    WITH (fillfactor = 70);
  CREATE TABLE pass (id uuid PRIMARY KEY, estimate bigint, at timestamptz, is_finished bool DEFAULT false) WITH (fillfactor = 70);
  ${functionOf(
    "decide",
    `${remember}
    UPDATE customer SET ${book}, day = ${day} + n, day_of = current_date
      WHERE id = who AND ${fits} AND ${day} + n <= ${plenty} RETURNING * INTO c; ${takeRates}`,
  )}
  ${functionOf(
    "admit",
    `${remember}
    UPDATE customer SET session = ${session}, ${startSession}, held = held + n, running = running + 1
      WHERE id = who AND ${fits} AND running < ${running} RETURNING * INTO c; ${takeRates}`,
  )}
  ${functionOf(
    "finish",
    `UPDATE pass SET is_finished = true WHERE id = request AND NOT is_finished RETURNING * INTO p;
    IF NOT FOUND THEN RETURN NULL; END IF;
    UPDATE customer SET ${book}, held = held - p.estimate, running = running - 1 WHERE id = who RETURNING * INTO c;
    UPDATE api_key SET requests = ${requests}, at = now(), tokens = greatest(0, ${tokens} + greatest(0, n - p.estimate)
      - greatest(0, p.estimate - n - extract(epoch FROM now() - p.at)::float8 * ${tokensPerMinute / 60}))
      WHERE id = who RETURNING * INTO k;`,
  )}`;

export async function openPostgresDecisions(ports: readonly number[], count: number): Promise<DecisionClient> {
  const pool = new Pool({ host: "127.0.0.1", port: ports[0] ?? 0, user: "postgres", max: 32 });
  await pool.query(schema);
  for (const table of ["customer", "api_key"]) {
    await pool.query(`INSERT INTO ${table} (id) SELECT generate_series(0, ${count - 1})`);
    await pool.query(`VACUUM ANALYZE ${table}`);
  }
  const call = async (name: string, id: string, customer: number, amount: number): Promise<void> => {
    await pool.query({ name, text: `SELECT ${name}($1, $2, $3)`, values: [id, customer, amount] });
  };
  return {
    decide: (customer) => call("decide", randomUUID(), customer, tokensUsed),
    async runJob(customer) {
      const id = randomUUID();
      await call("admit", id, customer, estimate);
      await call("finish", id, customer, tokensUsed);
    },
    async billed() {
      const { rows } = await pool.query<{ readonly sum: string }>("SELECT sum(month + paid) FROM customer");
      return Number(rows[0]?.sum);
    },
    close: () => pool.end(),
  };
}
