/**
 * The worst case: a cluster under load archives its logs, loses a leader, and then loses every disk. Only the archive
 * is left.
 */
import { rmSync } from "node:fs";
import path from "node:path";
import { ChildServer, LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { SeededRandom } from "@quipu/core";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { connect } from "quipudb-client";
import { afterEach, expect, test } from "vitest";

const root = temporaryDirectory();
const startTimeoutMs = 60_000;
const accounts = Array.from({ length: 20 }, (_, i) => `account:${i}`);
const stops: (() => unknown)[] = [];
afterEach(async () => {
  for (const stop of stops.splice(0).reverse()) await stop();
});

async function lagOf({ server }: LocalNode): Promise<number> {
  const text = await (await fetch(`${server.httpUrl}/metrics`)).text();
  return Number(/^quipu_archive_lag_seconds (\S+)$/m.exec(text)?.[1] ?? Infinity);
}

async function when(read: () => Promise<number>, holds: (value: number) => boolean): Promise<void> {
  const deadlineMs = performance.now() + startTimeoutMs;
  for (let value = await read(); !holds(value); value = await read()) {
    if (performance.now() > deadlineMs) throw new Error(`waited in vain; the last value was ${value}`);
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
}

test("a cluster whose disks are all gone comes back from its archive", { timeout: 400_000 }, async () => {
  const archive = path.join(root, "archive");
  const directory = path.join(root, "cluster");
  const extraArguments = ["--shards", "4", "--archive", archive];
  const cluster = await LocalCluster.prepare({ directory, nodes: 3, startTimeoutMs, extraArguments });
  stops.push(() => cluster.killNow());
  await cluster.startNodes();
  const [first, second, third] = cluster.nodes as readonly [LocalNode, LocalNode, LocalNode];
  const client = await connect(
    `quipu://${cluster.nodes.map(({ server }) => `127.0.0.1:${server.respPort}`).join(",")}`,
  );
  stops.push(() => client.close().catch(() => undefined));
  for (const key of accounts) await client.counter(key).set(100n);
  const made = await runCli(["backup", "create", "--to", archive, "--endpoint", first.server.httpUrl]);
  expect(made.code, made.stderr).toBe(0);

  const random = new SeededRandom(3);
  const account = (): string => accounts[random.below(accounts.length)] as string;
  let isOver = false;
  const work = async (): Promise<void> => {
    while (!isOver)
      await client.transaction((t) => [t.add(account(), -1n), t.add(account(), 1n), t.add("transfers", 1n)]);
  };
  const working = Promise.all(Array.from({ length: 6 }, work));
  const done = async (): Promise<number> => Number((await client.counter("transfers").get()) ?? 0n);
  await when(done, (count) => count > 100);
  // The backup does not know the new shard.
  const split = await runCli(["shards", "split", "1", "--endpoint", first.server.httpUrl]);
  expect(split.code, split.stderr).toBe(0);
  // Others take over its shards, and the archive of their logs.
  await third.server.stop("SIGKILL");
  const before = await done();
  await when(done, (count) => count > before + 100);
  isOver = true;
  await working;
  const transfers = await done();
  // Whatever was written by now is archived when the lag is less than the time since.
  const writtenMs = performance.now();
  for (const node of [first, second]) {
    await when(
      () => lagOf(node),
      (seconds) => seconds * 1000 < performance.now() - writtenMs - 1_500,
    );
  }
  cluster.killNow();
  rmSync(directory, { recursive: true, force: true });

  const data = path.join(root, "restored");
  const restored = await runCli(["restore", "--from", archive, "--data", data]);
  expect(restored.code, restored.stderr).toBe(0);
  expect(restored.stdout).toContain("in 5 shards");
  const server = await ChildServer.start({ dataDirectory: data, startTimeoutMs });
  stops.push(() => server.stop("SIGKILL"));
  const again = await connect(server.url);
  stops.push(() => again.close());
  expect(await again.counter("transfers").get()).toBe(BigInt(transfers));
  const balances = await again.transaction((t) => accounts.map((key) => t.get(key)));
  expect(balances.reduce((sum: bigint, balance) => sum + BigInt(balance as bigint), 0n)).toBe(2_000n);
});
