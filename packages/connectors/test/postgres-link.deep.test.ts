/**
 * The connections of `quipu outbox` and `quipu changes` to a failing PostgreSQL: what they leave behind, and what they
 * rely on.
 */
import pg from "pg";
import { type Postgres, postgresMissing, startPostgres } from "@quipu/processes";
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { ChangesTable } from "../src/changes/changes-table.ts";
import { PostgresLink, type PostgresLinkOptions } from "../src/outbox/postgres-link.ts";
import { PostgresRows } from "../src/outbox/postgres-rows.ts";
import { type CommandRow, nothingSettled } from "../src/outbox/row.ts";

const waitMsMax = 20_000;

describe.skipIf(postgresMissing() !== undefined)("the connection to PostgreSQL", { timeout: 120_000 }, () => {
  let postgres: Postgres;
  let primary = "";
  let client: pg.Client;

  beforeAll(async () => {
    postgres = await startPostgres({ hasReplica: true });
    [primary = ""] = postgres.endpoints;
    client = await connect(primary);
  }, 120_000);
  afterAll(async () => {
    await client?.end();
    await postgres?.stop();
  });

  async function connect(address: string): Promise<pg.Client> {
    const connected = new pg.Client(address);
    connected.on("error", () => undefined);
    await connected.connect();
    return connected;
  }

  function linkTo(address: string, options: Partial<PostgresLinkOptions>): PostgresLink {
    const link = new PostgresLink({ address, name: "under test", ...options });
    onTestFinished(() => link.close());
    return link;
  }

  async function untilNoneIsOpen(on: pg.Client): Promise<void> {
    await vi.waitFor(async () => {
      const { rows } = await on.query("SELECT query FROM pg_stat_activity WHERE application_name = 'under test'");
      expect(rows).toEqual([]);
    }, waitMsMax);
  }

  test("of several servers, the primary is used; a standby only if there is none, and the URL allows it", async () => {
    const [first, second] = postgres.endpoints.map((endpoint) => new URL(endpoint).host);
    const isStandby = (hosts: string, query = ""): Promise<unknown> =>
      linkTo(`postgres://postgres@${hosts}/postgres${query}`, { name: "list" }).query(
        "SELECT pg_is_in_recovery() AS is",
      );
    expect(await isStandby(`${second},${first}`)).toEqual([{ is: false }]);
    expect(await isStandby(`${second},${second}`)).toEqual([{ is: true }]);
    await expect(isStandby(`${second}`, "?target_session_attrs=read-write")).rejects.toThrow(/is a standby/);
    await expect(isStandby(`${first}`, "?sslmode=require")).rejects.toMatchObject({
      message: expect.stringContaining("sslmode=disable"),
      cause: { code: "INVALID_CONFIGURATION" },
    });
  });

  test("a statement that gets no answer in time does not go on waiting in the server", async () => {
    await client.query("CREATE TABLE held AS SELECT 1 AS id");
    const other = await connect(primary);
    onTestFinished(() => other.end());
    await other.query("BEGIN; DELETE FROM held");
    const link = linkTo(primary, { answerTimeoutMs: 300 });
    await expect(link.query("UPDATE held SET id = 2")).rejects.toMatchObject({ code: "CONNECTION_LOST" });
    await untilNoneIsOpen(client);
  });

  test("a database without UTF-8 gets what it can store, and nothing else waits", async () => {
    await client.query("CREATE DATABASE latin ENCODING 'LATIN1' TEMPLATE template0 LC_COLLATE 'C' LC_CTYPE 'C'");
    const address = primary.replace(/postgres$/, "latin");
    const latin = await connect(address);
    onTestFinished(() => latin.end());
    const rows = new PostgresRows(address);
    onTestFinished(() => rows.close());
    await rows.create();
    await latin.query("INSERT INTO quipu_outbox (command) VALUES ('NONSENSE')");
    const [row] = (await rows.exchange(nothingSettled, 10)) ?? [];
    const refused = [{ row: row as CommandRow, error: "ERR unknown command 'caf\u00E9\0 \u65E5\u{1F600}'" }];
    expect(await rows.exchange({ ...nothingSettled, refused }, 10)).toEqual([]);
    expect((await latin.query("SELECT error FROM quipu_outbox")).rows).toEqual([
      { error: "ERR unknown command 'caf\u00E9? ??'" },
    ]);

    const leftOut: string[] = [];
    const table = new ChangesTable(address, "x:", (key) => leftOut.push(key));
    onTestFinished(() => table.close());
    await table.prepare(true);
    await table.progress();
    const keys = ["x:a", "x:caf\u00E9", "x:\u65E5\u672C", Buffer.from("x:\xFF", "latin1").toString(), "x:\0"];
    const values = new Map(keys.map((key) => [key, 1n]));
    expect(await table.write(values, { position: "0:1", round: 1n })).toBe(true);
    expect(
      (await latin.query("SELECT key FROM quipu_changes ORDER BY key")).rows.map(({ key }) => key as string),
    ).toEqual(keys.slice(0, 2));
    expect(leftOut).toEqual(keys.slice(2));
  });

  test("orders are on the disk, and on the standby, before their commands run, whatever the role's settings", async () => {
    const settings = ["synchronous_commit = off", "client_min_messages = error"];
    for (const each of settings) await client.query(`ALTER ROLE postgres SET ${each}`);
    // The server itself would write them down after this time.
    await client.query("ALTER SYSTEM SET wal_writer_delay = '10s'");
    await client.query("SELECT pg_reload_conf()");
    const rows = new PostgresRows(primary);
    onTestFinished(() => rows.close());
    await rows.create();
    const application = await connect(primary);
    const order = "INSERT INTO quipu_outbox (command) VALUES ('INCR sold')";
    await application.query(order);
    const { rows: positions } = await application.query<{ readonly end: string }>(
      'SELECT pg_current_wal_insert_lsn() AS "end"',
    );
    expect(await rows.exchange(nothingSettled, 10)).toHaveLength(1);
    const { rows: written } = await application.query(
      `SELECT pg_current_wal_flush_lsn() >= $1::pg_lsn AS here, flush_lsn >= $1::pg_lsn AS there FROM pg_stat_replication`,
      [positions[0]?.end],
    );
    expect(written).toEqual([{ here: true, there: true }]);

    await postgres.kill(1);
    await application.query(order);
    const taken = rows.exchange(nothingSettled, 10);
    taken.catch(() => undefined);
    const cancel =
      "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND application_name = 'quipu outbox'";
    while ((await application.query(cancel)).rows.length === 0);
    await expect(taken).rejects.toThrow(/no standby has confirmed the commit/);
    await postgres.restart(1);
    expect(await rows.exchange(nothingSettled, 10)).toHaveLength(2);
    await application.end();
  });
});
