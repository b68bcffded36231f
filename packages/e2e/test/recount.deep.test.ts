/** `quipu recount` against a real PostgreSQL, while an application sells and counts. */
import path from "node:path";
import { type Postgres, postgresMissing, startPostgres } from "@quipu/processes";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import pg from "pg";
import { connect } from "quipudb-client";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { QuipuReader } from "@quipu/connectors/import-export/quipu-reader";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { schema } from "@quipu/connectors/outbox/postgres-rows";
import { truthOfPostgres } from "@quipu/connectors/recount/postgres-truth";
import { recount, type RecountResult } from "@quipu/connectors/recount/recount";

const root = temporaryDirectory();
const query = "SELECT item, sum(amount) FROM orders GROUP BY item";

describe.skipIf(postgresMissing() !== undefined)("with PostgreSQL", () => {
  let postgres: Postgres;
  let database: pg.Pool;
  let server: ChildServer;

  beforeAll(async () => {
    postgres = await startPostgres({
      hasReplica: true,
      settings: ["max_prepared_transactions=2", "wal_level=logical"],
    });
    database = new pg.Pool({ connectionString: address(), max: 8 });
    await database.query("CREATE TABLE orders (item text NOT NULL, amount integer NOT NULL)");
    const extraArguments = ["--log-level", "warn"];
    server = await ChildServer.start({ dataDirectory: path.join(root, "data"), extraArguments });
  });

  afterAll(async () => {
    server.killNow();
    await database.end();
    await postgres.stop();
  });

  const address = (): string => `postgresql://postgres@127.0.0.1:${postgres.ports[0]}/postgres`;
  const compare = (...words: readonly string[]): ReturnType<typeof runCli> =>
    runCli(["recount", address(), "--sql", query, "--prefix", "sold:", "--recheck-seconds", "2", ...words], {
      QUIPU_ENDPOINT: server.url,
    });

  test("finds the wrong counters while others sell, and repairs exactly these", async () => {
    const client = await connect(server.url);
    const sell = async (item: string): Promise<void> => {
      await database.query("INSERT INTO orders VALUES ($1, 1)", [item]);
      await client.counter(`sold:${item}`).add(1);
    };
    for (let order = 0; order < 30; order++) await sell(`quiet-${order % 3}`);
    // These are wrong: one count is lost, and one item has no orders.
    await client.counter("sold:quiet-1").add(-1);
    await client.counter("sold:ghost").add(4);
    let isOpen = true;
    const sellers = ["busy-1", "busy-2"].map(async (item) => {
      while (isOpen) await sell(item);
    });
    const shown = await compare();
    expect(shown).toMatchObject({ code: 1, stdout: expect.stringMatching(/2 wrong/) });
    expect(shown.stdout).toMatch(/sold:quiet-1 +10 +9 +-1\n/);
    expect(shown.stdout).toMatch(/sold:ghost +0 +4 +\+4\n/);
    expect(await compare("--repair")).toMatchObject({ code: 0, stdout: expect.stringMatching(/2 wrong, 2 repaired/) });
    isOpen = false;
    await Promise.all(sellers);
    await client.close();
    expect(await compare("--output", "json")).toMatchObject({
      code: 0,
      stdout: expect.stringContaining('"drifts": []'),
    });
  });

  /** Repairs the counters `left:…` by the table `stock`. */
  async function repair(source = address(), sql = "SELECT item, amount FROM stock"): Promise<RecountResult> {
    const [target, reader] = await Promise.all([connect(server.url), QuipuReader.open(server.url)]);
    const options = {
      reader,
      target,
      prefix: "left:",
      zeroesMissing: false,
      settle: async () => undefined,
      id: `repair ${repairs++}`,
    };
    try {
      return await recount({ ...options, truth: truthOfPostgres(source, sql, "left:") });
    } finally {
      reader.close();
      await target.close();
    }
  }
  let repairs = 0;

  test("rows that may be old, hidden or misnamed repair nothing", async () => {
    await database.query(`CREATE TABLE stock (item text, amount integer); INSERT INTO stock VALUES ('cap', 4), ('hat', 2);
      CREATE MATERIALIZED VIEW stock_view AS SELECT * FROM stock;
      CREATE ROLE tenant LOGIN; GRANT SELECT ON stock TO tenant;
      ALTER TABLE stock ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON stock USING (item = 'cap')`);
    await expect(repair(postgres.endpoints[1], "SELECT 'cap', 1")).rejects.toThrow("this server is a standby");
    await expect(repair(address(), "SELECT * FROM stock_view")).rejects.toThrow("stock_view is a materialized view");
    await expect(repair(address().replace("postgres@", "tenant@"))).rejects.toThrow(/row-level security.*BYPASSRLS/);
    await expect(repair(address(), "SELECT item::char(8), amount FROM stock")).rejects.toThrow('"cap     " is padded');
    expect(await repair()).toMatchObject({ compared: 2, repaired: 2 });
  });

  test("a logical replica and a foreign table repair nothing, also behind a view", async () => {
    const [port] = postgres.ports;
    await database.query("CREATE DATABASE reports");
    await database.query("CREATE PUBLICATION shop FOR TABLE stock");
    // A subscription cannot create its slot on its own server.
    await database.query("SELECT pg_create_logical_replication_slot('shop', 'pgoutput')");
    const reports = `postgresql://postgres@127.0.0.1:${port}/reports`;
    const client = new pg.Client(reports);
    await client.connect();
    onTestFinished(() => client.end());
    await client.query(`CREATE TABLE stock (item text, amount integer); CREATE VIEW copied AS SELECT * FROM stock;
      CREATE EXTENSION postgres_fdw;
      CREATE SERVER shop FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '${port}', dbname 'postgres');
      CREATE USER MAPPING FOR postgres SERVER shop;
      CREATE FOREIGN TABLE far (item text, amount integer) SERVER shop OPTIONS (table_name 'stock')`);
    await client.query(
      `CREATE SUBSCRIPTION shop CONNECTION '${address()}' PUBLICATION shop WITH (create_slot = false, enabled = false)`,
    );
    await expect(repair(reports, "SELECT 'cap', count(*) FROM copied")).rejects.toThrow("stock is a logical replica");
    await expect(repair(reports, "SELECT * FROM far")).rejects.toThrow("far is a foreign table");
    await database.query("DROP PUBLICATION shop");
  });

  test("what is still on its way to Quipu or to the database is not repaired", async () => {
    const problems = async (): Promise<unknown> =>
      (await repair()).drifts
        .toSorted((one, other) => one.key.localeCompare(other.key))
        .map(({ key, problem }) => [key, problem]);
    await database.query(schema);
    onTestFinished(async () => void (await database.query("DROP TABLE quipu_outbox")));
    await database.query(
      "UPDATE stock SET amount = amount + 1; INSERT INTO quipu_outbox (command) VALUES ('INCR left:cap')",
    );
    const waits = expect.stringContaining("row 1 of quipu_outbox is pending");
    expect(await problems()).toEqual([
      ["left:cap", waits],
      ["left:hat", waits],
    ]);
    await database.query("UPDATE quipu_outbox SET error = 'OUTOFBOUNDS'");
    expect(await problems()).toEqual([
      ["left:cap", expect.stringContaining("was rejected")],
      ["left:hat", undefined],
    ]);
    await database.query("DELETE FROM quipu_outbox");
    await database.query("BEGIN; UPDATE stock SET amount = 4 WHERE item = 'cap'; PREPARE TRANSACTION 'late'");
    expect(await problems()).toEqual([
      ["left:cap", expect.stringContaining("a prepared transaction has written to stock")],
    ]);
    await database.query("COMMIT PREPARED 'late'");
    expect(await problems()).toEqual([]);
  });

  test("a query that fails, or changes something, is refused", async () => {
    const refusal = async (sql: string, ...words: readonly string[]): Promise<string> => {
      const result = await runCli(["recount", address(), "--sql", sql, ...words], { QUIPU_ENDPOINT: server.url });
      expect(result.code).toBe(2);
      return result.stderr;
    };
    expect(await refusal("SELECT item FROM orders")).toContain("it has 1 columns instead of two");
    expect(await refusal("SELECT item, 1.5 FROM orders")).toContain("is 1.5, not a 64-bit integer");
    expect(await refusal("SELECT 'sold:' || item, 1 FROM orders", "--prefix", "sold:")).toContain(
      "Return names without the prefix",
    );
    expect(await refusal("SELECT nothing")).toContain('column "nothing" does not exist');
    expect(await refusal("DELETE FROM orders RETURNING item, amount")).toMatch(/PostgreSQL: /);
    const { rows } = await database.query<{ readonly count: string }>("SELECT count(*) FROM orders");
    expect(Number(rows[0]?.count)).toBeGreaterThan(0);
  });
});
