/**
 * Lost majority, with real processes: two of three machines are lost for good, and the data of the third becomes a new
 * cluster.
 */
import { createHash } from "node:crypto";
import {
  existsSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import path from "node:path";
import { isWhole, LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { connect } from "quipudb-client";
import { afterAll, expect, test } from "vitest";

const root = temporaryDirectory();
const clusters: LocalCluster[] = [];
afterAll(() => {
  for (const cluster of clusters) cluster.killNow();
});

const keys = 20;

/** Joining, fetching the state and being promoted take some seconds. */
const wholeMsMax = 30_000;

async function whole(cluster: LocalCluster): Promise<void> {
  const deadlineMs = performance.now() + wholeMsMax;
  for (;;) {
    const status = (await cluster.status())?.cluster ?? undefined;
    if (status !== undefined && isWhole(status, 3)) return;
    if (performance.now() > deadlineMs) throw new Error(`not whole: ${JSON.stringify(status)}`);
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
}

async function answers(node: LocalNode, command: string, reply: string): Promise<void> {
  const connection = await RawClient.open(node.server.respPort);
  connection.lines(command);
  expect(await connection.take(reply)).toBe(reply);
  connection.socket.destroy();
}

/** Describes each regular file below a directory, with its content. */
function filesIn(directory: string): readonly string[] {
  return readdirSync(directory, { recursive: true, encoding: "utf8" })
    .sort()
    .flatMap((name) => {
      const file = path.join(directory, name);
      const stats = statSync(file);
      if (!stats.isFile()) return [];
      return `${name} ${stats.mode} ${stats.mtimeMs} ${createHash("sha256").update(readFileSync(file)).digest("hex")}`;
    });
}

test.each([1, 4])(
  "two of three machines are lost, %i shards: the third is recovered, the others rejoin empty, and every count is exact",
  { timeout: 200_000 },
  async (shards) => {
    const extraArguments = ["--shards", String(shards)];
    const cluster = await LocalCluster.start({
      directory: path.join(root, `lost ${shards}`),
      nodes: 3,
      extraArguments,
    });
    clusters.push(cluster);
    let client = await connect(cluster.url);
    const add = (rounds: number): Promise<unknown> =>
      Promise.all(Array.from({ length: rounds * keys }, (_, i) => client.counter(`key ${i % keys}`).add()));
    await add(10);
    await answers(cluster.node("n1"), "Q.ONCE order-17 INCRBY stock 5", ":5\r\n");
    const [n1, n2, n3] = cluster.nodes as [LocalNode, LocalNode, LocalNode];
    await whole(cluster);
    // A read at n3 reflects everything that was acknowledged, so n3 has all data.
    await answers(n3, "GET stock", "$1\r\n5\r\n");
    for (let i = 0; i < keys; i++)
      expect(await RawConnection.askOnce(n3.server.respPort, "GET", `key ${i}`)).toBe("10");

    const held = await runCli(["cluster", "recover", "--from", n3.dataDirectory]);
    expect(held).toMatchObject({ code: 1, stderr: expect.stringContaining("DATA_DIRECTORY_IN_USE") as unknown });
    await cluster.stop("SIGKILL");
    const majority = await runCli(["cluster", "recover", "--from", n1.dataDirectory, n2.dataDirectory]);
    expect(majority.stdout).toContain("WARNING: These nodes are a majority");
    for (const { dataDirectory } of [n1, n2]) rmSync(dataDirectory, { recursive: true });

    const old = `${n3.dataDirectory}.old`;
    renameSync(n3.dataDirectory, old);
    const files = filesIn(old);
    const recover = (...flags: readonly string[]): ReturnType<typeof runCli> =>
      runCli(["cluster", "recover", "--from", old, ...flags]);
    expect(await recover()).toMatchObject({ code: 2, stdout: expect.stringContaining("n3 would become") as unknown });
    expect((await recover("--data", old)).stderr).toContain("is not empty");
    expect((await recover("--data", path.join(old, "new"))).stderr).toContain("is inside");
    symlinkSync(old, `${old}.link`);
    expect((await recover("--data", path.join(`${old}.link`, "new", "data"))).stderr).toContain("is inside");
    const done = await recover("--data", n3.dataDirectory, "--output", "json");
    expect(filesIn(old)).toEqual(files);
    expect(done.code).toBe(0);
    const answer = JSON.parse(done.stdout) as Record<string, unknown>;
    expect(answer).toMatchObject({ outcome: "recovered", node: 3, name: "n3", others: ["n1", "n2"], warnings: [] });
    expect(answer["shards"]).toHaveLength(shards);

    await n3.server.restart();
    await Promise.all([n1, n2].map(({ server }) => server.restart()));
    await whole(cluster);
    const status = (await cluster.status())?.cluster;
    expect(status?.nodes.map(({ name, node }) => [name, node])).toEqual([
      ["n1", 1],
      ["n2", 2],
      ["n3", 3],
    ]);
    // A client stays with its cluster.
    await client.close();
    client = await connect(cluster.url);
    await add(5);
    for (let i = 0; i < keys; i++) expect(await client.counter(`key ${i}`).get()).toBe(15n);
    await client.close();
    await answers(n1, "Q.ONCE order-17 INCRBY stock 5", ":5\r\n");
    await answers(n2, "GET stock", "$1\r\n5\r\n");
  },
);

test("a directory without a cluster is refused with a reason, and no directory is created", async () => {
  const missing = path.join(root, "missing");
  const result = await runCli(["cluster", "recover", "--from", missing, "--data", `${missing}.new`]);
  expect(result).toMatchObject({ code: 2, stderr: expect.stringContaining("is not a data directory") as unknown });
  expect([missing, `${missing}.new`].filter(existsSync)).toEqual([]);
});

test.each([
  ["two of three logs and their copies", 2],
  ["all logs and their copies", 3],
])("%s are damaged: the nodes say how to go on, and nothing is lost", { timeout: 120_000 }, async (_, damaged) => {
  const cluster = await LocalCluster.start({ directory: path.join(root, `damaged-${damaged}`), nodes: 3 });
  clusters.push(cluster);
  const [n1, , n3] = cluster.nodes as [LocalNode, LocalNode, LocalNode];
  for (let count = 1; count <= 20; count++) await answers(n3, "INCR orders", `:${count}\r\n`);
  await answers(n3, "Q.RULE SET invoice ONLYUP", "+OK\r\n");
  await answers(n3, "INCR invoice", ":1\r\n");
  await cluster.stop("SIGTERM");
  for (const { dataDirectory } of cluster.nodes.slice(0, damaged)) {
    const file = path.join(dataDirectory, "wal", "wal-000000000001");
    writeFileSync(file, readFileSync(file).fill(0xff, 2_048, 3_072));
    rmSync(path.join(dataDirectory, "wal", "wal-000000000002.copy"));
  }
  for (const { server } of cluster.nodes) server.restart().catch(() => undefined);
  const advice = "run quipu cluster recover on a node that does not, or on all nodes with --accept-log-loss";
  const reply = (): Promise<unknown> => RawConnection.askOnce(n1.server.respPort, "GET", "orders").catch(String);
  await expect.poll(reply, { timeout: wholeMsMax }).toMatchObject({ text: expect.stringContaining(advice) as unknown });
  await cluster.stop("SIGTERM");
  const old = `${n3.dataDirectory}.old`;
  renameSync(n3.dataDirectory, old);
  const more = damaged < 3 ? [] : [...cluster.nodes.slice(0, 2).map((node) => node.dataDirectory), "--accept-log-loss"];
  const command = ["cluster", "recover", "--from", old, ...more];
  expect((await runCli(command)).stdout).toContain('ONLYUP counters under "invoice" may have');
  expect((await runCli([...command, "--data", n3.dataDirectory])).stderr).toContain("--skip PREFIX=N");
  expect((await runCli([...command, "--data", n3.dataDirectory, "--skip", "50"])).code).toBe(0);
  await n3.server.restart();
  await answers(n3, "INCR orders", ":21\r\n");
  await answers(n3, "INCR invoice", ":52\r\n");
  await answers(n3, "INCR invoice:new", ":51\r\n");
});
