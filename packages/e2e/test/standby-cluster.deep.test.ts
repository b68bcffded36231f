/**
 * A standby follows a cluster, is killed and restarted, and is promoted when every node of the primary cluster is lost.
 */
import { readdir, rm, stat, writeFile } from "node:fs/promises";
import path from "node:path";
import { BackupFiles } from "@quipu/backup";
import { ChildServer, LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { flipBit } from "@quipu/testkit/fixtures/file-damage";
import { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { type Client, connect } from "quipudb-client";
import { afterEach, expect, test } from "vitest";
import { locationOf } from "quipudb/backup/location";

const root = temporaryDirectory();
const startTimeoutMs = 60_000;
const stops: (() => unknown)[] = [];
afterEach(async () => {
  for (const stop of stops.splice(0).reverse()) await stop();
});

async function clientOf(url: string): Promise<Client> {
  const client = await connect(url);
  stops.push(() => client.close().catch(() => undefined));
  return client;
}

async function until(holds: () => Promise<boolean>): Promise<void> {
  const deadlineMs = performance.now() + startTimeoutMs;
  while (!(await holds())) {
    if (performance.now() > deadlineMs) throw new Error("waited in vain");
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
}

test("a server follows a cluster and takes over from it", { timeout: 300_000 }, async () => {
  const directory = path.join(root, "cluster");
  const cluster = await LocalCluster.prepare({
    directory,
    nodes: 3,
    startTimeoutMs,
    extraArguments: ["--shards", "2"],
  });
  stops.push(() => cluster.killNow());
  await cluster.startNodes();
  const client = await clientOf(cluster.url);
  for (let key = 0; key < 20; key++) await client.counter(`key:${key}`).add(BigInt(key));
  const order = { idempotencyKey: "order 1" };
  expect(await client.counter("stock").add(-3n, order)).toBe(-3n);

  const dataDirectory = path.join(root, "standby");
  const extraArguments = cluster.nodes.flatMap(({ server }) => ["--standby-of", server.httpUrl]);
  let replica = await ChildServer.start({ dataDirectory, startTimeoutMs, extraArguments });
  stops.push(() => replica.stop("SIGKILL"));
  const reading = await clientOf(replica.url);
  expect(await reading.counter("stock").get()).toBe(-3n);
  const writing = await connect(replica.url, { requestTimeoutMs: 1_000 });
  stops.push(() => writing.close().catch(() => undefined));
  // The SDK sends the call again until its timeout. If an attempt has no reply yet at that moment, the outcome is
  // unknown.
  const refusal = (): Promise<unknown> =>
    writing
      .counter("stock")
      .add(1n)
      .catch((error: unknown) => error);
  await expect.poll(refusal, { timeout: startTimeoutMs }).toMatchObject({ code: "READ_ONLY", outcome: "definite" });
  // The standby reports changes of keys, but does not deliver the cluster's messages a second time.
  const subscriber = await RawClient.open(replica.respPort);
  subscriber.lines("SUBSCRIBE news __keyspace@0__:news");
  await subscriber.takeThrough(":2\r\n");
  const port = cluster.nodes[0]?.server.respPort ?? 0;
  await RawConnection.askOnce(port, "Q.TRANSACTION", "PUBLISH", "news", "hello", "INCR", "news");
  expect(await subscriber.takeThrough("incrby\r\n")).not.toContain("hello");
  subscriber.destroy();

  await replica.stop("SIGKILL");
  await client.counter("stock").add(-4n);
  replica = await ChildServer.start({ dataDirectory, startTimeoutMs, extraArguments });
  const again = await clientOf(`${replica.url}?acceptDataLoss=true`);
  // The standby finds the key in a file, or it would apply the retry.
  const { clusters } = await new BackupFiles(locationOf(path.join(dataDirectory, "standby"))).catalog();
  expect([...clusters.values()].flat()[0]?.description.shards.flatMap(({ retained }) => retained)).toHaveLength(1);
  expect(await client.counter("stock").add(-3n, order)).toBe(-3n);
  await client.setRule("invoice:", { onlyUp: true });
  await client.setRule("usage:", { onlyUp: true });
  for (const key of ["invoice:1", "usage:1"]) await client.counter(key).add(7n);
  expect(await again.counter("usage:1").get()).toBe(7n);
  expect(await again.counter("stock").get()).toBe(-7n);
  const promote = ["cluster", "promote-standby", "--endpoint", replica.httpUrl];
  expect((await runCli(promote)).stderr).toContain("is still serving");
  const status = async (): Promise<string> => (await runCli(["status", "--endpoint", replica.httpUrl])).stdout;
  expect(await status()).toContain("It is read-only");
  // A node that does not answer could still complete a change, so a move does not begin.
  await cluster.nodes[2]?.server.stop("SIGKILL");
  const refused = await runCli([...promote, "--force"]);
  expect(refused.stderr).toMatch(/nothing was changed because a lossless switchover needs every node/);
  expect(await client.counter("stock").add(0n)).toBe(-7n);
  cluster.killNow();

  // Neither flag stands for the other, and a switchover never turns into a failover.
  expect((await runCli([...promote, "--force"])).stderr).toMatch(/--primary-is-stopped.*under "invoice:", "usage:"/s);
  const promoted = await runCli([...promote, "--primary-is-stopped", "--skip", "50000", "--skip", "usage:=0"]);
  expect(promoted.code, promoted.stderr).toBe(0);
  await until(async () => (await status()).includes("is accepting reads and writes"));
  // With the client that was connected before. A repeated request counts once.
  expect(await again.counter("stock").add(-3n, order)).toBe(-3n);
  expect(await again.counter("stock").add(-1n)).toBe(-8n);
  for (let key = 1; key < 20; key++) expect(await again.counter(`key:${key}`).get()).toBe(BigInt(key));
  const next = ["invoice:1", "invoice:2", "usage:1", "usage:2"].map((key) => again.counter(key).add(1n));
  expect(await Promise.all(next)).toEqual([50_008n, 50_001n, 8n, 1n]);

  // The nodes of the first cluster come back, and learn that they were replaced.
  await cluster.startNodes();
  await until(async () =>
    JSON.stringify(await RawConnection.askOnce(port, "INCRBY", "stock", "0").catch(String)).includes("READONLY"),
  );

  // It is a cluster of its own, whatever the flags say.
  await replica.stop("SIGTERM");
  replica = await ChildServer.start({ dataDirectory, startTimeoutMs, extraArguments });
  expect(await (await clientOf(replica.url)).counter("stock").add(-1n)).toBe(-9n);
});

test(
  "a cluster moves to another location while clients count, and no addition is lost",
  { timeout: 200_000 },
  async () => {
    const first = await ChildServer.start({
      dataDirectory: path.join(root, "first"),
      startTimeoutMs,
      extraArguments: ["--shards", "3"],
    });
    stops.push(() => first.stop("SIGKILL"));
    const second = await ChildServer.start({
      dataDirectory: path.join(root, "second"),
      startTimeoutMs,
      extraArguments: ["--standby-of", first.httpUrl],
    });
    stops.push(() => second.stop("SIGKILL"));
    const third = await ChildServer.start({
      dataDirectory: path.join(root, "third"),
      startTimeoutMs,
      extraArguments: ["--standby-of", first.httpUrl],
    });
    stops.push(() => third.stop("SIGKILL"));
    const client = await clientOf(`quipu://127.0.0.1:${first.respPort},127.0.0.1:${second.respPort}`);
    const counted = [0, 0, 0, 0, 0, 0];
    let isOver = false;
    const work = async (_: number, key: number): Promise<void> => {
      while (!isOver) {
        await client.counter(`key:${key}`).add(1n);
        counted[key] = (counted[key] ?? 0) + 1;
      }
    };
    const working = Promise.all(counted.map(work));
    // If the test fails, the servers stop under the clients.
    stops.push(() => {
      isOver = true;
      working.catch(() => undefined);
    });
    const total = (): number => counted.reduce((sum, count) => sum + count, 0);
    await until(() => Promise.resolve(total() > 500));
    // Two operators at once: the takeover happens once.
    const promote = ["cluster", "promote-standby", "--force", "--endpoint", second.httpUrl];
    const [one, other] = await Promise.all([runCli(promote), runCli(promote)]);
    const [moved, refused] = one.code === 0 ? [one, other] : [other, one];
    expect(moved.code, moved.stderr).toBe(0);
    expect(refused.stdout).not.toContain("is taking over");
    expect(moved.stdout).toContain("every write up to now");
    const before = total();
    await until(() => Promise.resolve(total() > before + 500));
    isOver = true;
    await working;
    // Another replica of the same cluster does not take over too.
    const promoteThird = ["cluster", "promote-standby", "--force", "--endpoint", third.httpUrl];
    expect((await runCli(promoteThird)).stderr).toContain("another standby has taken over");
    await first.stop("SIGKILL");
    // A takeover from damaged files does not begin, and the server goes on running.
    const logs = path.join(root, "third", "standby", "log");
    const pieces = (await readdir(logs, { recursive: true })).filter((name) => /shard-\d+\/\d+-\d+$/.test(name));
    await writeFile(path.join(logs, pieces.toSorted().at(-1) ?? ""), "damaged");
    const [, from = ""] = /quipu restore --from (\S+) --data/.exec((await runCli(promoteThird)).stderr) ?? [];
    const restore = ["restore", "--from", from, "--data", path.join(root, "rescued")];
    const { stderr } = await runCli(restore);
    const [, ...moment] = /to go back to it, add (--\w+) (\S+)/.exec(stderr) ?? expect.fail(stderr);
    expect(await runCli([...restore, ...moment])).toMatchObject({ code: 0 });
    expect((await runCli(["status", "--endpoint", third.httpUrl])).stdout).toContain(
      "This cluster currently cannot follow",
    );
    const after = await clientOf(second.url);
    const values = await Promise.all(counted.map((_, key) => after.counter(`key:${key}`).get()));
    expect(values).toEqual(counted.map(BigInt));
  },
);

test("a standby whose copy is damaged does not start, and follows again with an empty directory, as it says", async () => {
  const primary = await ChildServer.start({ dataDirectory: path.join(root, "sound"), startTimeoutMs });
  stops.push(() => primary.stop("SIGKILL"));
  const count = (): Promise<unknown> => RawConnection.askOnce(primary.respPort, "INCR", "visits");
  await count();
  const dataDirectory = path.join(root, "damaged");
  const standby = await ChildServer.start({
    dataDirectory,
    startTimeoutMs,
    extraArguments: ["--standby-of", primary.httpUrl],
  });
  stops.push(() => standby.stop("SIGKILL"));
  for (const part of ["backups", "parts"]) {
    await standby.stop("SIGTERM");
    const directory = path.join(dataDirectory, "standby", part);
    for (const name of await readdir(directory, { recursive: true })) {
      const file = path.join(directory, name);
      if ((await stat(file)).isFile()) flipBit(file);
    }
    await expect(standby.restart(), part).rejects.toThrow("start this server with an empty --data directory");
    await rm(dataDirectory, { recursive: true });
    await standby.restart();
    const visits = String(await count());
    await until(async () => (await RawConnection.askOnce(standby.respPort, "GET", "visits")) === visits);
  }
});
