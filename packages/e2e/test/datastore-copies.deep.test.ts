/** Data enters and leaves a real PostgreSQL: by switchovers, a dump, a restore, and after the server went back in time. */
import { execFile } from "node:child_process";
import { writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import path from "node:path";
import { promisify } from "node:util";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { freePort } from "@quipu/platform/process/free-port";
import { postgresMissing, startPostgres } from "@quipu/processes";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { fetchStatus } from "quipudb/admin/endpoint";
import { type Client, connect } from "quipudb-client";
import { expect, onTestFinished, test } from "vitest";

const root = temporaryDirectory();
const timeout = 60_000;
const order = { idempotencyKey: "order 1" };
let starts = 0;

/** Starts a server in a new directory. */
async function start(...flags: readonly string[]): Promise<ChildServer> {
  const extraArguments = [...flags, "--peer-bind", "127.0.0.1", "--peer-port", String(await freePort())];
  const dataDirectory = path.join(root, `node-${++starts}`);
  const server = await ChildServer.start({ dataDirectory, startTimeoutMs: timeout, extraArguments });
  onTestFinished(async () => void (await server.stop("SIGKILL")));
  return server;
}

async function refusalOf(...flags: readonly string[]): Promise<string> {
  return (await runCli(["start", "--resp-port", "0", "--log-level", "silent", ...flags])).stderr;
}

async function succeed(...words: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await runCli(words);
  expect(code, stderr).toBe(0);
  return stdout;
}

async function switchOver({ httpUrl }: ChildServer): Promise<void> {
  await succeed("cluster", "promote-standby", "--force", "--endpoint", httpUrl);
  await expect.poll(async () => (await fetchStatus(httpUrl, {})).follows, { timeout }).toBeUndefined();
}

async function clientOf(...servers: readonly ChildServer[]): Promise<Client> {
  const addresses = servers.map(({ respPort }) => `127.0.0.1:${respPort}`).join();
  const client = await connect(`quipu://${addresses}`, { requestTimeoutMs: timeout });
  onTestFinished(() => client.close().catch(() => undefined));
  return client;
}

/** Transfers between two shards until `work` has ended. Resolves to the number of transfers. */
async function transferDuring(client: Client, work: () => Promise<unknown>): Promise<bigint> {
  const load = { count: 0n, isOver: false };
  const transfer = async (): Promise<void> => {
    for (; !load.isOver; load.count++) {
      await client.transaction((t) => [t.add("a", -1n), t.add("b", 1n)]);
      await new Promise((resolve) => setTimeout(resolve, 10));
    }
  };
  await Promise.all([transfer(), work().finally(() => (load.isOver = true))]);
  return load.count;
}

/** Checks the idempotency key and the sum, and resolves to the number of transfers and the last invoice number. */
async function booksOf(server: ChildServer): Promise<{ transfers: bigint | null; invoice: bigint | null }> {
  const client = await clientOf(server);
  expect(await client.counter("stock").add(-3n, order)).toBe(-3n);
  const [a, transfers, invoice] = await Promise.all(["a", "b", "invoice"].map((key) => client.counter(key).get()));
  expect(a).toBe(-(transfers ?? 0n));
  await client.close();
  return { transfers: transfers ?? null, invoice: invoice ?? null };
}

test.skipIf(postgresMissing() !== undefined)("into PostgreSQL and out of it", { timeout: 5 * timeout }, async () => {
  const postgres = await startPostgres();
  onTestFinished(() => postgres.stop());
  const url = postgres.endpoints[0] as string;
  const [drill, restored] = [url.replace(/postgres$/, "drill"), `${url}?schema=restored`];

  // A switchover from an own log.
  const own = await start("--shards", "2");
  await RawConnection.askOnce(own.respPort, "Q.RULE", "SET", "invoice", "ONLYUP");
  const flags = ["--standby-of", own.httpUrl, "--datastore", url];
  const first = await start(...flags);
  const client = await clientOf(own, first);
  await client.counter("invoice").add(7n);
  await client.counter("stock").add(-3n, order);
  let transfers = await transferDuring(client, async () => {
    await switchOver(first);
  });
  await own.stop("SIGTERM");
  expect(await booksOf(first)).toEqual({ transfers, invoice: 1_007n });
  expect(await refusalOf("--standby-of", "http://127.0.0.1:1", "--datastore", url)).toContain("already has cluster");

  // A dump under load, and a backup.
  const least = transfers;
  const copy = `psql -qc 'CREATE DATABASE drill' ${url} && pg_dump --schema quipu ${url} | psql -q ${drill}`;
  transfers += await transferDuring(client, () => promisify(execFile)("sh", ["-c", copy]));
  await succeed("backup", "create", "--endpoint", first.httpUrl, "--to", path.join(root, "backups"));
  expect(await refusalOf("--datastore", drill)).toContain("quipu datastore adopt");
  const [refused, adopted] = await Promise.all(
    [url, drill].map((each) => runCli(["datastore", "adopt", "--datastore", each])),
  );
  expect(refused?.stderr).toContain("stop these nodes");
  expect(adopted?.stdout, adopted?.stderr).toContain("now has the new cluster");
  const onDump = await start("--datastore", drill);
  const dumped = await booksOf(onDump);
  expect(dumped).toEqual({
    transfers: expect.toSatisfy((count) => count >= least && count <= transfers),
    invoice: 2_007n,
  });
  await onDump.stop("SIGKILL");
  const restore = ["restore", "--from", path.join(root, "backups"), "--datastore"];
  expect((await runCli([...restore, url])).stderr).toContain("Choose an empty schema");
  await succeed(...restore, restored);
  const onRestored = await start("--datastore", restored);
  expect(await booksOf(onRestored)).toEqual({ transfers, invoice: 2_007n });

  // A switchover back to an own log. A node that starts later, with the flags of the first one, accepts no change.
  const back = await start("--standby-of", first.httpUrl);
  await switchOver(back);
  expect((await booksOf(back)).transfers).toBe(transfers);
  await Promise.all([first, back].map((server) => server.stop("SIGTERM")));
  const late = await start(...flags);
  expect(JSON.stringify(await RawConnection.askOnce(late.respPort, "INCR", "b").catch(String))).toContain("READONLY");
  await late.stop("SIGKILL");

  // The server goes back in time under a running node.
  const last = await clientOf(onRestored);
  await postgres.goBackAfter(async () => void (await last.counter("invoice").add(1n)));
  await expect.poll(() => onRestored.isRunning, { timeout }).toBe(false);
  expect(await refusalOf("--datastore", restored)).toContain("went back in time");
  await succeed("datastore", "adopt", "--datastore", restored);
  expect(await booksOf(await start("--datastore", restored))).toEqual({ transfers, invoice: 3_007n });
});

test.skipIf(postgresMissing() !== undefined)("a physical copy calls no webhook", { timeout: 3 * timeout }, async () => {
  const postgres = await startPostgres({ hasReplica: true, isAsynchronous: true });
  onTestFinished(() => postgres.stop());
  const [url = "", replica = ""] = postgres.endpoints;
  const warnings: string[] = [];
  const receiver = createServer((request, response) => {
    void text(request).then((body) => response.end(() => warnings.push(body)));
  });
  const [port, secretFile] = [await freePort(), path.join(root, "webhook.secret")];
  receiver.listen(port, "127.0.0.1");
  onTestFinished(() => void receiver.close());
  writeFileSync(secretFile, `whsec_${Buffer.alloc(32, 5).toString("base64")}`, { mode: 0o600 });
  const secret = ["--webhook-secret-file", secretFile];
  const outlets = ["--archive", path.join(root, "archive"), "--webhook", `http://127.0.0.1:${port}`];
  const original = await start("--datastore", url, ...outlets, ...secret);
  await RawConnection.askOnce(original.respPort, "Q.RULE", "SET", "stock:", "WARN", "BELOW", "10");
  const sell = async ({ respPort }: ChildServer, key: string): Promise<void> => {
    for (const delta of ["20", "-15"]) await RawConnection.askOnce(respPort, "INCRBY", key, delta);
  };
  await expect.poll(() => original.log, { timeout }).toContain("made a backup");
  await postgres.promote();

  // The original archives an empty record every 20 s, which ends the copy at whatever step it is.
  const drill = async (): Promise<string> => {
    const copy = await start("--datastore", replica, ...secret);
    await sell(copy, "stock:copy").catch(() => undefined);
    await expect.poll(() => !copy.isRunning || copy.log.includes("was evicted"), { timeout }).toBe(true);
    await sell(original, "stock:original");
    await copy.exited;
    return copy.log;
  };
  expect(await drill().catch(String)).toContain("is a copy of a cluster that has gone on");
  await sell(original, "stock:last");
  await expect.poll(() => warnings.join(), { timeout }).toContain("stock:last");
  expect(warnings.join()).not.toContain("stock:copy");
});
