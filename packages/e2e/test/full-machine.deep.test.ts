/** A real server whose disk or memory is full: what it refuses, what goes on, and how it recovers. */
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { appendFileSync, mkdtempSync, readFileSync, rmSync, statSync, truncateSync } from "node:fs";
import path from "node:path";
import { ChildServer, LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection, RawError, type RawReply } from "@quipu/testkit/raw-connection";
import { healthOf } from "quipudb/admin/node-health";
import { expect, onTestFinished, test } from "vitest";

const root = temporaryDirectory();
const mebibyte = 1024 * 1024;
const patiently = { timeout: 40_000, interval: 100 };
const ownMounts = ["--map-root-user", "--mount"];
const canMount = spawnSync("/usr/bin/unshare", [...ownMounts, "true"]).status === 0;

async function start(dataDirectory: string, ...extraArguments: string[]) {
  const server = await ChildServer.start({ dataDirectory, extraArguments });
  onTestFinished(() => server.killNow());
  const connection = await RawConnection.open(server.respPort);
  const ask = async (...words: readonly string[]): Promise<RawReply> => {
    const reply = await connection.ask(...words);
    return reply instanceof RawError ? reply.text : reply;
  };
  return { server, ask };
}

/** Mounts a file system that only a child process has, so that it is gone with that process. Returns a path to it. */
async function smallDisk(): Promise<string> {
  const place = mkdtempSync(path.join(root, "disk"));
  const script = `mount -t tmpfs -o size=192m tmpfs "$0" && echo && exec cat`;
  const keeper = spawn("/usr/bin/unshare", [...ownMounts, "/bin/sh", "-c", script, place]);
  onTestFinished(() => void keeper.kill());
  await once(keeper.stdout, "data");
  return `/proc/${keeper.pid}/root${place}`;
}

function fillUp(disk: string): void {
  expect(() => {
    for (;;) appendFileSync(path.join(disk, "filler"), Buffer.alloc(mebibyte));
  }).toThrow(/ENOSPC/);
}

const keys = (count: number, from = 0): readonly string[] => Array.from({ length: count }, (_, at) => `s${from + at}`);
const value = "x".repeat(1000);

/** Sets strings until one is refused. Returns the last reply. */
async function setAll(ask: RawConnection["ask"], count: number): Promise<RawReply> {
  let reply: RawReply = "OK";
  for (let from = 0; from < count && reply === "OK"; from += 500)
    reply = await ask("MSET", ...keys(500, from).flatMap((key) => [key, value]));
  return reply;
}

/** Returns a server that has 40 MB of strings and was started on a disk without a free byte. */
async function startedOnFullDisk() {
  const disk = await smallDisk();
  const data = path.join(disk, "data");
  const { server, ask } = await start(data, "--checkpoint-seconds", "1");
  expect(await ask("Q.ONCE", "first", "INCR", "c")).toBe(1);
  expect(await setAll(ask, 40_000)).toBe("OK");
  await expect.poll(() => statSync(path.join(data, "spare")).size, patiently).toBe(16 * mebibyte);
  await server.stop("SIGTERM");
  fillUp(disk);
  return { disk, data, ...(await start(data, "--checkpoint-seconds", "1")) };
}

test.skipIf(!canMount)("on a full disk, a server starts, and deletions make room", { timeout: 120_000 }, async () => {
  const { ask } = await startedOnFullDisk();
  expect(await ask("GET", "s7")).toBe(value);
  expect(await ask("INCR", "new")).toMatch(/^OVERLOADED a node's disk/);
  expect(await ask("Q.ONCE", "first", "INCR", "c")).toBe(1);
  expect(await ask("INCR", "c")).toBe(2);
  for (let from = 0; from < 37_000; from += 500) expect(await ask("DEL", ...keys(500, from))).toBe(500);
  await expect.poll(() => ask("INCR", "new"), patiently).toBe(1);
  expect(await ask("DBSIZE")).toBe(3_002);
});

test.skipIf(!canMount)("with a full log too, it starts again and again, and reads", { timeout: 120_000 }, async () => {
  const { disk, data, ...first } = await startedOnFullDisk();
  let { server, ask } = first;
  await expect.poll(() => setAll(ask, 40_000), patiently).toMatch(/^OVERLOADED .*disk is full/);
  let count = 1;
  while ((await ask("INCR", "c")) === count + 1) count++;
  for (let round = 0; round < 2; round++) {
    await server.stop("SIGKILL");
    fillUp(disk);
    ({ server, ask } = await start(data));
    expect(await ask("GET", "c")).toBe(String(count));
    expect(await ask("INCR", "c")).toMatch(/^OVERLOADED .*disk is full/);
  }
  rmSync(path.join(disk, "filler"));
  await expect.poll(() => ask("INCR", "c"), patiently).toBe(count + 1);
});

test.skipIf(!canMount)(
  "a leader on a full disk drops out, and the others refuse nothing",
  { timeout: 120_000 },
  async () => {
    const disk = await smallDisk();
    const cluster = await LocalCluster.start({
      directory: path.join(root, "cluster"),
      nodes: 3,
      extraArguments: ["--checkpoint-seconds", "1"],
      argumentsOf: (name) => (name === "n3" ? ["--data", path.join(disk, "data")] : []),
    });
    onTestFinished(() => cluster.killNow());
    const [well, full] = [cluster.node("n1"), cluster.node("n3")];
    const body = JSON.stringify({ type: "transferLeadership", to: "n3" });
    const request = { method: "POST", headers: { "content-type": "application/json" }, body };
    await expect
      .poll(async () => (await fetch(`${well.server.httpUrl}/v1/cluster/requests`, request)).ok, patiently)
      .toBe(true);
    const connection = await RawConnection.open(well.server.respPort);
    const replies: RawReply[] = [];
    /** Creates a key, and returns the health at a node. */
    const step = async (at = well): Promise<string> => {
      replies.push(await connection.ask("Q.ONCE", `id${replies.length}`, "INCR", `new${replies.length}`));
      const status = await cluster.status([at]);
      return status === undefined ? "" : healthOf(status).sentence;
    };
    await expect.poll(step, patiently).toMatch(/^The cluster is healthy/);
    fillUp(disk);
    await expect
      .poll(step, patiently)
      .toMatch(/^The cluster is accepting writes.* n3 dropped out because its disk is full/);
    expect((await fetch(`${full.server.httpUrl}/readyz`)).status).toBe(503);
    expect(await setAll(connection.ask.bind(connection), 5_000)).toBe("OK");
    // Frees what the status asks for. That grows once the checkpoints of the others have the new keys.
    const follow = async (): Promise<string> => {
      const [sentence, filler] = [await step(full), path.join(disk, "filler")];
      truncateSync(filler, statSync(filler).size - Number(/Free up (\d+) MiB/.exec(sentence)?.[1] ?? 0) * mebibyte);
      return sentence;
    };
    await expect.poll(follow, { ...patiently, interval: 1_000 }).toMatch(/^The cluster is healthy/);
    expect(new Set(replies)).toEqual(new Set([1]));
    expect(await RawConnection.askOnce(full.server.respPort, "DBSIZE")).toBe(5_000 + replies.length);
    expect(statSync(path.join(disk, "filler")).size).toBeGreaterThan(20 * mebibyte);
  },
);

test(
  "full memory refuses new keys in time, counting goes on, and deletions or more memory make room",
  { timeout: 120_000 },
  async () => {
    const { server, ask } = await start(path.join(root, "memory"), "--memory-mebibytes", "512");
    expect(await ask("INCR", "c")).toBe(1);
    expect(await setAll(ask, 1_000_000)).toMatch(/^OVERLOADED a node is out of memory/);
    expect(await ask("INCR", "new")).toMatch(/^OVERLOADED a node is out of memory/);
    expect(await ask("Q.ONCE", "first", "INCR", "c")).toBe(2);
    for (let from = 0; (await ask("DEL", ...keys(500, from))) !== 0;) from += 500;
    await expect.poll(() => ask("INCR", "new"), patiently).toBe(1);
    expect(await setAll(ask, 1_000_000)).toMatch(/^OVERLOADED a node is out of memory/);
    const peakKibibytes = /VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${server.pid}/status`, "utf8"))?.[1];
    expect(Number(peakKibibytes) / 1024).toBeLessThan(512);
    await server.stop("SIGTERM");
    const larger = await start(path.join(root, "memory"), "--memory-mebibytes", "768");
    await expect.poll(() => larger.ask("INCR", "newer"), patiently).toBe(1);
  },
);
