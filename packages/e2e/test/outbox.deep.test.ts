/** `quipu outbox` against a real PostgreSQL: each row is applied once, whichever process crashes and whenever. */
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import path from "node:path";
import { promisify } from "node:util";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { type Postgres, postgresMissing, ServerProcess, startPostgres } from "@quipu/processes";
import { turnsIn } from "@quipu/testkit/fixtures/guide-page";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { until } from "@quipu/testkit/fixtures/until";
import fastify, { type FastifyInstance } from "fastify";
import knex, { type Knex } from "knex";
import pg from "pg";
import { type Client, connect, type Lock } from "quipudb-client";
import { type CommandLink, Pipeline } from "quipudb-client/pipeline";
import { quipuCommand } from "quipudb/quipu-command";
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, onTestFinished, test, vi } from "vitest";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { OnceSender } from "@quipu/connectors/outbox/once-sender";
import { nameOf, PostgresLink } from "@quipu/connectors/outbox/postgres-link";
import { PostgresRows, schema } from "@quipu/connectors/outbox/postgres-rows";
import { nothingSettled } from "@quipu/connectors/outbox/row";
import { serveTable, Waker } from "@quipu/connectors/outbox/serve-table";

const root = temporaryDirectory();
/** A process that was killed keeps its lock for 5 s. */
const takeOverMsMax = 20_000;

const isRead = (command: string): boolean => /^(redis GET|sql -c "SELECT) /.test(command);

describe.skipIf(postgresMissing() !== undefined)("commands in a table of PostgreSQL", () => {
  let postgres: Postgres;
  let pool: pg.Pool;
  let server: ChildServer;
  let client: Client;
  const runners = new Set<ServerProcess>();

  beforeAll(async () => {
    postgres = await startPostgres({ settings: ["max_prepared_transactions=2"] });
    pool = new pg.Pool({ connectionString: address(), max: 32 });
    pool.on("error", () => undefined);
    server = await ChildServer.start({
      dataDirectory: path.join(root, "data"),
      extraArguments: ["--log-level", "warn"],
    });
    client = await connect(server.url);
  });

  beforeEach(async () => {
    await pool.query("DROP TABLE IF EXISTS orders, quipu_outbox");
    await pool.query("CREATE TABLE orders (item text NOT NULL, amount integer NOT NULL)");
  });

  afterEach(async () => {
    // They release their lock, so that the next test need not wait for it.
    await Promise.all([...runners].map((runner) => runner.stop("SIGTERM")));
    runners.clear();
  });

  afterAll(async () => {
    await client.close();
    server.killNow();
    await pool.end();
    await postgres.stop();
  });

  const address = (): string => `postgresql://postgres@127.0.0.1:${postgres.ports[0]}/postgres`;

  const start = async (database: string = address()): Promise<ServerProcess> => {
    const runner = new ServerProcess({
      name: "quipu outbox",
      program: quipuCommand,
      arguments: ["outbox", database, "--create", "--endpoint", server.url],
    });
    runners.add(runner);
    await runner.untilReady(() => runner.stdout.includes("is ready"), takeOverMsMax);
    return runner;
  };

  /**
   * Handles a request like a web application: all in one transaction, like `knex.transaction` or
   * `sequelize.transaction`.
   */
  const transaction = async (work: (query: pg.PoolClient) => Promise<void>): Promise<void> => {
    const connection = await pool.connect();
    try {
      await connection.query("BEGIN");
      await work(connection);
      await connection.query("COMMIT");
    } catch (error) {
      await connection.query("ROLLBACK");
      throw error;
    } finally {
      connection.release();
    }
  };

  const order = (item: string, amount: number): Promise<void> =>
    transaction(async (query) => {
      await query.query("INSERT INTO orders VALUES ($1, $2)", [item, amount]);
      const command = JSON.stringify(["INCRBY", `left:${item}`, -amount]);
      await query.query("INSERT INTO quipu_outbox (command) VALUES ($1)", [command]);
    });

  const openRows = async (): Promise<number> => {
    const { rows } = await pool.query<{ readonly count: string }>(
      "SELECT count(*) FROM quipu_outbox WHERE error IS NULL AND done_at IS NULL",
    );
    return Number(rows[0]?.count);
  };
  const untilDone = (): Promise<void> => until(async () => (await openRows()) === 0, takeOverMsMax);

  test("counters follow the orders of a web application; what was rolled back does not count", async () => {
    await start();
    const item = "shirt";
    await Promise.all(Array.from({ length: 200 }, (_, index) => order(item, (index % 3) + 1)));
    const failing = transaction(async (query) => {
      await query.query("INSERT INTO quipu_outbox (command) VALUES ('INCRBY left:shirt -1000')");
      await query.query("INSERT INTO orders VALUES (NULL, 1)");
    });
    await expect(failing).rejects.toThrow(/null value/);
    await untilDone();
    const { rows } = await pool.query<{ readonly sum: string }>("SELECT sum(amount) FROM orders");
    expect(await client.counter(`left:${item}`).get()).toBe(-BigInt(rows[0]?.sum ?? ""));
  });

  test("a refused command stays with the reason, holds up no other, and can be tried again", async () => {
    await client.setRule("ticket:", { min: 0n });
    await client.counter("ticket:may").set(3n);
    await start();
    const insert = "INSERT INTO quipu_outbox (command) VALUES";
    await pool.query(
      `${insert} ('DECRBY ticket:may 2'), ('DECRBY ticket:may 2'), ('DECR ticket:may'), ('NONSENSE'), ('SET "a')`,
    );
    await untilDone();
    expect(await client.counter("ticket:may").get()).toBe(0n);
    const { rows } = await pool.query("SELECT command, error FROM quipu_outbox ORDER BY id");
    expect(rows).toEqual([
      { command: "DECRBY ticket:may 2", error: expect.stringMatching(/^OUTOFBOUNDS /) },
      { command: "NONSENSE", error: expect.stringMatching(/^ERR unknown command/) },
      { command: 'SET "a', error: "ERR unbalanced quotes in the command" },
    ]);
    await client.counter("ticket:may").add(5n);
    await pool.query("UPDATE quipu_outbox SET error = NULL WHERE command LIKE 'DECRBY%'");
    await untilDone();
    expect(await client.counter("ticket:may").get()).toBe(3n);
  });

  test("a command that its own fence refuses stays with the reason", async () => {
    await start();
    await pool.query("INSERT INTO quipu_outbox (command) VALUES ('Q.FENCE job 3 INCR fenced'), ('INCR unfenced')");
    await untilDone();
    const { rows } = await pool.query("SELECT error FROM quipu_outbox");
    expect(rows).toEqual([{ error: expect.stringMatching(/^FENCED .*job/) }]);
    expect(await client.counter("unfenced").get()).toBe(1n);
  });

  test("a transaction that commits late is not forgotten", async () => {
    await start();
    await transaction(async (query) => {
      await query.query("INSERT INTO quipu_outbox (command) VALUES ('INCRBY late 1')");
      await pool.query("INSERT INTO quipu_outbox (command) VALUES ('INCRBY late 10')");
      await until(async () => (await client.counter("late").get()) === 10n);
    });
    await until(async () => (await client.counter("late").get()) === 11n);
  });

  test("a database that was restored repeats neither commands nor idempotency keys", async () => {
    const first = await start();
    await first.stop("SIGTERM");
    await pool.query("INSERT INTO quipu_outbox (command) VALUES ('INCR restored')");
    const { rows } = await pool.query("SELECT * FROM quipu_outbox");
    await start();
    await untilDone();
    const [{ id, once }] = rows as [{ readonly id: string; readonly once: string }];
    const restore =
      "INSERT INTO quipu_outbox (id, command, once) OVERRIDING SYSTEM VALUE VALUES ($1, 'INCR restored', $2)";
    await pool.query(restore, [id, once]);
    await untilDone();
    expect(await client.counter("restored").get()).toBe(1n);
    const again = "INSERT INTO quipu_outbox (id, command) OVERRIDING SYSTEM VALUE VALUES ($1, 'INCR restored')";
    await pool.query(again, [id]);
    await untilDone();
    expect(await client.counter("restored").get()).toBe(2n);
  });

  test("after pg_restore, commands that were done are not done again, and no refusal invites to try again", async () => {
    await pool.query(await runCli(["outbox", "--schema"]).then(({ stdout }) => stdout));
    await pool.query("INSERT INTO quipu_outbox (command) VALUES ('INCRBY back:c 5')");
    const dump = path.join(root, "dump");
    await promisify(execFile)("pg_dump", ["-Fc", "-t", "quipu_outbox", "-f", dump, address()]);
    const first = await start();
    await untilDone();
    await first.stop("SIGTERM");
    const restore = (database: string): Promise<unknown> =>
      promisify(execFile)("pg_restore", ["--clean", "--if-exists", "-d", database, dump]);
    await restore(address());
    expect(await openRows()).toBe(1);
    await start();
    await untilDone();
    // In another database, the lock has another name.
    await pool.query("CREATE DATABASE other");
    const other = address().replace(/postgres$/, "other");
    const there = new pg.Client(other);
    await there.connect();
    await restore(other);
    await start(other);
    await until(
      async () => (await there.query("SELECT FROM quipu_outbox WHERE error IS NULL")).rowCount === 0,
      takeOverMsMax,
    );
    for (const database of [pool, there])
      expect((await database.query("SELECT error FROM quipu_outbox")).rows).toEqual([]);
    expect(await client.counter("back:c").get()).toBe(5n);
    await there.end();
  });

  test("a restored row that is older than the retention is refused, and runs if somebody retries it", async () => {
    await pool.query(schema);
    await pool.query("INSERT INTO quipu_outbox (command, created_at) VALUES ('INCR old', now() - interval '25 hours')");
    await start();
    await untilDone();
    const { rows } = await pool.query("SELECT error FROM quipu_outbox");
    expect(rows).toEqual([{ error: expect.stringMatching(/^IDEMPOTENCYEXPIRED /) }]);
    expect(await client.run(["EXISTS", "old"])).toBe(0);
    await pool.query("UPDATE quipu_outbox SET error = NULL");
    await untilDone();
    expect(await client.counter("old").get()).toBe(1n);
  });

  test("a restored row that was refused and then retried with success does not run again", async () => {
    await client.setRule("hat:", { min: 0n });
    await pool.query(`${schema} INSERT INTO quipu_outbox (command) VALUES ('DECRBY hat:red 2')`);
    await pool.query("CREATE TABLE backup AS TABLE quipu_outbox");
    const retry = () => pool.query("UPDATE quipu_outbox SET error = NULL").then(untilDone);
    await start();
    await untilDone();
    await retry();
    await client.counter("hat:red").set(10n);
    await retry();
    await pool.query("INSERT INTO quipu_outbox OVERRIDING SYSTEM VALUE TABLE backup; DROP TABLE backup");
    await untilDone();
    // Quipu still has both refusals, and repeats them.
    await retry().then(retry);
    expect((await pool.query("TABLE quipu_outbox")).rows).toEqual([]);
    expect(await client.counter("hat:red").get()).toBe(8n);
  });

  test("a physical copy of the database is served at the same time, but not beside Quipu 1.0.0", async () => {
    const copies = await startPostgres({ hasReplica: true, isAsynchronous: true });
    onTestFinished(() => copies.stop());
    await copies.promote();
    const links = copies.endpoints.map((address) => new PostgresLink({ address, name: "application" }));
    onTestFinished(async () => void (await Promise.all(links.map((link) => link.close()))));
    for (const link of links) await link.query(`${schema} INSERT INTO quipu_outbox (command) VALUES ('INCR copies')`);
    const earlier = await client.lock((await nameOf(links[0] as PostgresLink, "quipu_outbox")).name);
    for (const endpoint of copies.endpoints) await start(endpoint);
    await until(async () => (await client.locks()).filter(({ state }) => state === "waiting").length === 2);
    expect(await client.run(["EXISTS", "copies"])).toBe(0);
    await earlier?.release();
    await until(async () => (await client.counter("copies").get()) === 2n, takeOverMsMax);
  });

  test("a table has one lock, also after a restore while it is served; another table has another one", async () => {
    const rows = new PostgresRows(address());
    onTestFinished(() => rows.close());
    await rows.create();
    const name = await rows.name();
    const order = "INSERT INTO quipu_outbox (command) VALUES ('INCR a')";
    await pool.query(order);
    await pool.query(
      "CREATE TABLE copy (LIKE quipu_outbox INCLUDING ALL); INSERT INTO copy (command) VALUES ('INCR b')",
    );
    await pool.query("DROP TABLE quipu_outbox; ALTER TABLE copy RENAME TO quipu_outbox");
    expect(await rows.exchange(nothingSettled, 10)).toMatchObject([{ command: "INCR b" }]);
    expect(await rows.name()).toEqual(name);
    // The same address leads to another table: PostgreSQL looks into the schema of the user first.
    await pool.query("CREATE SCHEMA postgres; ALTER TABLE quipu_outbox SET SCHEMA postgres");
    onTestFinished(async () => void (await pool.query("DROP SCHEMA postgres CASCADE")));
    await expect(rows.exchange(nothingSettled, 10)).rejects.toThrow("another table");
    expect(await rows.name()).not.toEqual(name);
    expect(await rows.exchange(nothingSettled, 10)).toHaveLength(1);
  });

  test("each row is applied once while processes, connections and the server are killed", async () => {
    const processes = [await start(), await start()];
    const items = ["a", "b", "c"];
    let isOpen = true;
    let sold = 0;
    const sellers = items.map(async (item) => {
      while (isOpen) {
        await order(item, 1).catch(() => undefined);
        sold += 1;
      }
    });
    const progress = async (): Promise<void> => {
      const before = sold;
      await until(() => sold > before + 200, takeOverMsMax);
    };
    for (let round = 0; round < 2; round++) {
      await progress();
      await processes[round]?.stop("SIGKILL");
      processes.push(await start());
      await progress();
      await server.stop("SIGKILL");
      await server.restart();
      await progress();
      await pool.query(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'quipu outbox'",
      );
    }
    isOpen = false;
    await Promise.all(sellers);
    await untilDone();
    const { rows } = await pool.query<{ readonly item: string; readonly sum: string }>(
      "SELECT item, sum(amount) FROM orders GROUP BY item ORDER BY item",
    );
    expect(rows.map(({ item }) => item)).toEqual(items);
    for (const { item, sum } of rows) expect(await client.counter(`left:${item}`).get()).toBe(-BigInt(sum));
  }, 90_000);

  describe("a process that crashes at any step", () => {
    class Crash extends Error {}
    const pause = (ms: number): Promise<void> => new Promise((resolve) => void setTimeout(resolve, ms));

    /** Serves the table in this process. `step` runs before and after each message to either side. */
    async function serve(step: (name: string) => void, until: (rows: number) => boolean): Promise<void> {
      const wrapped = async <Result>(name: string, work: () => Promise<Result>): Promise<Result> => {
        step(`before ${name}`);
        const result = await work();
        step(`after ${name}`);
        return result;
      };
      const ending = new AbortController();
      const waker = new Waker(new NodeClock());
      const rows = new PostgresRows(address());
      const links: Pipeline[] = [];
      const openLink = async (): Promise<CommandLink> => {
        const link = await Pipeline.open(server.url);
        links.push(link);
        return {
          ask: (count, write) => wrapped("sending", () => link.ask(count, write)),
          close: () => link.close(),
        };
      };
      const exchange: PostgresRows["exchange"] = async (settled, limit) => {
        const found = await wrapped("exchange", () => rows.exchange(settled, limit));
        if (until(found?.length ?? 0)) ending.abort();
        return found;
      };
      const sender = new OnceSender({ openLink, clock: new NodeClock(), onTrouble: () => undefined });
      const lock = await client.lock("test-table", { waitMs: 1000 });
      try {
        const service = { rows: { exchange }, sender, waker, pause, onTrouble: () => undefined };
        await serveTable(service, lock as Lock, ending.signal);
      } finally {
        await lock?.release();
        for (const link of links) link.close();
        await rows.close();
      }
    }

    test("leaves nothing half done, and nothing is done twice", async () => {
      await pool.query(await runCli(["outbox", "--schema"]).then(({ stdout }) => stdout));
      await client.setRule("crash:", { min: 0n });
      const steps: string[] = [];
      for (let crashAt = 0; ; crashAt++) {
        const key = `crash:${crashAt}`;
        await client.counter(key).set(5n);
        const commands = [`DECRBY ${key} 2`, `DECRBY ${key} 9`, `DECR ${key}`, `SET ${key}:last 1`, `INCR ${key}:last`];
        await pool.query("INSERT INTO quipu_outbox (command) SELECT unnest($1::text[])", [commands]);
        const passed: string[] = [];
        const crash = (name: string): void => {
          if (passed.length === crashAt) throw new Crash(name);
          passed.push(name);
        };
        const end = await serve(crash, (rows) => rows === 0).catch((error: unknown) => error);
        if (end !== undefined) expect(end).toBeInstanceOf(Crash);
        await serve(
          () => undefined,
          (rows) => rows === 0,
        );
        expect(await client.getMany([key, `${key}:last`]), passed.join()).toEqual([2n, 2n]);
        const { rows } = await pool.query("DELETE FROM quipu_outbox RETURNING command, error");
        expect(rows).toEqual([{ command: `DECRBY ${key} 9`, error: expect.stringMatching(/^OUTOFBOUNDS /) }]);
        if (end === undefined) {
          steps.push(...passed);
          break;
        }
      }
      // Rows are taken, sent (SET and INCR of one key in turn, and the note of the refusal), and written down.
      expect(steps).toEqual(
        ["exchange", "sending", "sending", "sending", "exchange"].flatMap((name) => [
          `before ${name}`,
          `after ${name}`,
        ]),
      );
    });
  });

  test("a row whose reply says no stays, and so does one whose reply only the application can judge", async () => {
    await client.counter("no:a").set(5n);
    await client.counter("no:held").set(9n);
    await client.run(["HSET", "no:hash", "field", "1"]);
    await client.hold({ "no:held": -2n }, { id: "no:hold", forMs: 600_000 });
    await client.hold({ "yes:held": 2n }, { id: "yes:hold", forMs: 600_000 });
    await client.run(["PEXPIRE", "no:held", "1"]);
    await until(async () => (await client.run(["EXISTS", "no:held"])) === 0);
    await client.run(["SET", "no:empty", "0"]);
    const no = [
      ...[
        "Q.SETTLE no:hold",
        "Q.CAS no:a 4 6",
        "SET no:a 1 NX",
        "SET no:a 1 NX GET",
        "SET no:none 1 XX",
        "SETNX no:a 1",
      ],
      ...[
        "MSETNX no:a 1 no:b 1",
        "HSETNX no:hash field 2",
        "RENAMENX no:a no:empty",
        "EXPIRE no:none 60",
        "GETEX no:none EX 5",
      ],
      ...["DELEX no:a IFEQ 4", "CL.THROTTLE no:bucket 1 1 60 5", "INCREX no:a BYINT 5 UBOUND 6"],
      ...["Q.TRANSACTION INCR no:other CAS no:a 4 6", "Q.TRANSACTION IF no:a EXISTS *4 SET no:a 1 NX"],
    ];
    const yes = [
      ...[
        "Q.SETTLE yes:hold",
        "Q.CAS yes:a ~ 0",
        "SET yes:b NX",
        "SET yes:c 1 NX GET",
        "SET yes:c 2 XX GET",
        "DEL yes:none",
      ],
      ...["INCRBY yes:zero 0", "EXPIRE yes:c 60", "CL.THROTTLE yes:bucket 1 1 60", "INCREX yes:d BYINT 5 UBOUND 6"],
      ...["Q.HOLD yes:other 60000 ADD yes:e 1", "Q.TRANSACTION INCR yes:f CAS yes:a 0 1"],
    ];
    const unknown = [`EVAL "return redis.call('INCRBY', KEYS[1], 0)" 1 no:a`, "Q.HOLD no:some 60000 UPTO ADD no:a -1"];
    await start();
    await pool.query("INSERT INTO quipu_outbox (command) SELECT unnest($1::text[])", [[...no, ...yes, ...unknown]]);
    await untilDone();
    const { rows } = await pool.query(
      "SELECT command, split_part(error, ' ', 1) AS word FROM quipu_outbox ORDER BY id",
    );
    expect(rows).toEqual([
      ...no.map((command, index) => ({ command, word: index === 0 ? "GONE" : "DECLINED" })),
      ...unknown.map((command) => ({ command, word: null })),
    ]);
  });

  test("the application reads each result by its own id, also of a prepared transaction", async () => {
    await start();
    await pool.query(String.raw`BEGIN;
      INSERT INTO quipu_outbox (reference, command) VALUES
        ('large', 'INCRBY own:a 9223372036854775807'), ('full', 'INCR own:a'), ('taken', 'Q.CAS own:a 0 1'),
        ('set', 'SET own:text "it''s \"\\\x00"'), ('text', 'GET own:text');
      PREPARE TRANSACTION 'order'`);
    await pool.query("COMMIT PREPARED 'order'");
    await untilDone();
    // Rows that stay are not run again with later ones.
    await pool.query("INSERT INTO quipu_outbox (command) VALUES ('DECR own:a')");
    await untilDone();
    const text = "SELECT reference, reply::text, done_at IS NOT NULL, error IS NOT NULL FROM quipu_outbox ORDER BY id";
    expect((await pool.query({ text, rowMode: "array" })).rows).toEqual([
      ["large", "9223372036854775807", true, false],
      ["full", null, false, true],
      ["taken", "[0, 9223372036854775807]", false, true],
      ["set", '"OK"', true, false],
      ["text", JSON.stringify("it's \"\\?"), true, false],
    ]);
  });

  test("it says so if it cannot see all rows, at the start and later, and goes on with a policy", async () => {
    await pool.query(schema);
    await pool.query(`CREATE ROLE blind LOGIN; GRANT SELECT, UPDATE, DELETE ON quipu_outbox TO blind;
      CREATE SCHEMA tenant; CREATE TABLE tenant.quipu_outbox ()`);
    onTestFinished(async () => void (await pool.query("DROP SCHEMA tenant CASCADE")));
    const blind = address().replace("postgres@", "blind@");
    const runner = await start(blind);
    await until(() => runner.stderr.includes("tenant.quipu_outbox"), takeOverMsMax);
    await pool.query(`ALTER TABLE quipu_outbox ENABLE ROW LEVEL SECURITY;
      CREATE POLICY some_rows ON quipu_outbox USING (id < 0); INSERT INTO quipu_outbox (command) VALUES ('INCR seen')`);
    await until(() => runner.stderr.includes("row-level security"), takeOverMsMax);
    const { code, stderr } = await runCli(["outbox", blind, "--endpoint", server.url]);
    expect(code).toBe(2);
    await pool.query(/CREATE POLICY .*\(true\)/.exec(stderr)?.[0] ?? "");
    await untilDone();
    expect(await client.counter("seen").get()).toBe(1n);
  });

  test("the guide happens as it is written", async () => {
    await pool.query("DROP TABLE orders");
    await start();
    const words = ["changes", address(), "--prefix", "stock:", "--create", "--endpoint", server.url];
    const changes = new ServerProcess({ name: "quipu changes", program: quipuCommand, arguments: words });
    runners.add(changes);
    await changes.untilReady(() => changes.stdout.includes("is ready"), takeOverMsMax);
    const page = readFileSync(
      path.resolve(import.meta.dirname, "../../../docs/guides/orders-in-postgresql.md"),
      "utf8",
    );
    const functions = [
      `redis() { redis-cli --no-raw -p ${server.respPort} "$@"; }`,
      `sql() { psql -qAtX ${address()} "$@"; }`,
    ];
    const inShell = async (command: string): Promise<string> => {
      const { stdout } = await promisify(execFile)("bash", ["-c", [...functions, command].join("\n")]);
      return stdout.trimEnd();
    };
    const turns = turnsIn(page);
    expect(turns.length).toBeGreaterThan(9);
    for (const { command, reply } of turns) {
      // Counters and rows follow some milliseconds later.
      await (isRead(command)
        ? vi.waitFor(async () => expect(await inShell(command), command).toBe(reply), takeOverMsMax)
        : inShell(command).then((shown) => expect(shown, command).toBe(reply)));
    }
    const code = /^```js\n(.*?)^```/ms.exec(page)?.[1] ?? "";
    const module = (await import(`data:text/javascript,${encodeURIComponent(code)}`)) as {
      readonly addOrders: (server: FastifyInstance, database: Knex) => void;
    };
    const database = knex({ client: "pg", connection: address() });
    const shop = fastify();
    onTestFinished(async () => void (await Promise.all([shop.close(), database.destroy()])));
    module.addOrders(shop, database);
    const order = async (amount: number): Promise<number> =>
      (await shop.inject({ method: "POST", url: "/orders", payload: { item: "shirt", amount } })).statusCode;
    expect(await order(4)).toBe(201);
    expect(await order(-4)).toBe(400);
    // Too large for the column: the command is rolled back.
    expect(await order(3_000_000_000)).toBe(500);
    await untilDone();
    expect(await client.counter("stock:shirt").get()).toBe(5n);
    await pool.query(/^```sql\n(.*?)^```/ms.exec(page)?.[1] ?? "");
    for (const amount of [3, 30]) expect(await order(amount)).toBe(201);
    await untilDone();
    const { rows } = await pool.query("SELECT amount, state FROM orders WHERE amount IN (3, 30) ORDER BY amount");
    expect(rows).toEqual([
      { amount: 3, state: "confirmed" },
      { amount: 30, state: "refused" },
    ]);
  });

  test("roles need no more rights than the guide says", async () => {
    await pool.query(await runCli(["outbox", "--schema"]).then(({ stdout }) => stdout));
    await pool.query(`
      DROP ROLE IF EXISTS shop, runner;
      CREATE ROLE shop LOGIN; GRANT INSERT ON quipu_outbox TO shop;
      CREATE ROLE runner LOGIN; GRANT SELECT, UPDATE, DELETE ON quipu_outbox TO runner`);
    const as = (role: string): string => address().replace("postgres@", `${role}@`);
    await start(as("runner"));
    const shop = new pg.Client(as("shop"));
    await shop.connect();
    await shop.query("INSERT INTO quipu_outbox (command) VALUES ('INCR by:shop'), ('MISTAKE')");
    await shop.end();
    await untilDone();
    expect(await client.counter("by:shop").get()).toBe(1n);
    await pool.query("DROP OWNED BY shop, runner; DROP ROLE shop, runner");
  });

  test("it waits for Quipu and PostgreSQL, but not for a database that does not exist", async () => {
    const late = await ChildServer.prepare({ dataDirectory: path.join(root, "late") });
    onTestFinished(() => late.killNow());
    await pool.query("CREATE DATABASE late ALLOW_CONNECTIONS false");
    const runner = (database: string): ServerProcess => {
      const words = ["outbox", address().replace(/postgres$/, database), "--create", "--endpoint", late.httpUrl];
      const started = new ServerProcess({ name: "quipu outbox", program: quipuCommand, arguments: words });
      runners.add(started);
      return started;
    };
    const [waiting, hopeless] = [runner("late"), runner("missing")];
    const waitsFor = (text: RegExp): Promise<void> => until(() => text.test(waiting.stderr), takeOverMsMax);
    await waitsFor(/waiting for Quipu .*no server is listening|no server is listening.*waiting for Quipu/);
    await late.restart();
    expect((await hopeless.exited).code).toBe(2);
    await waitsFor(/not currently accepting connections/);
    await pool.query("ALTER DATABASE late ALLOW_CONNECTIONS true");
    await waiting.untilReady(() => waiting.stdout.includes("is ready"), takeOverMsMax);
  });

  test("without the table it says what to do", async () => {
    const result = await runCli(["outbox", address(), "--endpoint", server.url]);
    expect(result).toMatchObject({ code: 2, stderr: expect.stringContaining("add --create") });
    const { stdout } = await runCli(["outbox", "--schema"]);
    await pool.query(stdout);
    await start();
    await pool.query("INSERT INTO quipu_outbox (command) VALUES ('INCR polled')");
    await untilDone();
    expect(await client.counter("polled").get()).toBe(1n);
  });
});
