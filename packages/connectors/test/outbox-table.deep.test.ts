/** The tables of `quipu outbox` and `quipu changes` in a database with its own settings, triggers and privileges. */
import { execFileSync } from "node:child_process";
import { type Postgres, postgresMissing, startPostgres } from "@quipu/processes";
import pg from "pg";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { ChangesTable } from "../src/changes/changes-table.ts";
import { PostgresAway } from "../src/outbox/postgres-link.ts";
import { PostgresRows, schema } from "../src/outbox/postgres-rows.ts";
import { nothingSettled } from "../src/outbox/row.ts";

const dayMs = 86_400_000;
/** Quipu 1.0.0 created the table without the last statements. */
const openSchema = schema.slice(0, schema.indexOf("DO $private$"));

describe.skipIf(postgresMissing() !== undefined)("the tables of the connectors", { timeout: 60_000 }, () => {
  let postgres: Postgres;
  let databases = 0;

  beforeAll(async () => {
    postgres = await startPostgres();
    const roles = "CREATE ROLE anon; CREATE ROLE api LOGIN NOINHERIT IN ROLE anon; CREATE ROLE shop LOGIN";
    await ask(postgres.endpoints[0] ?? "", `${roles}; CREATE ROLE runner LOGIN`);
  }, 120_000);
  afterAll(() => postgres?.stop());

  async function ask(address: string, text: string) {
    const client = new pg.Client(address);
    await client.connect();
    try {
      return [await client.query(text)].flat().at(-1)?.rows ?? [];
    } finally {
      await client.end();
    }
  }

  async function database(setUp: string) {
    const [server = ""] = postgres.endpoints;
    const name = `shop${databases++}`;
    await ask(server, `CREATE DATABASE ${name}`);
    const address = server.replace(/postgres$/, name);
    const sql = (text: string) => ask(address, text.replaceAll("THIS", name));
    await sql(setUp);
    const open = (role = "postgres"): PostgresRows => {
      const rows = new PostgresRows(address.replace("postgres@", `${role}@`));
      onTestFinished(() => rows.close());
      return rows;
    };
    const grantees = async (): Promise<unknown[]> => {
      const rows = await sql(`SELECT DISTINCT grantee::regrole::text AS role FROM (
        SELECT relacl FROM pg_class WHERE relname LIKE 'quipu%' UNION ALL SELECT proacl FROM pg_proc WHERE proname LIKE 'quipu%'
      ) AS objects (acl), aclexplode(acl) WHERE grantee <> 'postgres'::regrole ORDER BY 1`);
      return rows.map(({ role }) => role);
    };
    return { address, sql, open, grantees };
  }

  const defaults = (roles: string, kinds = ["TABLES"]): string =>
    kinds.map((kind) => `ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON ${kind} TO ${roles};`).join("");
  const insert = "INSERT INTO quipu_outbox (command) VALUES ('INCR a');";

  test("new tables are private, and what is granted later stays", async () => {
    const { address, sql, open, grantees } = await database(
      defaults("anon, shop, PUBLIC", ["TABLES", "SEQUENCES", "FUNCTIONS"]),
    );
    const changes = new ChangesTable(address, "");
    onTestFinished(() => changes.close());
    await open().create();
    await changes.prepare(true);
    expect(await grantees()).toEqual([]);
    await sql("GRANT ALL ON quipu_outbox TO shop; GRANT ALL ON quipu_changes TO anon");
    expect([await open().makePrivate(), await changes.makePrivate()]).toEqual([[], []]);
    expect(await grantees()).toEqual(["anon", "shop"]);
    await sql(`SET ROLE shop; ${insert}`);
  });

  test("an open table is closed to an API's role, and keeps what was granted on purpose", async () => {
    const { sql, open } = await database(`${defaults("anon")} ${openSchema}
      GRANT INSERT ON quipu_outbox TO shop; GRANT SELECT, UPDATE, DELETE ON quipu_outbox TO runner`);
    await expect(open("runner").makePrivate()).rejects.toThrow("REVOKE ALL ON quipu_outbox FROM anon");
    expect(await open().makePrivate()).toEqual(["anon"]);
    await expect(sql(`SET ROLE anon; ${insert}`)).rejects.toThrow("permission denied");
    await sql(`SET ROLE shop; ${insert}`);
    expect(await open("runner").makePrivate()).toEqual([]);
  });

  test("a table that a dump has brought into a database with default privileges is closed again", async () => {
    const [original, copy] = [await database(schema), await database(defaults("anon"))];
    execFileSync("psql", ["-v", "ON_ERROR_STOP=1", copy.address], {
      input: execFileSync("pg_dump", [original.address]),
    });
    expect(await copy.open().makePrivate()).toEqual(["anon"]);
    expect(await copy.grantees()).toEqual([]);
  });

  test.each(["shop", "PUBLIC"])("if %s may be the application, the owner decides", async (role) => {
    const { sql, open } = await database(defaults(`${role}, runner`) + openSchema);
    const refusal = await open("runner").makePrivate().then(String, String);
    expect(refusal).toContain(`have opened quipu_outbox to ${role}.`);
    await expect(open().makePrivate()).rejects.toMatchObject({ code: "INVALID_CONFIGURATION" });
    await sql(`SET ROLE shop; ${insert}`);
    await sql(/COMMENT ON .*/.exec(refusal)?.[0] ?? "");
    expect(await open("runner").makePrivate()).toEqual([]);
  });

  test("the settings of the session change nothing", async () => {
    const settings = ["DateStyle = 'SQL, DMY'", "TimeZone = 'Asia/Kathmandu'", "extra_float_digits = -15"];
    settings.push("standard_conforming_strings = off", "default_transaction_isolation = serializable");
    const { sql, open } = await database(`${schema} ${insert}
      UPDATE quipu_outbox SET sent_at = '2020-02-03 04:05:06.789Z';
      ${settings.map((setting) => `ALTER DATABASE THIS SET ${setting};`).join("")}`);
    const rows = open();
    await rows.name();
    const taken = await rows.exchange(nothingSettled, 10);
    expect(taken).toMatchObject([{ sentAtMs: Date.parse("2020-02-03T04:05:06.789Z") }]);
    await rows.exchange({ ...nothingSettled, refused: taken.map((row) => ({ row, error: "it's \\n" })) }, 10);
    expect(await sql("SELECT error FROM quipu_outbox")).toEqual([{ error: "it's \\n" }]);
  });

  const trigger = (body: string, when = "true"): string => `CREATE TABLE calls (setting text);
    CREATE FUNCTION called() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN ${body}; RETURN NULL; END $$;
    CREATE TRIGGER called AFTER UPDATE ON quipu_outbox FOR EACH ROW WHEN (${when}) EXECUTE FUNCTION called();`;

  test("triggers run with the database's planner settings, and once for each result", async () => {
    const record = "INSERT INTO calls SELECT current_setting('enable_seqscan') || current_setting('enable_bitmapscan')";
    const { sql, open } = await database(
      `${schema} ${insert} ${trigger(record)} ALTER DATABASE THIS SET enable_bitmapscan = off`,
    );
    const rows = open();
    const answered = (await rows.exchange(nothingSettled, 10)).map((row) => ({ row, reply: "1" }));
    // The second time is the retry after a lost reply.
    for (let i = 0; i < 2; i++) await rows.exchange({ ...nothingSettled, answered }, 10);
    expect(await sql("SELECT setting FROM calls")).toEqual([{ setting: "onoff" }, { setting: "onoff" }]);
  });

  test("rows whose triggers exceed the timeout together are stored in parts", async () => {
    const slow = trigger("PERFORM pg_sleep(0.02)", "NEW.done_at IS NOT NULL");
    const { sql, open } = await database(
      `${schema} ${insert.repeat(16)} ${slow} ALTER DATABASE THIS SET statement_timeout = 300`,
    );
    const rows = open();
    const answered = (await rows.exchange(nothingSettled, 16)).map((row) => ({ row, reply: "1" }));
    const store = (): Promise<unknown> => rows.exchange({ ...nothingSettled, answered }, 16);
    await expect(store()).rejects.toThrow("statement timeout");
    await expect.poll(store, { timeout: 10_000 }).toEqual([]);
    expect(await sql("SELECT FROM quipu_outbox WHERE done_at IS NULL")).toEqual([]);
  });

  test("a row may have been sent since it was created, and a retry since it was refused", async () => {
    const { sql, open } = await database(
      `${schema} ${insert} UPDATE quipu_outbox SET created_at = now() - '72h'::interval`,
    );
    const daysOld = (taken: readonly { sentAtMs: number }[]): number[] =>
      taken.map(({ sentAtMs }) => Math.floor((Date.now() + 60_000 - sentAtMs) / dayMs));
    const rows = open();
    const refuse = (taken: Awaited<ReturnType<PostgresRows["exchange"]>>): Promise<unknown> =>
      rows.exchange({ ...nothingSettled, refused: taken.map((row) => ({ row, error: "no" })) }, 10);
    const first = await rows.exchange(nothingSettled, 10);
    expect([daysOld(first), first[0].mayHaveBeenRefused]).toEqual([[3], true]);
    await refuse(first);
    await sql("UPDATE quipu_outbox SET error = NULL");
    const second = await open().exchange(nothingSettled, 10);
    expect(daysOld(second)).toEqual([0]);
    await refuse(second);
    // A retry two days after the refusal.
    const retry = "UPDATE quipu_outbox SET error = NULL, sent_at = sent_at - '48h'::interval";
    await sql(retry);
    expect(daysOld(await rows.exchange(nothingSettled, 10))).toEqual([0]);
    // A row that was taken keeps its time, however long it waits.
    await sql(retry);
    expect(daysOld(await rows.exchange(nothingSettled, 10))).toEqual([2]);
    // A process that has just started cannot tell a retry from a row in a backup.
    await refuse(second);
    await sql(retry);
    expect(daysOld(await open().exchange(nothingSettled, 10))).toEqual([2]);
  });

  test("a process leaves its lock when the server is away, and has another one after the restart", async () => {
    const { address, open } = await database(schema + insert);
    const [rows, changes] = [open(), new ChangesTable(address, "")];
    onTestFinished(() => changes.close());
    await changes.prepare(true);
    const [before] = await Promise.all([rows.name(), changes.name()]);
    await postgres.kill(0);
    await expect(rows.exchange(nothingSettled, 10)).rejects.toBeInstanceOf(PostgresAway);
    await postgres.restart(0);
    await expect(rows.exchange(nothingSettled, 10)).rejects.toThrow("has restarted");
    await expect(changes.progress()).rejects.toThrow("has restarted");
    const after = await rows.name();
    expect([after.name === before.name, after.server === before.server]).toEqual([true, false]);
    expect(await rows.exchange(nothingSettled, 10)).toHaveLength(1);
  });
});
