/**
 * `quipu changes`: a table in a real PostgreSQL catches up with the counters, whichever process was killed or stopped
 * meanwhile.
 */
import { randomBytes } from "node:crypto";
import path from "node:path";
import { type Postgres, postgresMissing, ServerProcess, startPostgres } from "@quipu/processes";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import pg from "pg";
import { type Client, connect } from "quipudb-client";
import { quipuCommand } from "quipudb/quipu-command";
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { ChangesTable } from "@quipu/connectors/changes/changes-table";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";

const root = temporaryDirectory();
const waitMsMax = 20_000;

describe.skipIf(postgresMissing() !== undefined)("counters in a table of PostgreSQL", () => {
  let postgres: Postgres;
  let pool: pg.Pool;
  let server: ChildServer;
  let client: Client;
  let follower: ServerProcess | undefined;

  beforeAll(async () => {
    postgres = await startPostgres();
    pool = new pg.Pool({ connectionString: address() });
    pool.on("error", () => undefined);
    const extraArguments = ["--log-level", "warn"];
    server = await ChildServer.start({ dataDirectory: path.join(root, "data"), extraArguments });
    client = await connect(server.url);
  });

  afterAll(async () => {
    await follower?.stop("SIGKILL");
    await client.close();
    server.killNow();
    await pool.end();
    await postgres.stop();
  });

  const address = (): string => `postgresql://postgres@127.0.0.1:${postgres.ports[0]}/postgres`;

  const start = async (endpoint = server.url, database = address()): Promise<void> => {
    await follower?.stop("SIGKILL");
    const words = ["changes", database, "--prefix", "stock:", "--create", "--endpoint", endpoint];
    follower = new ServerProcess({ name: "quipu changes", program: quipuCommand, arguments: words });
    await follower.untilReady(() => follower?.stdout.includes("is ready") === true, waitMsMax);
  };

  const untilEqual = async (expected: Readonly<Record<string, string>>): Promise<void> => {
    await vi.waitFor(async () => {
      const { rows } = await pool.query<{ readonly key: string; readonly value: string }>(
        "SELECT key, value FROM quipu_changes WHERE starts_with(key, 'stock:')",
      );
      expect(Object.fromEntries(rows.map(({ key, value }) => [key, value]))).toEqual(expected);
    }, waitMsMax);
  };

  test("it has all counters with the prefix, follows them, and goes on after each stop", async () => {
    await client.counter("stock:a").set(5n);
    await client.counter("stock:it's").set(-(2n ** 63n));
    await client.counter("other").set(1n);
    await client.run(["SET", "stock:name", "text"]);
    await start();
    await untilEqual({ "stock:a": "5", "stock:it's": "-9223372036854775808" });

    await client.counter("stock:a").add(1n);
    await client.counter("stock:b").add(2n);
    await client.counter("stock:it's").delete();
    await untilEqual({ "stock:a": "6", "stock:b": "2" });

    await follower?.stop("SIGKILL");
    await client.counter("stock:a").add(1n);
    await client.counter("stock:b").delete();
    await start();
    await untilEqual({ "stock:a": "7" });

    await follower?.stop("SIGTERM");
    await client.counter("stock:a").delete();
    // As after a restore: what happened since this position is unknown.
    await pool.query("UPDATE quipu_changes_position SET position = NULL");
    await client.counter("stock:c").set(3n);
    await start();
    await untilEqual({ "stock:c": "3" });

    await pool.query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'quipu changes'");
    await server.stop("SIGKILL");
    await server.restart();
    await client.counter("stock:c").add(1n);
    await untilEqual({ "stock:c": "4" });
  });

  test("with another cluster, whose log is shorter, the table gets the counters of that one", async () => {
    for (let i = 0; i < 50; i++) await client.counter("stock:c").add(1n);
    await start();
    await untilEqual({ "stock:c": "54" });
    await follower?.stop("SIGTERM");
    const other = await ChildServer.start({ dataDirectory: path.join(root, "other") });
    onTestFinished(() => other.killNow());
    const counters = await connect(other.url);
    onTestFinished(() => counters.close());
    await counters.counter("stock:new").add(1n);
    await start(other.url);
    await untilEqual({ "stock:new": "1" });
    await counters.counter("stock:new").add(1n);
    await untilEqual({ "stock:new": "2" });
    await follower?.stop("SIGTERM");
  });

  test("keys that are too long for an index are left out, and hold up no other", async () => {
    const leftOut: string[] = [];
    const table = new ChangesTable(address(), "long:", (key) => leftOut.push(key));
    const [fits, tooLong] = [2_600, 2_601].map((length) =>
      `long:${randomBytes(length).toString("hex")}`.slice(0, length),
    );
    const values = [fits, tooLong].map((key) => [key ?? "", 1n] as const);
    await table.progress();
    await table.write(new Map(values), { position: "0:1", round: 1n });
    expect(leftOut).toEqual([tooLong]);
    const { rows } = await pool.query("SELECT key FROM quipu_changes WHERE starts_with(key, 'long:')");
    expect(rows).toEqual([{ key: fits }]);
    await table.close();
  });

  test("a table that somebody empties, changes or drops is filled anew", async () => {
    const all = { "stock:c": "54", "stock:z": "2" };
    await client.counter("stock:z").set(2n);
    await start();
    await untilEqual(all);
    await pool.query(
      "DELETE FROM quipu_changes WHERE key = 'stock:z'; INSERT INTO quipu_changes VALUES ('stock:own', 1, now(), 99)",
    );
    await untilEqual(all);
    // Tools that load or clean a database switch ordinary triggers off in this way.
    const quietly = "SET LOCAL session_replication_role = replica; DELETE FROM quipu_changes";
    for (const statement of [quietly, "TRUNCATE quipu_changes", "DROP TABLE quipu_changes"]) {
      await follower?.stop("SIGTERM");
      await pool.query(statement);
      await start();
      await untilEqual(all);
    }
    // Without the position, rows of counters that have gone meanwhile must go too.
    await follower?.stop("SIGTERM");
    await pool.query("TRUNCATE quipu_changes_position");
    await client.counter("stock:z").delete();
    await start();
    await untilEqual({ "stock:c": "54" });
  });

  test("it says so while it cannot keep the table right", async () => {
    await pool.query("ALTER TABLE quipu_changes DISABLE TRIGGER quipu_changes_refill");
    await vi.waitFor(() => expect(follower?.stderr).toContain("missing or disabled"), waitMsMax);
    await pool.query("ALTER TABLE quipu_changes ENABLE TRIGGER quipu_changes_refill");
    await client.counter("stock:c").add(1n);
    await untilEqual({ "stock:c": "55" });
    await server.stop("SIGKILL");
    await vi.waitFor(() => expect(follower?.stderr).toContain("Quipu is not sending changes"), waitMsMax);
    await server.restart();
    await follower?.stop("SIGKILL");
    await pool.query(`CREATE ROLE blind LOGIN; GRANT ALL ON quipu_changes, quipu_changes_position TO blind;
      ALTER TABLE quipu_changes ENABLE ROW LEVEL SECURITY`);
    const table = new ChangesTable(address().replace("postgres@", "blind@"), "stock:");
    onTestFinished(() => table.close());
    await expect(table.prepare(false)).rejects.toThrow("row-level security");
    await pool.query("ALTER TABLE quipu_changes DISABLE ROW LEVEL SECURITY");
  });

  test("who writes notices that another one has written, or that the table was restored", async () => {
    const [table, other] = [new ChangesTable(address(), "shared:"), new ChangesTable(address(), "shared:")];
    await table.prepare(true);
    const progress = { position: "0:1", round: 1n };
    expect(await table.progress()).toEqual({ position: null, round: 0n });
    expect(await table.write(new Map([["shared:a", 1n]]), progress)).toBe(true);
    expect(await other.progress()).toEqual(progress);
    const later = { ...progress, position: "0:2" };
    expect(await other.write(new Map([["shared:a", 2n]]), later)).toBe(true);
    expect(await other.isAsLeft()).toBe(true);
    expect(await table.isAsLeft()).toBe(false);
    expect(await table.write(new Map([["shared:a", 1n]]), progress)).toBe(false);
    const { rows } = await pool.query("SELECT value FROM quipu_changes WHERE key = 'shared:a'");
    expect(rows).toEqual([{ value: "2" }]);
    await pool.query("DELETE FROM quipu_changes_position WHERE prefix = 'shared:'");
    expect(await other.write(new Map(), later)).toBe(false);
    await Promise.all([table.close(), other.close()]);
  });

  test.each(["part", "part:a:"])("a prefix that overlaps with another one is refused: %s", async (prefix) => {
    const [table, other] = [new ChangesTable(address(), "part:"), new ChangesTable(address(), prefix)];
    onTestFinished(async () => void (await Promise.all([table.close(), other.close()])));
    await table.prepare(true);
    await table.progress();
    const advice = "DELETE FROM quipu_changes_position WHERE prefix = 'part:'";
    await expect(other.prepare(true)).rejects.toThrow(advice);
    await pool.query(advice);
    await other.prepare(true);
  });

  test("the role needs no more rights than the guide says", async () => {
    await pool.query(`CREATE ROLE reporter LOGIN;
      GRANT SELECT, INSERT, UPDATE, DELETE ON quipu_changes, quipu_changes_position TO reporter`);
    await start(server.url, address().replace("postgres@", "reporter@"));
    await client.counter("stock:c").set(17n);
    await client.counter("stock:new").delete();
    await untilEqual({ "stock:c": "17" });
    await follower?.stop("SIGTERM");
  });

  test("after the database went back in time, the table becomes equal again, even if no counter changes", async () => {
    await client.counter("stock:c").set(1n);
    await start();
    await untilEqual({ "stock:c": "1" });
    await postgres.goBackAfter(async () => {
      await client.counter("stock:c").set(2n);
      await client.counter("stock:d").set(3n);
      await untilEqual({ "stock:c": "2", "stock:d": "3" });
    });
    await untilEqual({ "stock:c": "2", "stock:d": "3" });
    await follower?.stop("SIGTERM");
  });
});
