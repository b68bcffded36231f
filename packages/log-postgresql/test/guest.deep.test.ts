/** Quipu in somebody else's database: copies, foreign tables, refusals and their ways out, and the size of its tables. */
import { execFileSync } from "node:child_process";
import { connect, createServer, type AddressInfo } from "node:net";
import { lsn } from "@quipu/core";
import { type Postgres, postgresMissing, startPostgres } from "@quipu/processes";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import type { ExternalService } from "@quipu/log";
import { type Replication } from "../src/options.ts";
import { ask, bytes, makeNode, newSchema, type NodeOptions } from "./harness.ts";

let server: Postgres;
let primary = "";

function open(options: Partial<NodeOptions>): ExternalService {
  const { service } = makeNode({ endpoints: [primary], ...options });
  onTestFinished(() => service.close());
  return service;
}

const urlOf = (database: string): string => primary.replace(/postgres$/, database);

async function newDatabase(name: string): Promise<string> {
  await ask(primary, `CREATE DATABASE ${name}`);
  return urlOf(name);
}

const refusal = (code: string, message: RegExp): object => ({ code, message: expect.stringMatching(message) });

describe.skipIf(postgresMissing() !== undefined)("postgresql as a guest", () => {
  beforeAll(async () => {
    server = await startPostgres({ settings: ["fsync=off", "autovacuum=off"] });
    primary = server.endpoints[0] ?? "";
  }, 120_000);
  afterAll(() => server?.stop());

  test("each restore of a dump has the data, and a fingerprint of its own", async () => {
    const original = open({ schema: "dumped" });
    await original.createLog("a");
    const fingerprint = await original.fingerprint();
    const input = execFileSync("pg_dump", ["-n", "dumped", primary]);
    await ask(primary, "VACUUM (FULL, FREEZE) dumped.fingerprint");
    expect(await original.fingerprint()).toBe(fingerprint);
    await ask(primary, "DROP SCHEMA dumped CASCADE");
    const fingerprints = new Set([fingerprint]);
    for (const url of [primary, await newDatabase("copy")]) {
      execFileSync("psql", ["-v", "ON_ERROR_STOP=1", url], { input });
      const copy = open({ endpoints: [url], schema: "dumped" });
      expect(await copy.listLogs()).toEqual(["a"]);
      fingerprints.add(await copy.fingerprint());
    }
    expect(fingerprints.size).toBe(3);
  });

  test("the database's default privileges do not open the tables", async () => {
    const url = await newDatabase("generous");
    await ask(url, "ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO PUBLIC");
    await open({ endpoints: [url] }).createLog("a");
    const readable = "relnamespace = 'quipu'::regnamespace AND has_table_privilege('public', oid, 'SELECT')";
    expect(await ask(url, `SELECT relname FROM pg_class WHERE ${readable}`)).toEqual([]);
  });

  test("appends to a renamed schema do not reach the one that has taken its name", async () => {
    await open({ schema: "taken" }).createLog("a");
    await ask(primary, "ALTER SCHEMA taken RENAME TO renamed");
    await open({ schema: "taken" }).createLog("a");
    const log = await open({ schema: "renamed" }).openLog("a");
    await log.append(await log.head(), bytes("x"), lsn(2));
    expect(await log.read(1, 100)).toHaveLength(1);
  });

  test.each(["orders", "logs", "format"])(
    "a schema with a foreign table %s is refused until it is empty",
    async (table) => {
      const schema = newSchema();
      await ask(primary, `CREATE SCHEMA "${schema}"; CREATE TABLE "${schema}".${table} AS SELECT 1 AS version`);
      const service = open({ schema });
      const message = new RegExp(`did not create \\(${table}\\): choose an empty schema`);
      await expect(service.listLogs()).rejects.toMatchObject(refusal("INVALID_CONFIGURATION", message));
      await ask(primary, `DROP TABLE "${schema}".${table}`);
      expect(await service.listLogs()).toEqual([]);
    },
  );

  test("a table added to Quipu's schema is ignored; a missing one is not created again", async () => {
    const schema = newSchema();
    await open({ schema }).createLog("a");
    await ask(primary, `CREATE TABLE "${schema}".notes ()`);
    expect(await open({ schema }).listLogs()).toEqual(["a"]);
    await ask(primary, `DROP TABLE "${schema}".blobs`);
    await expect(open({ schema }).listLogs()).rejects.toMatchObject(
      refusal("LOG_CORRUPT", /lacks blobs\. If it was only renamed or moved, put it back/),
    );
  });

  test("a wrong port, a missing database and a missing right each name their way out", async () => {
    const nowhere = open({ endpoints: ["postgres://postgres@127.0.0.1:1/postgres"] });
    await expect(nowhere.listLogs()).rejects.toMatchObject(refusal("NOQUORUM", /check the host and port/));
    await ask(primary, "CREATE ROLE guest LOGIN");
    const service = open({ endpoints: [urlOf("shop").replace("postgres@", "guest@")] });
    await expect(service.listLogs()).rejects.toMatchObject(refusal("INVALID_CONFIGURATION", /or create it/));
    const shop = await newDatabase("shop");
    await expect(service.fingerprint()).rejects.toMatchObject(refusal("INVALID_CONFIGURATION", /AUTHORIZATION role/));
    await ask(shop, "CREATE SCHEMA quipu AUTHORIZATION guest");
    expect(await service.listLogs()).toEqual([]);
    expect(await service.fingerprint()).toMatch(/^\w+-\w+$/);
    expect((await service.site()).secondFingerprint).toMatch(/^\d+-\d+$/);
    await ask(shop, "REVOKE EXECUTE ON FUNCTION pg_control_system FROM PUBLIC");
    expect((await service.site()).secondFingerprint).toBeUndefined();
  });

  test("a read-only database is named, and the same node writes once that has ended", async () => {
    const service = open({ endpoints: [await newDatabase("frozen")] });
    await ask(primary, "ALTER DATABASE frozen SET default_transaction_read_only = on");
    await expect(service.createLog("a")).rejects.toMatchObject(
      refusal("NOQUORUM", /default_transaction_read_only off/),
    );
    await ask(primary, "ALTER DATABASE frozen RESET default_transaction_read_only");
    await service.createLog("a");
  });

  test("a full database refuses appends definitely, and takes them again when it has room", async () => {
    const service = open({ schema: "filled" });
    await service.createLog("a");
    const log = await service.openLog("a");
    const head = await log.head();
    await ask(
      primary,
      `CREATE FUNCTION filled.refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END';
       CREATE TRIGGER refuse BEFORE INSERT ON filled.batches EXECUTE FUNCTION filled.refuse()`,
    );
    await expect(log.append(head, bytes("x"), lsn(2))).rejects.toMatchObject(refusal("LOG_FULL", /more disk space/));
    await ask(primary, "DROP FUNCTION filled.refuse CASCADE");
    expect(await log.append(head, bytes("x"), lsn(2))).toMatchObject({ nextBatch: 2 });
  });

  test("the warning about one disk stays at a provider, until the operator says that it replicates", async () => {
    const seen: Replication[] = [];
    const look = async (isStorageReplicated = false): Promise<void> => {
      const service = open({ isStorageReplicated, onReplication: (replication) => seen.push(replication) });
      await service.createLog("a");
      await service.openLog("a");
    };
    await look();
    await ask(primary, "CREATE ROLE rds_superuser");
    onTestFinished(async () => void (await ask(primary, "DROP ROLE rds_superuser")));
    await look();
    await look(true);
    expect(seen).toEqual([
      { isWarning: true, text: expect.stringMatching(/Unless its storage is replicated/) },
      { isWarning: true, text: expect.stringMatching(/Amazon RDS or Aurora.*--datastore-replicated/) },
      { isWarning: false, text: expect.stringMatching(/is replicated/) },
    ]);
  });

  test.each(["batches", "blobs"])("the table of %s levels off without autovacuum", async (table) => {
    const schema = `level_${table}`;
    const service = open({ schema, vacuumDelayMs: 10 });
    await service.createLog("a");
    const log = await service.openLog("a");
    const numberOf = async (query: string): Promise<number> => Number((await ask(primary, query))[0]?.["n"]);
    const vacuums = (): Promise<number> =>
      numberOf(`SELECT pg_stat_get_vacuum_count('${schema}.${table}'::regclass) AS n`);
    const sizes: number[] = [];
    for (let round = 0; round < 8; round++) {
      const before = await vacuums();
      if (table === "batches") {
        for (let i = 0; i < 20; i++)
          await log.append(await log.head(), new Uint8Array(i * 2000), lsn(round * 20 + i + 2));
        await log.trim(round * 20 + 21, lsn(round * 20 + 20));
      } else {
        await service.blobs.put(`chunk/${round}`, new Uint8Array(512 * 1024));
        await service.blobs.remove(`chunk/${round - 1}`);
      }
      await expect.poll(vacuums, { timeout: 20_000 }).toBeGreaterThan(before);
      sizes.push(await numberOf(`SELECT pg_total_relation_size('${schema}.${table}') AS n`));
    }
    expect(sizes[7]).toBeLessThan(1.1 * (sizes[3] ?? 0));
  });

  test("after a failover behind one name, a node leaves its connections to the server that is now a standby", async () => {
    const pair = await startPostgres({ hasReplica: true });
    onTestFinished(() => pair.stop());
    const [first, second] = pair.endpoints.map((endpoint) => Number(new URL(endpoint).port));
    const fingerprint = await open({ endpoints: pair.endpoints }).fingerprint();
    let port = second;
    const name = createServer((socket) => {
      const target = connect(port ?? 0, "127.0.0.1");
      for (const each of [socket, target]) each.on("error", () => [socket, target].map((end) => end.destroy()));
      socket.pipe(target).pipe(socket);
    });
    await new Promise<void>((resolve) => name.listen(0, "127.0.0.1", resolve));
    onTestFinished(() => void name.close());
    const service = open({
      endpoints: [`postgres://postgres@127.0.0.1:${(name.address() as AddressInfo).port}/postgres`],
    });
    await expect(service.fingerprint()).rejects.toMatchObject(refusal("NOQUORUM", /is a standby/));
    port = first;
    expect(await service.fingerprint()).toBe(fingerprint);
    // The fingerprint also survives a real failover, and the time without a primary before it.
    await pair.kill(0);
    await expect(service.fingerprint()).rejects.toMatchObject({ code: "NOQUORUM" });
    await pair.promote();
    port = second;
    expect(await service.fingerprint()).toBe(fingerprint);
  });
});
