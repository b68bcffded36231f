/** What a new user gets wrong with `quipu start --datastore`. Each error has a way out, and the test takes it. */
import { execFileSync } from "node:child_process";
import { copyFileSync, mkdirSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { freePorts, type Postgres, postgresMissing, ServerProcess, startPostgres } from "@quipu/processes";
import { testCertificates } from "@quipu/testkit/fixtures/certificates";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import pg from "pg";
import { quipuCommand } from "quipudb/quipu-command";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { timeoutMs } from "./datastore-processes.ts";

const root = temporaryDirectory();
const temporary = path.join(root, "tmp");
let postgres: Postgres;
let ports: readonly number[];

/** Starts `quipu start` on the ports of this file, which `flags` can override. By default, it has `--init`. */
function start(flags: readonly string[], environment: Readonly<Record<string, string>> = {}): ServerProcess {
  const own = ["resp", "http", "cluster", "peer"].flatMap((name, at) => [`--${name}-port`, String(ports[at])]);
  const init = flags.includes("--datastore") ? { QUIPU_INIT: "true" } : {};
  const server = new ServerProcess({
    ...{ name: "quipu start", program: quipuCommand, arguments: ["start", ...own, ...flags] },
    environment: { TMPDIR: temporary, QUIPU_PEER_BIND: "127.0.0.1", ...init, ...environment },
  });
  onTestFinished(async () => void (await server.stop("SIGKILL")));
  return server;
}

async function expectRefusal(server: ServerProcess, message: RegExp): Promise<void> {
  await expect(untilSaid(server, /is ready/)).rejects.toThrow("exited with code");
  const { code, stderr } = await server.exited;
  expect(stderr.trim().split("\n").at(-1)).toMatch(message);
  expect(code).toBeOneOf([1, 2]);
}

function untilSaid(server: ServerProcess, text: RegExp): Promise<void> {
  return server.untilReady(() => text.test(server.stdout + server.stderr), timeoutMs);
}

/** Waits until the server is ready, counts once, and ends the server. Resolves to the count. */
async function count(server: ServerProcess, signal: NodeJS.Signals = "SIGINT"): Promise<unknown> {
  await untilSaid(server, /is ready/);
  const reply = await RawConnection.askOnce(ports[0] as number, "INCR", "visits");
  expect(await server.stop(signal)).toMatchObject(signal === "SIGKILL" ? { signal } : { code: 0 });
  return reply;
}

async function sql(text: string): Promise<void> {
  const client = new pg.Client(postgres.endpoints[0]);
  await client.connect();
  try {
    await client.query(text);
  } finally {
    await client.end();
  }
}

const inSchema = (schema: string): readonly string[] => ["--datastore", `${postgres.endpoints[0]}?schema=${schema}`];

describe.skipIf(postgresMissing() !== undefined)("quipu start --datastore", { timeout: 2 * timeoutMs }, () => {
  let authority = "";

  beforeAll(async () => {
    const certificates = await testCertificates(path.join(root, "tls"), "db");
    authority = path.join(certificates.directory("db"), "ca.crt");
    postgres = await startPostgres({
      tls: { certificate: certificates.read("db", "tls.crt"), key: certificates.read("db", "tls.key") },
      access: ["hostssl all quipu 127.0.0.1/32 scram-sha-256", "host all quipu 127.0.0.1/32 reject"],
    });
    ports = await freePorts(5);
    mkdirSync(temporary);
  }, timeoutMs);

  afterAll(() => postgres?.stop());

  test.each(["--datastore", "--endpoint"])("waits until quipu cluster init %s founds the cluster", async (flag) => {
    const flags = inSchema(`founded${flag}`);
    const server = start(flags, { QUIPU_INIT: "false" });
    await untilSaid(server, /has no cluster.*quipu cluster init --datastore/);
    const endpoint = `http://127.0.0.1:${ports[1]}`;
    expect(await (await fetch(`${endpoint}/readyz`)).text()).toContain("has no cluster");
    await expect(sql(`TABLE "founded${flag}".format`)).rejects.toThrow("does not exist");
    const founded = await runCli(["cluster", "init", ...(flag === "--endpoint" ? [flag, endpoint] : flags)]);
    expect(founded).toMatchObject({ code: 0, stdout: expect.stringContaining("was created") });
    expect(await count(server)).toBe(1);
    const again = await runCli(["cluster", "init", ...flags]);
    expect(again).toMatchObject({ code: 0, stdout: expect.stringContaining("nothing was changed") });
    expect(await count(start(flags, { QUIPU_INIT: "false" }))).toBe(2);
  });

  test("leads from a wrong URL to an ordinary role with a password and TLS", async () => {
    await sql("CREATE ROLE quipu LOGIN PASSWORD 'p@ss/word'; ALTER ROLE quipu SET default_transaction_read_only = on");
    const server = `postgres://quipu@127.0.0.1:${postgres.ports[0]}`;
    const tls = `sslmode=verify-full&sslrootcert=${authority}`;
    const at = (url: string, password = "p@ss/word"): ServerProcess =>
      start(["--datastore", url], { QUIPU_DATASTORE_PASSWORD: password });
    await expectRefusal(at("127.0.0.1:5432"), /expected postgres:\/\/user@host\/database/);
    await expectRefusal(at(`${server}/postgres?search_path=shop`), /supported parameters: schema, sslmode/);
    await expectRefusal(at(`${server}/postgres?sslmode=disable`), /check the user and sslmode in the URL/);
    await expectRefusal(at(`${server}/postgres?${tls}`, "wrong"), /check the user and the password/);
    await expectRefusal(at(`${server}/shop?${tls}`), /check the database in the URL/);
    // A database can be read-only for a while, so the node waits.
    const waiting = at(`${server}/postgres?${tls}`);
    await untilSaid(waiting, /turn default_transaction_read_only off/);
    await sql("ALTER ROLE quipu RESET default_transaction_read_only");
    await expectRefusal(waiting, /CREATE SCHEMA name AUTHORIZATION role/);
    await sql("CREATE SCHEMA quipu AUTHORIZATION quipu; CREATE TABLE quipu.orders (id int)");
    await expectRefusal(at(`${server}/postgres?${tls}`), /did not create \(orders\): choose an empty schema/);
    await sql("CREATE SCHEMA counters AUTHORIZATION quipu");
    const right = at(`${server}/postgres?${tls}&schema=counters`);
    expect(await count(right)).toBe(1);
    expect(right.stderr).not.toContain("p@ss");
  });

  test("keeps the authority in sslrootcert if its file is later truncated or removed", async () => {
    await sql("CREATE ROLE renewing LOGIN PASSWORD 'secret'; CREATE SCHEMA renewing AUTHORIZATION renewing");
    const file = path.join(root, "renewed.crt");
    const url = `postgres://renewing@127.0.0.1:${postgres.ports[0]}/postgres?schema=renewing&sslmode=verify-full&sslrootcert=${file}`;
    const started = (): ServerProcess => start(["--datastore", url], { QUIPU_DATASTORE_PASSWORD: "secret" });
    await expectRefusal(started(), /renewed\.crt/);
    copyFileSync(authority, file);
    const server = started();
    await untilSaid(server, /is ready/);
    const spoils = [() => writeFileSync(file, "-----BEGIN CERTIFICATE-----\n"), () => rmSync(file)];
    for (const [at, spoil] of spoils.entries()) {
      spoil();
      await sql("SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename = 'renewing'");
      const add = (): Promise<unknown> =>
        RawConnection.askOnce(ports[0] as number, "Q.ONCE", `${at}`, "INCR", "visits");
      await expect.poll(add, { timeout: timeoutMs }).toBe(at + 1);
    }
    await untilSaid(server, /still using the old secret or certificate/);
  });

  test("waits at a wrong address, and ends on Ctrl-C while it waits for the database or for dead nodes", async () => {
    const wrong = start(["--datastore", `postgres://quipu@127.0.0.1:${ports[4]}/shop`]);
    await untilSaid(wrong, /check the host and port in the URL/);
    const readiness = async (): Promise<unknown> => (await fetch(`http://127.0.0.1:${ports[1]}/readyz`)).text();
    await expect.poll(readiness, { timeout: timeoutMs }).toContain("check the host and port in the URL");
    expect(await wrong.stop("SIGINT")).toMatchObject({ code: 0, stdout: "" });
    expect(await count(start([...inSchema("stops"), "--name", "a"]), "SIGKILL")).toBe(1);
    for (const [flags, stage] of [
      [["--name", "a"], /postgresql/],
      [[], /in the cluster/],
    ] as const) {
      const server = start([...inSchema("stops"), ...flags]);
      await untilSaid(server, stage);
      expect(await server.stop("SIGINT")).toMatchObject({ code: 0 });
    }
    expect(await count(start(inSchema("stops")))).toBe(2);
    expect(readdirSync(temporary), "the caches, also that of the killed node").toEqual([]);
  });

  test("refuses a port that is taken, and a data directory of the other kind", async () => {
    const [own, cache] = [path.join(root, "own"), path.join(root, "cache")];
    const other = await ChildServer.start({ dataDirectory: own, httpPort: ports[1] as number });
    onTestFinished(() => other.killNow());
    await expectRefusal(start(inSchema("kinds")), /is in use by another process.* --resp-port/);
    await other.stop("SIGTERM");
    await expectRefusal(start([...inSchema("kinds"), "--data", own]), /Start the node without --datastore/);
    expect(await count(start([...inSchema("kinds"), "--data", cache]))).toBe(1);
    await expectRefusal(start(["--data", cache]), /Start the node with that cluster's --datastore/);
    await expectRefusal(start([...inSchema("mistyped"), "--data", cache]), /has no cluster\. Check --datastore/);
    expect(await count(start([...inSchema("kinds"), "--data", cache]))).toBe(2);
  });

  test("is never ready beside deleted or changed rows, and goes on when they are back", async () => {
    expect(await count(start(inSchema("rows")))).toBe(1);
    const ofShard = "log NOT LIKE 'metadata%'";
    const damages = [
      ["registers", "true", "DELETE FROM rows.registers"],
      ["logs", ofShard, "DELETE FROM rows.logs"],
      ["batches", ofShard, "DELETE FROM rows.batches"],
    ] as const;
    for (const [table, where, damage] of damages) {
      await sql(`CREATE TABLE saved AS SELECT * FROM rows.${table} WHERE ${where}; ${damage} WHERE ${where}`);
      await expectRefusal(start(inSchema("rows")), /#when-a-node-does-not-start \[LOG_CORRUPT\]$/);
      await sql(`DELETE FROM rows.${table} WHERE ${where}; INSERT INTO rows.${table} TABLE saved; DROP TABLE saved`);
    }
    expect(await count(start(inSchema("rows")))).toBe(2);
  });

  test("goes on if a missing table is put back, or from a dump of the whole schema", async () => {
    const [flags, url] = [inSchema("tables"), postgres.endpoints[0] as string];
    expect(await count(start(flags))).toBe(1);
    await sql("ALTER TABLE tables.blobs SET SCHEMA public");
    await expectRefusal(
      start(flags),
      /lacks blobs\. If it was only renamed or moved, put it back.* load a dump of the whole schema and adopt it/,
    );
    await sql("ALTER TABLE public.blobs SET SCHEMA tables");
    expect(await count(start(flags))).toBe(2);

    const input = execFileSync("pg_dump", ["--schema", "tables", url]);
    await sql("DROP SCHEMA tables CASCADE");
    execFileSync("psql", ["--quiet", url], { input });
    // The dump alone is not enough.
    await expectRefusal(start(flags), /is a copy of cluster/);
    expect(await runCli(["datastore", "adopt", ...flags])).toMatchObject({ code: 0 });
    expect(await count(start(flags))).toBe(3);
  });

  test("goes on after maintenance, and asks about a copy or a move", async () => {
    const urlOf = (database: string): string => (postgres.endpoints[0] as string).replace(/postgres$/, database);
    const flagsOf = (database: string): string[] => ["--datastore", urlOf(database), "--data", path.join(root, "kept")];
    const psql = (database: string, input: Buffer | string): unknown =>
      execFileSync("psql", ["--quiet", "-v", "ON_ERROR_STOP=1", urlOf(database)], { input });
    psql("postgres", "CREATE DATABASE original; CREATE DATABASE moved");
    expect(await count(start(flagsOf("original")))).toBe(1);
    psql("original", "REFRESH MATERIALIZED VIEW quipu.fingerprint; VACUUM (FULL, FREEZE)");
    expect(await count(start(flagsOf("original")), "SIGKILL")).toBe(2);

    await sql("CREATE DATABASE clone TEMPLATE original");
    await expectRefusal(start(flagsOf("clone")), /is a copy of cluster.*datastore confirm.*datastore adopt/);
    // The node has written to the clone, but its directory does not hold that against the original.
    expect(await count(start(flagsOf("original")))).toBe(3);

    // Logical replication copies the rows of the tables, and leaves the view empty.
    for (const part of [["--schema-only"], ["--data-only", "--exclude-table", "quipu.fingerprint"]])
      psql("moved", execFileSync("pg_dump", [...part, urlOf("original")]));
    const waiting = start(flagsOf("moved"));
    await untilSaid(waiting, /quipu datastore confirm/);
    expect(await runCli(["datastore", "confirm", "--datastore", urlOf("moved")])).toMatchObject({ code: 0 });
    expect(await count(waiting)).toBe(4);

    // A restore into the same tables keeps both fingerprints.
    const rows = execFileSync("pg_dump", ["--data-only", "--exclude-table", "quipu.fingerprint", urlOf("original")]);
    psql("original", "TRUNCATE quipu.batches, quipu.blobs, quipu.format, quipu.logs, quipu.registers");
    psql("original", rows);
    await expectRefusal(start(["--datastore", urlOf("original")]), /was loaded from a dump/);
  });

  test("goes on from a backup if its cluster was deleted", async () => {
    const [backups, cached] = [path.join(root, "backups"), [...inSchema("deleted"), "--data", path.join(root, "old")]];
    const server = start(cached);
    await untilSaid(server, /is ready/);
    expect(await RawConnection.askOnce(ports[0] as number, "INCR", "visits")).toBe(1);
    await runCli(["backup", "create", "--to", backups, "--endpoint", `http://127.0.0.1:${ports[1]}`]);
    await server.stop("SIGTERM");
    await sql("DROP SCHEMA deleted CASCADE");
    await expectRefusal(start(cached), /its data is gone: restore a backup/);
    expect(await runCli(["restore", "--from", backups, ...inSchema("deleted")])).toMatchObject({ code: 0 });
    await expectRefusal(start(cached), /start the node with an empty data directory or without --data/);
    expect(await count(start(inSchema("deleted")))).toBe(2);
  });

  test("does not stay up without serving if rows are deleted while it runs", async () => {
    const server = start(inSchema("running"));
    await untilSaid(server, /is ready/);
    await sql("DELETE FROM running.logs WHERE log NOT LIKE 'metadata%'");
    expect((await server.exited).stderr).toMatch(/\[LOG_CORRUPT\]/);
  });
});
