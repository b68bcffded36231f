/** The runbook "A command stops a shard" of docs/operate/recovery.md, with real processes. */
import { readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { ChildServer, LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import type { Manifest } from "@quipu/store";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { expect, onTestFinished, test, vi } from "vitest";

const root = temporaryDirectory();
const withBug = {
  program: [process.execPath, path.resolve(import.meta.dirname, "../../testkit/dist/fault-node.js")],
  environment: { FAILPOINT_KEY: "{b}poison" },
} as const;
const patience = { timeout: 60_000, interval: 200 };

const ask = (server: ChildServer, ...words: string[]): Promise<string> =>
  RawConnection.askOnce(server.respPort, ...words).then(
    (reply) => JSON.stringify(reply),
    (error: unknown) => String(error),
  );
const quipu = (server: ChildServer, ...words: string[]): ReturnType<typeof runCli> =>
  runCli([...words, "--endpoint", server.httpUrl]);

/** The words after `quipu` of the command that `quipu status` advises. */
async function advisedWords(server: ChildServer, kind = "add"): Promise<string[]> {
  await expect.poll(async () => (await quipu(server, "status")).stdout, patience).toContain("quipu shards void");
  const { code, stdout } = await quipu(server, "status");
  expect(code).toBe(1);
  expect(stdout).toMatch(/^A bug stopped shard 0.* at position \d+, in command \d+\/0 \(/);
  expect(stdout).toContain(`/0 (${kind})`);
  return /quipu (shards void .*)/.exec(stdout)?.[1]?.split(" ") ?? [];
}

test("a single server starts although its only shard stops in the replay, and goes on without the command", async () => {
  const server = await ChildServer.start({ dataDirectory: path.join(root, "single"), ...withBug });
  onTestFinished(() => server.killNow());
  await ask(server, "SET", "b", "5");
  expect(await ask(server, "INCR", "{b}poison")).toContain("INDOUBT");
  await server.stop("SIGTERM");
  const restarted = server.restart();
  const words = await advisedWords(server);
  expect(await ask(server, "GET", "b")).toContain("a bug stopped this shard's replica");
  const metrics = await (await fetch(`${server.httpUrl}/metrics`)).text();
  expect(metrics).toContain('quipu_shard_stopped{shard="0"} 1');
  const checked = await quipu(server, ...words);
  expect(checked.code).not.toBe(0);
  expect(checked.stderr).toMatch(/"\{b\}poison".*--accept-data-loss/);
  expect(await quipu(server, ...words, "--accept-data-loss")).toMatchObject({ code: 0 });
  await restarted;
  await expect.poll(() => ask(server, "MGET", "b", "{b}other"), patience).toBe('["5",null]');
  expect(await ask(server, "DBSIZE")).toBe("1");
  expect(await quipu(server, "status")).toMatchObject({ code: 0 });
});

test("a retry that finds a damaged file before the scrub does is voided, and does not count twice; a restore helps too", async () => {
  const dataDirectory = path.join(root, "damaged");
  const server = await ChildServer.start({ dataDirectory, extraArguments: ["--checkpoint-seconds", "1"] });
  onTestFinished(() => server.killNow());
  const request = ["Q.ONCE", "order".repeat(40), "INCR", "orders"];
  expect(await ask(server, ...request)).toBe("1");
  const backups = path.join(root, "backups");
  expect(await quipu(server, "backup", "create", "--to", backups)).toMatchObject({ code: 0 });
  const file = await vi.waitFor(() => {
    const [manifest = ""] = readFileSync(path.join(dataDirectory, "store/shard-0"), "utf8").split("\n");
    return path.join(dataDirectory, "store", (JSON.parse(manifest) as Manifest).retained[0]?.name ?? expect.fail());
  }, patience);
  const bytes = readFileSync(file);
  writeFileSync(file, bytes.with(30, (bytes[30] as number) ^ 1), { flag: "r+" });
  await expect.poll(() => ask(server, ...request), patience).not.toBe("1");
  const { stdout } = await quipu(server, "status");
  expect(stdout).toMatch(/^A damaged file stopped shard 0.*Restore a backup/);
  const words = /quipu (shards void .*)/.exec(stdout)?.[1]?.split(" ") ?? [];
  expect(await quipu(server, ...words, "--accept-data-loss")).toMatchObject({ code: 0 });
  await expect.poll(() => ask(server, "GET", "orders"), patience).toBe('"1"');
  expect(await ask(server, ...request)).toContain("OVERLOADED");
  expect(await ask(server, "INCR", "orders")).toBe("2");

  // The other advice also brings back the reply that was in the damaged file.
  const data = path.join(root, "restored");
  expect(await runCli(["restore", "--from", backups, "--data", data])).toMatchObject({ code: 0 });
  const restored = await ChildServer.start({ dataDirectory: data });
  onTestFinished(() => restored.killNow());
  expect(await ask(restored, ...request)).toBe("1");
  expect(await ask(restored, "INCR", "orders")).toBe("2");
});

test("a step of a transaction over shards is voided, and the other shard gives its keys back", async () => {
  const dataDirectory = path.join(root, "step");
  const server = await ChildServer.start({ dataDirectory, extraArguments: ["--shards", "2"], ...withBug });
  onTestFinished(() => server.killNow());
  const connection = await RawConnection.open(server.respPort);
  onTestFinished(() => connection.close());
  // The server gives a transaction 10 s, which is also the usual timeout of the connection.
  connection.answerMsMax = 15_000;
  const reply = await connection.ask("Q.TRANSACTION", "INCR", "a", "INCR", "{b}poison");
  expect(JSON.stringify(reply)).toContain("INDOUBT");
  const words = await advisedWords(server, 'step "decide" of a transaction: add');
  expect(await quipu(server, ...words, "--accept-data-loss")).toMatchObject({ code: 0 });
  await expect.poll(() => ask(server, "MGET", "a", "b"), patience).toBe("[null,null]");
  expect(await quipu(server, "status")).toMatchObject({ code: 0 });
});

test("a cluster serves its other shard, and voids the command only when every node answers", async () => {
  const directory = path.join(root, "cluster");
  const cluster = await LocalCluster.start({ directory, nodes: 3, extraArguments: ["--shards", "2"], ...withBug });
  onTestFinished(() => cluster.killNow());
  const [first, second, third] = cluster.nodes.map(({ server }) => server) as [ChildServer, ChildServer, ChildServer];
  await expect.poll(() => ask(first, "SET", "b", "5"), patience).toContain("OK");
  await expect.poll(() => ask(first, "INCR", "{b}poison"), patience).toContain("INDOUBT");
  const words = [...(await advisedWords(second)), "--accept-data-loss"];
  expect(await ask(second, "INCR", "a")).toBe("1");
  await third.stop("SIGKILL");
  await expect.poll(async () => (await quipu(first, ...words)).stderr, patience).toContain("no response from n3");
  await third.restart();
  await expect.poll(async () => (await quipu(first, ...words)).stdout, patience).toContain("was voided");
  for (const server of [first, second, third]) {
    await expect.poll(() => ask(server, "MGET", "a", "b"), patience).toBe('["1","5"]');
    expect(await ask(server, "KEYS", "*poison")).toBe("[]");
  }
  await expect.poll(async () => (await quipu(third, "status")).stdout, patience).toContain("The cluster is healthy");
});

test("a node that is lost for good can be taken out while shard 0 is stopped, and then the command is voided", async () => {
  const cluster = await LocalCluster.start({ directory: path.join(root, "lost"), nodes: 3, ...withBug });
  onTestFinished(() => cluster.killNow());
  const [first, , third] = cluster.nodes.map(({ server }) => server) as [ChildServer, ChildServer, ChildServer];
  // This request succeeds when the cluster has listed its nodes.
  await expect.poll(async () => (await quipu(first, "cluster", "promote", "n3")).code, patience).toBe(0);
  await ask(first, "INCR", "{b}poison");
  const words = [...(await advisedWords(first)), "--accept-data-loss"];
  await third.stop("SIGKILL");
  await expect.poll(() => quipu(first, "cluster", "replace", "n3"), patience).toMatchObject({ code: 0 });
  await expect.poll(async () => (await quipu(first, ...words)).stdout, patience).toContain("was voided");
  await expect.poll(() => ask(first, "DBSIZE"), patience).toBe("0");
});
