/** Data enters and leaves each real datastore: by switchovers, a copy, a restore, and after the server went back in time. */
import { writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import path from "node:path";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { freePort } from "@quipu/platform/process/free-port";
import { postgresMissing, startPostgres } from "@quipu/processes";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { fetchStatus } from "quipudb/admin/endpoint";
import { healthOf } from "quipudb/admin/node-health";
import { expect, onTestFinished, test } from "vitest";
import { admin, Books, Nodes, type Site, timeoutMs as timeout } from "./datastore-processes.ts";
import { testInEach } from "./datastore-services.ts";

const root = temporaryDirectory();
let starts = 0;

/** Prepares a server in a new directory. */
async function prepare(flags: readonly string[], environment: Record<string, string> = {}): Promise<ChildServer> {
  const extraArguments = [...flags, "--peer-bind", "127.0.0.1", "--peer-port", String(await freePort())];
  const dataDirectory = path.join(root, `node-${++starts}`);
  const server = await ChildServer.prepare({ dataDirectory, startTimeoutMs: timeout, extraArguments, environment });
  onTestFinished(async () => void (server.isRunning && (await server.stop("SIGKILL"))));
  return server;
}

async function start(...flags: readonly string[]): Promise<ChildServer> {
  const server = await prepare(flags);
  await server.restart();
  return server;
}

async function refusalOf(...flags: readonly string[]): Promise<string> {
  return (await runCli(["start", "--resp-port", "0", "--log-level", "silent", ...flags])).stderr;
}

async function succeed(...words: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await runCli(words, admin);
  expect(code, stderr).toBe(0);
  return stdout;
}

async function switchOver({ httpUrl }: ChildServer): Promise<void> {
  await succeed("cluster", "promote-standby", "--force", "--endpoint", httpUrl);
  await expect.poll(async () => (await fetchStatus(httpUrl, admin)).follows, { timeout }).toBeUndefined();
}

/** Prepares a server with an own log, and with the login and the settings of {@link Nodes}. */
function withOwnLog(...flags: readonly string[]): Promise<ChildServer> {
  return prepare([...flags, "--max-clients", "777"], { QUIPU_ADMIN_SECRET: admin.QUIPU_TOKEN });
}

function siteOf({ url, httpUrl }: ChildServer): Site {
  return { url, endpoint: httpUrl };
}

testInEach("a cluster moves in by a switchover, and out by another, while clients write", async (service) => {
  const url = service.urlOf("shop");
  const own = await withOwnLog("--shards", "3");
  await own.restart();
  const nodes = await Nodes.create(url, 2, ["--standby-of", own.httpUrl]);
  const back = await withOwnLog("--standby-of", nodes.server("n2").httpUrl);
  const everywhere = `${nodes.url},127.0.0.1:${own.respPort},127.0.0.1:${back.respPort}`;
  const books = await Books.open({ url: everywhere, endpoint: own.httpUrl });
  await books.goOn();

  await switchOver(nodes.server("n1"));
  await books.pause();
  await own.stop("SIGTERM");
  expect(await refusalOf("--standby-of", "http://127.0.0.1:1", "--datastore", url)).toContain(
    "already contains cluster",
  );
  await nodes.lose("n1");
  await nodes.start("n2");
  expect((await nodes.untilReady("n2")).shards).toHaveLength(3);

  books.resume();
  await back.restart();
  await switchOver(back);
  await books.check(siteOf(back));

  // A node that starts later, with the flags of the first one, accepts no change.
  await Promise.all([nodes.server("n2"), back].map((server) => server.stop("SIGTERM")));
  await nodes.start("n1");
  const late = await RawConnection.open(nodes.server("n1").respPort);
  onTestFinished(() => late.close());
  await late.ask("AUTH", admin.QUIPU_TOKEN);
  expect(await late.ask("INCR", "orders")).toMatchObject({ text: expect.stringContaining("READONLY") });
});

testInEach("a copy that was taken under load is adopted, and a backup is restored", async (service) => {
  const [url, backups] = [service.urlOf("shop"), path.join(root, `backups-${++starts}`)];
  const nodes = await Nodes.create(url, 2, ["--shards", "3"]);
  const client = await nodes.connect();
  await client.setRule("kept:invoice", { onlyUp: true });
  await client.counter("kept:invoice").add(7n);
  await nodes.start("n2");
  const books = await Books.open(nodes);
  // The copy then has shards with a checkpoint, and shards that have only their logs.
  await nodes.ask({ type: "splitShard", shard: 1, slots: null });
  await books.goOn();
  const since = books.acknowledged;
  const copy = await service.copy();
  await succeed("backup", "create", "--endpoint", nodes.endpoint, "--to", backups);
  await books.pause();
  const { lineage } = await nodes.status();
  const check = async (datastore: string): Promise<void> => {
    const successor = await Nodes.create(datastore, 1, []);
    expect((await successor.untilReady("n1")).shards).toHaveLength(4);
    expect((await successor.status()).lineage?.id).not.toBe(lineage?.id);
    expect(await (await successor.connect()).counter("kept:invoice").get()).toBe(1_007n);
    await books.checkCopy(successor, since);
  };

  const drill = copy.urlOf("shop");
  if (copy.hasSameFingerprint !== true) expect(await refusalOf("--datastore", drill)).toContain("datastore adopt");
  const [refused, adopted] = await Promise.all(
    [url, drill].map((each) =>
      runCli(["datastore", "adopt", "--datastore", each, "--skip", "1000", "--users", "keep"]),
    ),
  );
  expect(refused?.stderr).toContain("stop these nodes");
  expect(adopted?.stdout, adopted?.stderr).toContain("as the new cluster");
  await check(drill);

  const restore = ["restore", "--from", backups, "--skip", "1000", "--users", "keep", "--datastore"];
  expect((await runCli([...restore, url])).stderr).toContain("Choose an empty");
  await succeed(...restore, service.urlOf("restored"));
  await check(service.urlOf("restored"));

  // Nothing of this has touched the original.
  books.resume();
  await books.check();
});

testInEach("a node ends if the server goes back in time, and none starts until it is adopted", async (service) => {
  const flags = ["--datastore", service.urlOf("shop")];
  const witness = await start(...flags, "--init", "--shards", "2");
  const ask = (...words: readonly string[]): Promise<unknown> => RawConnection.askOnce(witness.respPort, ...words);
  await ask("Q.RULE", "SET", "invoice", "ONLYUP");
  expect(await ask("INCRBY", "invoice", "7")).toBe(7);
  await service.servers.goBackAfter(() => expect.poll(() => ask("INCR", "invoice"), { timeout }).toBeTypeOf("number"));
  await expect.poll(() => witness.isRunning && witness.log, { timeout }).toBe(false);
  expect(await witness.exited).toMatchObject({ code: 1, stderr: expect.stringContaining("went back in time") });
  expect(await refusalOf(...flags)).toMatch(/went back in time.*run quipu datastore adopt/);
  expect((await runCli(["datastore", "adopt", ...flags])).stderr).toContain("--skip PREFIX=N");
  await succeed("datastore", "adopt", ...flags, "--skip", "1000");
  expect(await RawConnection.askOnce((await start(...flags)).respPort, "INCR", "invoice")).toBe(1_008);
});

testInEach("an SDK that has seen more fails its calls after a rewind that no node can notice", async (service) => {
  const nodes = await Nodes.create(service.urlOf("shop"), 1, ["--shards", "2"]);
  const client = await nodes.connect();
  const next = () => client.counter("invoice").add(1n, { timeoutMs: 3_000 });
  await next();
  await nodes.server("n1").stop("SIGTERM");
  await service.servers.goBackAfter(async () => {
    await nodes.start("n1");
    for (let count = 2n; count <= 20n; count++) expect(await next()).toBe(count);
    await nodes.lose("n1");
  });
  await nodes.start("n1");
  await expect(next()).rejects.toThrow("went back in time");
  expect(healthOf(await nodes.status()).sentence).toMatch(/needs attention.*may have gone back in time: a client at/);
  expect(await (await nodes.connect()).counter("invoice").add(1n)).toBe(2n);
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
  const original = await start("--datastore", url, "--init", ...outlets, ...secret);
  await RawConnection.askOnce(original.respPort, "Q.RULE", "SET", "stock:", "WARN", "BELOW", "10");
  const sell = async ({ respPort }: ChildServer, key: string): Promise<void> => {
    for (const delta of ["20", "-15"]) await RawConnection.askOnce(respPort, "INCRBY", key, delta);
  };
  await expect.poll(() => original.log, { timeout }).toContain("created the base backup");
  await postgres.promote();

  expect(await refusalOf("--datastore", replica)).toMatch(/is a copy of cluster.*none is running here/);

  // The archive protects the original even from an operator who is wrong.
  await succeed("datastore", "confirm", "--datastore", replica);
  // The original archives an empty record every 20 s, which ends the copy at whatever step it is.
  const drill = async (): Promise<string> => {
    const copy = await start("--datastore", replica, ...secret);
    await sell(copy, "stock:copy").catch(() => undefined);
    await expect.poll(() => !copy.isRunning || copy.log.includes("was evicted"), { timeout }).toBe(true);
    await sell(original, "stock:original");
    await copy.exited;
    return copy.log;
  };
  expect(await drill().catch(String)).toContain("is an outdated copy of a cluster");
  await sell(original, "stock:last");
  await expect.poll(() => warnings.join(), { timeout }).toContain("stock:last");
  expect(warnings.join()).not.toContain("stock:copy");
});
