/** A complete node in this process: state after restarts, the lock, and clean-up after a failed start. */
import { cpSync, existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import type { NodeStatus } from "@quipu/cluster";
import { SecretList } from "../src/config/secret-list.ts";
import { openNodeIn } from "@quipu/testkit/fixtures/opened-node";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { connect } from "quipudb-client";
import { expect, test } from "vitest";
import { healthOf } from "../src/admin/node-health.ts";
import type { Configuration } from "../src/config/settings.ts";
import type { QuipuServer } from "../src/node/node.ts";

const root = temporaryDirectory();

const open = (name: string, changes: Partial<Configuration> = {}): Promise<QuipuServer> =>
  openNodeIn(path.join(root, name), changes);

const respUrl = (node: QuipuServer, token = ""): string =>
  `quipu://${token === "" ? "" : `:${token}@`}127.0.0.1:${node.endpoints.resp.port}`;
const httpUrl = (node: QuipuServer, target: string): string => `http://127.0.0.1:${node.endpoints.http.port}${target}`;

test("after a restart, a node continues with the same state and the next incarnation", async () => {
  const first = await open("restart");
  const client = await connect(respUrl(first));
  await Promise.all(Array.from({ length: 1000 }, (_, index) => client.counter(`c${index % 7}`).add(1)));
  await client.close();
  const before = first.status();
  expect(before).toMatchObject({ node: 1, incarnation: 1, ready: true, engine: "local" });
  expect(before.shards[0]?.keys).toBe(7);
  await first.close();

  const second = await open("restart");
  const after = second.status();
  expect(after.incarnation).toBe(2);
  expect(after.shards[0]?.keys).toBe(7);
  const again = await connect(respUrl(second));
  expect(await again.counter("c0").get()).toBe(143n);
  expect(await again.counter("c0").add(1)).toBe(144n);
  await again.close();
  const overHttp = (await (await fetch(httpUrl(second, "/v1/counters/c0"))).json()) as { readonly value: string };
  expect(overHttp.value).toBe("144");
  const metrics = await (await fetch(httpUrl(second, "/metrics"))).text();
  expect(metrics).toMatch(/^quipu_entries\{shard="0"\} 7$/m);
  const page = readFileSync(path.resolve(import.meta.dirname, "../../../docs/reference/metrics.md"), "utf8");
  const documented = new Set([...page.matchAll(/quipu_\w+/g)].map(([name]) => name.replace(/_bucket$/, "")));
  expect(new Set([...metrics.matchAll(/^# TYPE (quipu_\w+)/gm)].map((match) => match[1]))).toEqual(documented);
  expect(metrics).toMatch(/^quipu_disk_wal_fsync_duration_seconds_count [1-9]/m);
  await second.close();
});

test("a single server is a cluster of one node, and may have several shards with transactions over them", async () => {
  const first = await open("sharded", { shards: 4 });
  const client = await connect(respUrl(first));
  const names = Array.from({ length: 16 }, (_, index) => `account:${index}`);
  await client.transaction((t) => names.map((name) => t.add(name, 5n)));
  await client.transaction((t) => [t.add("account:0", -3n), t.add("account:9", 3n)]);
  await client.close();
  const { cluster, shards } = first.status();
  expect(shards.map(({ shard }) => shard)).toEqual([0, 1, 2, 3]);
  expect(cluster).toMatchObject({
    leader: "n1",
    nodes: [{ node: 1, membership: "voter", isReady: true, address: null }],
  });
  expect(cluster?.shards.map(({ leader }) => leader)).toEqual(["n1", "n1", "n1", "n1"]);
  expect(healthOf(first.status()).sentence).toBe("The server is healthy: it is accepting reads and writes.");
  await first.close();

  const second = await open("sharded");
  const again = await connect(respUrl(second));
  const values = await Promise.all(names.map((name) => again.counter(name).get()));
  expect(values).toEqual(names.map((_, index) => (index === 0 ? 2n : index === 9 ? 8n : 5n)));
  await again.close();
  await second.close();
  await expect(open("sharded", { shards: 2 })).rejects.toMatchObject({ code: "INVALID_CONFIGURATION" });
});

test("the controllers of a node are in its status and its metrics", async () => {
  const node = await open("controllers", { shards: 2 });
  const names = ["log chains", "leader spread", "placement", "replicas", "splits", "transaction recovery"];
  const expected = [...names, "holds over shards", "settings", "users", "user limits", "rules"];
  const { controllers } = (await (await fetch(httpUrl(node, "/v1/cluster"))).json()) as NodeStatus;
  expect(controllers?.map(({ name }) => name)).toEqual(expect.arrayContaining(expected));
  const metrics = await (await fetch(httpUrl(node, "/metrics"))).text();
  for (const name of ["splits", "checkpoints", "data directory"])
    expect(metrics).toContain(`quipu_controller_failing_seconds{controller="${name}"} 0`);
  await node.close();
});

test("a second node on the same directory is refused with the name of the first process, which continues", async () => {
  const node = await open("held");
  const holder = path.join(root, "held", "lock");
  expect(JSON.parse(readFileSync(holder, "utf8"))).toMatchObject({ pid: process.pid });
  await expect(open("held")).rejects.toMatchObject({
    code: "DATA_DIRECTORY_IN_USE",
    message: expect.stringContaining("this process"),
  });
  const client = await connect(respUrl(node));
  expect(await client.counter("x").add(1)).toBe(1n);
  await client.close();
  await node.close();
  expect(existsSync(holder)).toBe(false);
});

test("a failed start leaves nothing open", async () => {
  const blocker = await open("blocker");
  const { port } = blocker.endpoints.http;
  await expect(open("failed", { httpPort: port })).rejects.toMatchObject({ code: "PORT_IN_USE" });
  await expect(open("failed", { respPort: port })).rejects.toMatchObject({ code: "PORT_IN_USE" });
  const node = await open("failed");
  await node.close();
  await blocker.close();
});

test("an unusable data directory", async () => {
  writeFileSync(path.join(root, "a-file"), "");
  await expect(open("a-file")).rejects.toMatchObject({ code: "DATA_DIRECTORY_UNUSABLE" });
  await expect(open("a-file/below")).rejects.toMatchObject({ code: "DATA_DIRECTORY_UNUSABLE" });
});

test("a directory is created with its parents, and can be used again", async () => {
  for (const value of [1n, 2n]) {
    const node = await open("one/two/three");
    const client = await connect(respUrl(node));
    expect(await client.counter("x").add(1)).toBe(value);
    await client.close();
    await node.close();
  }
});

test("a directory with a missing part is refused instead of being reinitialized", async () => {
  const node = await open("whole");
  const client = await connect(respUrl(node));
  await client.counter("x").add(1);
  await client.close();
  await node.close();
  const copy = (name: string, ...without: readonly string[]): string => {
    cpSync(path.join(root, "whole"), path.join(root, name), { recursive: true });
    for (const part of without) rmSync(path.join(root, name, part), { recursive: true });
    return name;
  };
  await expect(open(copy("no-wal", "wal"))).rejects.toMatchObject({ code: "LOG_CORRUPT" });
  await expect(open(copy("store-only", "wal", "metadata"))).rejects.toMatchObject({
    code: "LOG_CORRUPT",
    message: expect.stringContaining("Restore the entire data directory"),
  });
  await expect(open(copy("no-metadata", "metadata"))).rejects.toMatchObject({ code: "LOG_CORRUPT" });
  await expect(open(copy("wal-only", "metadata", "store"))).rejects.toMatchObject({ code: "LOG_CORRUPT" });
  await (await open(copy("all"))).close();
});

test("tokens protect both protocols", async () => {
  const token = "0123456789abcdef0123456789abcdef";
  const node = await open("guarded", {
    adminSecrets: new SecretList({ setting: "a test", text: token, parse: String }),
  });
  await expect(connect(respUrl(node, "wrong-token-wrong-token"))).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
  const client = await connect(respUrl(node, token));
  expect(await client.counter("x").add(2)).toBe(2n);
  await client.close();
  expect((await fetch(httpUrl(node, "/v1/counters/x"))).status).toBe(401);
  const headers = { authorization: `Bearer ${token}` };
  expect((await fetch(httpUrl(node, "/v1/counters/x"), { headers })).status).toBe(200);
  expect((await fetch(httpUrl(node, "/readyz"))).status).toBe(200);
  await node.close();
});

test("closing answers requests in progress", async () => {
  const node = await open("closing");
  const client = await connect(respUrl(node), { requestTimeoutMs: 5000 });
  const adds = Array.from({ length: 500 }, () => client.counter("x").add(1));
  await adds[0];
  const closing = node.close();
  // Requests that reached the server are answered; the others wait in the client for a server that returns.
  await closing;
  await client.close();
  const settled = await Promise.allSettled(adds);
  const acknowledged = settled.filter((result) => result.status === "fulfilled").length;
  const again = await open("closing");
  const reader = await connect(respUrl(again));
  expect(Number(await reader.counter("x").get())).toBeGreaterThanOrEqual(acknowledged);
  await reader.close();
  await again.close();
});
