/** A real datastore runs out of room. Each refusal has a way out, and the test takes it. */
import { randomBytes } from "node:crypto";
import path from "node:path";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import {
  etcdMissing,
  postgresMissing,
  smallDiskMissing,
  startEtcd,
  startPostgres,
  startZooKeeper,
  zooKeeperMissing,
} from "@quipu/processes";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection, RawError } from "@quipu/testkit/raw-connection";
import pg from "pg";
import { describe, expect, onTestFinished, test } from "vitest";
import { admin, Books, Nodes, timeoutMs } from "./datastore-processes.ts";
import { untilTestEnds } from "./datastore-services.ts";
import { ask, datastoreFlags, urlOf } from "./service-processes.ts";

const root = temporaryDirectory();
const patiently = { timeout: 2 * timeoutMs, interval: 100 };
/** A sixteenth of a MiB, which PostgreSQL cannot compress. */
const value = randomBytes(48 * 1024).toString("base64");
const keysOf = (count: number): readonly string[] => Array.from({ length: count }, (_, at) => `kept:large:${at}`);

async function connectionTo({ respPort }: ChildServer): Promise<RawConnection> {
  const connection = await RawConnection.open(respPort);
  onTestFinished(() => connection.close());
  return connection;
}

/** Adds keys after the `existing` ones until one is refused. Resolves to all that then exist, and the refusal. */
async function fill(
  connection: RawConnection,
  mebibytesMax: number,
  existing = 0,
): Promise<[readonly string[], string]> {
  const keys = keysOf(16 * mebibytesMax);
  for (const [at, key] of keys.entries()) {
    if (at < existing) continue;
    const reply = await connection.ask("SET", key, value);
    if (reply instanceof RawError) return [keys.slice(0, at), reply.text];
  }
  return [keys, "no refusal"];
}

const noSmallDisk = postgresMissing() ?? (await smallDiskMissing());

test.skipIf(noSmallDisk !== undefined)("the disk of PostgreSQL is full", { timeout: 5 * timeoutMs }, async () => {
  const postgres = await untilTestEnds(startPostgres({ diskMebibytes: 128 }));
  const [url = ""] = postgres.endpoints;
  const nodes = await Nodes.create(url, 3, ["--shards", "3"]);
  await nodes.start("n2");
  const books = await Books.open(nodes);
  await books.goOn();
  const connection = await connectionTo(nodes.server("n1"));
  await connection.ask("AUTH", admin.QUIPU_TOKEN);

  // Its tables cannot grow. The callers of the books wait, and see no error.
  let free = await postgres.fillDisk();
  const [accepted, refusal] = await fill(connection, 4);
  const advice = /No space left on device \(give the database more disk space/;
  expect(refusal).toMatch(advice);
  const status = async (): Promise<string> => (await runCli(["status", "--endpoint", nodes.endpoint], admin)).stdout;
  await expect.poll(status, patiently).toMatch(advice);
  expect(nodes.server("n1").log).toMatch(advice);
  expect(await connection.ask("EXISTS", ...keysOf(accepted.length + 1))).toBe(accepted.length);
  await free();
  await books.goOn();
  await nodes.untilReady("n1", "n2");

  // It cannot begin another file of its WAL either, and crashes. All nodes are lost meanwhile.
  const sql = new pg.Client(url).on("error", () => undefined);
  await sql.connect();
  free = await postgres.fillDisk();
  await expect(async () => {
    for (;;) await sql.query("SELECT pg_switch_wal(), pg_logical_emit_message(true, '', '')");
  }).rejects.toThrow(/No space left on device|terminat/);
  await nodes.lose("n1", "n2");
  const starting = nodes.start("n3");
  await expect.poll(() => nodes.server("n3").log, patiently).toContain("waiting for the datastore");
  await free();
  await postgres.kill(0);
  await postgres.restart(0);
  await starting;
  await books.check();
});

const smallServices = [
  {
    ...{ scheme: "etcd", missing: etcdMissing(), roomMebibytes: 66 },
    start: () => startEtcd({ arguments: [`--quota-backend-bytes=${128 * 2 ** 20}`] }),
  },
  {
    ...{ scheme: "zookeeper", missing: zooKeeperMissing(), roomMebibytes: 166 },
    start: () => startZooKeeper({ java: ["-Xmx1000m", "-XX:TieredStopAtLevel=1"], tickMs: 2_000 }),
  },
];
const environment = { QUIPU_ETCD_QUOTA_MEBIBYTES: "128", QUIPU_ETCD_HISTORY_SECONDS: "1" };
let starts = 0;

async function startServer(...extraArguments: readonly string[]): Promise<ChildServer> {
  const dataDirectory = path.join(root, `node-${++starts}`);
  const server = await ChildServer.start({ dataDirectory, extraArguments, environment, startTimeoutMs: timeoutMs });
  onTestFinished(async () => void (await server.stop("SIGKILL")));
  return server;
}

test.skipIf(etcdMissing() !== undefined)(
  "a higher quota of etcd ends the refusals",
  { timeout: 5 * timeoutMs },
  async () => {
    // The quota of etcd itself is high enough already.
    const [port] = (await untilTestEnds(startEtcd())).ports;
    const startWith = async (mebibytes: number): Promise<ChildServer> => {
      const change = ["--etcd-quota-mebibytes", String(mebibytes), "--change-settings", "etcd-quota-mebibytes"];
      return await startServer(...(await datastoreFlags(`etcd://127.0.0.1:${port}/shop`)), ...change);
    };
    const first = await startWith(16);
    const status = async (): Promise<string> => (await runCli(["status", "--endpoint", first.httpUrl])).stdout;
    await fill(await connectionTo(first), 16);
    await expect.poll(status, patiently).toContain("--etcd-quota-mebibytes N --change-settings etcd-quota-mebibytes");
    const second = await startWith(48);
    await expect.poll(() => ask(first, "INCR", "new"), patiently).toBe(1);
    await second.stop("SIGTERM");

    // Another user of etcd takes the rest, so that not even a setting can be written at the old quota.
    for (let at = 0; at < 48; at++) {
      const body = JSON.stringify({ key: btoa(`other/${at}`), value: randomBytes(2 ** 20).toString("base64") });
      await fetch(`http://127.0.0.1:${port}/v3/kv/put`, { method: "POST", body });
    }
    const count = async (): Promise<string> => JSON.stringify(await ask(first, "INCR", "new"));
    await expect.poll(count, patiently).toContain("raise its quota and the etcd-quota-mebibytes setting");
    await startWith(512);
    await expect.poll(() => ask(first, "INCR", "newer"), patiently).toBe(1);
  },
);

describe.skipIf(etcdMissing() !== undefined)(
  "a restore that does not fit into etcd",
  { timeout: 5 * timeoutMs },
  () => {
    /** Starts an etcd whose own quota is high enough, and makes a backup. */
    async function prepared(backupMebibytes = 4) {
      const [{ ports }, own] = await Promise.all([untilTestEnds(startEtcd()), startServer()]);
      const [url, backup] = [`etcd://127.0.0.1:${ports[0]}/shop`, path.join(root, `backup-${starts}`)];
      const [keys] = await fill(await connectionTo(own), backupMebibytes);
      await runCli(["backup", "create", "--endpoint", own.httpUrl, "--to", backup]);
      return {
        post: (target: string, body: object) =>
          fetch(`http://127.0.0.1:${ports[0]}/v3/${target}`, { method: "POST", body: JSON.stringify(body) }),
        restore: (mebibytes: number, historySeconds = "") =>
          runCli(["restore", "--from", backup, "--datastore", url], {
            QUIPU_ETCD_QUOTA_MEBIBYTES: String(mebibytes),
            QUIPU_ETCD_HISTORY_SECONDS: historySeconds,
          }),
        async expectRestored(): Promise<void> {
          expect(await ask(await startServer(...(await datastoreFlags(url))), "EXISTS", ...keys)).toBe(keys.length);
        },
      };
    }

    test("succeeds with a higher quota", async () => {
      const { restore, expectRestored } = await prepared(10);
      expect((await restore(16)).stderr).toContain("raise its quota and set QUIPU_ETCD_QUOTA_MEBIBYTES");
      expect(await restore(64)).toMatchObject({ code: 0 });
      await expectRestored();
    });

    test("succeeds after a compaction", async () => {
      const { post, restore, expectRestored } = await prepared();
      // 8 MiB in small values. Large ones can grow etcd's file beyond the quota, and then it needs defragmenting too.
      const versions = 128;
      for (let at = 0; at < versions; at++)
        await post("kv/put", { key: btoa("other"), value: randomBytes(2 ** 16).toString("base64") });
      expect((await restore(16)).stderr).toContain('keys of other clients, such as "other"');
      expect((await restore(16, "0")).stderr).toContain("Compact and defragment it");
      await post("kv/compaction", { revision: versions + 1, physical: true });
      // etcd may count the freed pages as used until its next write.
      const usedBytes = async (): Promise<number> => {
        await post("kv/put", { key: btoa("other/small"), value: "" });
        return Number(((await (await post("maintenance/status", {})).json()) as { dbSizeInUse: string }).dbSizeInUse);
      };
      await expect.poll(usedBytes, patiently).toBeLessThan(2 * 2 ** 20);
      expect(await restore(16, "0")).toMatchObject({ code: 0 });
      await expectRestored();
    });
  },
);

for (const { scheme, missing, start, roomMebibytes } of smallServices) {
  describe.skipIf(missing !== undefined)(scheme, { timeout: 5 * timeoutMs }, () => {
    const startService = async (): Promise<string> => urlOf(scheme, (await untilTestEnds(start())).endpoints, "/shop");

    test("refuses new keys before its own limit, and takes them again after deletions", async () => {
      const flags = await datastoreFlags(await startService());
      const first = await startServer(...flags, "--shards", "2");
      expect(await ask(first, "INCR", "visits")).toBe(1);
      const [keys, refusal] = await fill(await connectionTo(first), 1.5 * roomMebibytes);
      expect(refusal).toMatch(/^OVERLOADED .* new keys, holds and idempotency keys are rejected/);
      expect(first.log).toContain("the datastore is nearly full");
      expect(await ask(first, "INCR", "visits")).toBe(2);
      await first.stop("SIGKILL");
      const second = await startServer(...flags);
      // A checkpoint may have freed some room since the refusal.
      const connection = await connectionTo(second);
      let all = keys;
      const logAfterFilling = async (): Promise<string> => {
        [all] = await fill(connection, 1.5 * roomMebibytes, all.length);
        return second.log;
      };
      await expect.poll(logAfterFilling, patiently).toContain("the datastore is nearly full");
      expect(await ask(second, "DEL", ...all)).toBe(all.length);
      await expect
        .poll(() => second.log, patiently)
        .toMatch(/the datastore has free space again(?!.*"msg":"the datastore is nearly full)/s);
      await expect.poll(() => ask(second, "SET", "new", value), patiently).toBe("OK");
      expect(await ask(second, "INCR", "visits")).toBe(3);
    });

    test("outlasts writers that overwrite large values as fast as they can", async () => {
      const server = await startServer(...(await datastoreFlags(await startService())));
      const [writers, keysEach] = [16, 10];
      const overwrite = async (writer: number): Promise<void> => {
        const connection = await connectionTo(server);
        // Together, they write as much as the datastore has room for. The checkpoints come on top of that.
        for (let at = 0; at < roomMebibytes; at++) {
          const write = async (): Promise<string> => {
            const reply = await connection.ask("SET", `large:${writer}:${at % keysEach}`, `${at} ${value}`);
            return reply instanceof RawError ? reply.text : "OK";
          };
          await expect.poll(write, patiently).toBe("OK");
        }
      };
      await Promise.all(Array.from({ length: writers }, (_, writer) => overwrite(writer)));
      const last = roomMebibytes - 1;
      expect(await ask(server, "GET", `large:0:${last % keysEach}`)).toBe(`${last} ${value}`);
    });

    test("refuses a switchover and a restore that do not fit, and stays usable", async () => {
      const [url, own] = await Promise.all([startService(), startServer()]);
      const [small, large] = [path.join(root, `small-${scheme}`), path.join(root, `large-${scheme}`)];
      expect(await ask(own, "INCR", "visits")).toBe(1);
      await runCli(["backup", "create", "--endpoint", own.httpUrl, "--to", small]);
      const [keys] = await fill(await connectionTo(own), roomMebibytes + 2);
      await runCli(["backup", "create", "--endpoint", own.httpUrl, "--to", large]);
      const noRoom = new RegExp(`the data needs \\d+ MiB, but ${scheme}.* has room for only ${roomMebibytes} MiB`, "i");
      const standby = await startServer("--standby-of", own.httpUrl, ...(await datastoreFlags(url)));
      const promotion = await runCli(["cluster", "promote-standby", "--force", "--endpoint", standby.httpUrl]);
      expect(promotion.stderr).toMatch(noRoom);
      expect(await ask(own, "INCR", "visits")).toBe(2);
      await standby.stop("SIGKILL");

      const restore = (from: string) => runCli(["restore", "--from", from, "--datastore", url], environment);
      const { stderr } = await restore(large);
      expect(stderr).toMatch(noRoom);
      expect(await restore(small)).toMatchObject({ code: 0 });
      expect(await ask(await startServer(...(await datastoreFlags(url))), "GET", "visits")).toBe("1");
      if (scheme !== "zookeeper") return;

      // ZooKeeper has no quota to raise.
      expect(stderr).toContain("Use PostgreSQL or the built-in log");
      const dataDirectory = path.join(root, "restored");
      expect(await runCli(["restore", "--from", large, "--data", dataDirectory])).toMatchObject({ code: 0 });
      const restored = await ChildServer.start({ dataDirectory, startTimeoutMs: timeoutMs });
      onTestFinished(async () => void (await restored.stop("SIGKILL")));
      expect(await ask(restored, "EXISTS", ...keys)).toBe(keys.length);
    });
  });
}
