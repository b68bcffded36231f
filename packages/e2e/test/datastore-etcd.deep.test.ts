/** The nodes of a cluster in a real etcd are killed, added later, and etcd is down for a while. */
import path from "node:path";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { etcdMissing, type LocalService, startEtcd } from "@quipu/processes";
import { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { ask, datastoreFlags, eventually, Load, startInDatastore, statusOf, urlOf } from "./service-processes.ts";

describe.skipIf(etcdMissing() !== undefined)("a cluster in etcd", () => {
  const root = temporaryDirectory();
  const servers: ChildServer[] = [];
  let etcd: LocalService;
  let one: ChildServer;
  let two: ChildServer;

  async function start(name: string): Promise<ChildServer> {
    const server = await startInDatastore(path.join(root, name), urlOf("etcd", etcd.endpoints));
    servers.push(server);
    return server;
  }

  beforeAll(async () => {
    etcd = await startEtcd();
    [one, two] = await Promise.all([start("one"), start("two")]);
  }, 120_000);

  afterAll(async () => {
    for (const server of servers) server.killNow();
    await etcd.stop();
  });

  test("each node returns changes that the other acknowledged, and has its own number", async () => {
    for (let count = 1; count <= 6; count += 2) {
      expect(await ask(one, "INCR", "handlers")).toBe(count);
      expect(await ask(two, "INCR", "handlers")).toBe(count + 1);
      expect(await ask(one, "GET", "handlers")).toBe(String(count + 1));
    }
    const numbers = [(await statusOf(one)).node, (await statusOf(two)).node];
    expect(new Set(numbers)).toEqual(new Set([1, 2]));
    const { stdout } = await runCli(["engine", "list", "--endpoint", two.httpUrl]);
    expect(stdout).toContain("in the datastore etcd://");
  });

  test("a subscriber gets what is published on the other node from then on", async () => {
    const subscriber = await RawClient.open(two.respPort);
    await ask(one, "PUBLISH", "news", "early");
    subscriber.lines("SUBSCRIBE news");
    await subscriber.takeThrough(":1\r\n");
    await ask(one, "PUBLISH", "news", "late");
    expect(await subscriber.takeThrough("late\r\n")).toBe("*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$4\r\nlate\r\n");
    subscriber.destroy();
  });

  test("counts are exact after a node is killed under load and restarted", async () => {
    const loads = [new Load(one.url, "killed"), new Load(two.url, "killed")];
    await Promise.all(loads.map((load) => load.more(30)));
    await one.stop("SIGKILL");
    await loads[1]?.more(30);
    await one.restart();
    await Promise.all(loads.map((load) => load.more(30)));
    const added = await Promise.all(loads.map((load) => load.stop()));
    const sum = added.reduce((total, each) => total + each, 0);
    expect(await ask(one, "GET", "killed")).toBe(String(sum));
    expect(await ask(two, "GET", "killed")).toBe(String(sum));
    expect((await statusOf(one)).node).toBe(3);
  });

  test("counts are exact after etcd is killed under load and restarted", { timeout: 120_000 }, async () => {
    const loads = [new Load(one.url, "away"), new Load(two.url, "away")];
    await Promise.all(loads.map((load) => load.more(30)));
    await etcd.kill(0);
    await etcd.restart(0);
    await Promise.all(loads.map((load) => load.more(30)));
    const added = await Promise.all(loads.map((load) => load.stop()));
    const sum = added.reduce((total, each) => total + each, 0);
    expect(await ask(two, "GET", "away")).toBe(String(sum));
  });

  test(
    "while etcd is down, reads and writes are refused; the outcome is definite if no request was in progress",
    { timeout: 120_000 },
    async () => {
      await ask(one, "SET", "refused", "1");
      await etcd.kill(0);
      // The older node leads. The other one could not know what has become of a write that it has sent there.
      const [write, read] = await Promise.all([ask(two, "INCR", "refused"), ask(one, "GET", "refused")]);
      const said = /the datastore: etcd http:\/\/127\.0\.0\.1:\d+: .*ECONNREFUSED/u;
      const ready = (): Promise<Response> => fetch(`${one.httpUrl}/readyz`);
      await expect.poll(async () => (await ready()).text(), { timeout: 30_000 }).toMatch(said);
      expect((await ready()).status).toBe(503);
      const { stdout } = await runCli(["status", "--endpoint", one.httpUrl]);
      expect(stdout).toMatch(said);
      expect(stdout).toMatch(/state +not ready/u);
      await etcd.restart(0);
      await expect.poll(async () => (await ready()).status, { timeout: 30_000 }).toBe(200);
      expect(write).toMatchObject({ text: expect.stringMatching(/^NOQUORUM .*ECONNREFUSED/) as string });
      expect(read).toMatchObject({ text: expect.stringMatching(/^NOQUORUM .*ECONNREFUSED/) as string });
      expect(await ask(two, "INCR", "refused")).toBe(2);
    },
  );

  test("a new node starts from a checkpoint in the etcd once the log is trimmed", { timeout: 120_000 }, async () => {
    const large = "x".repeat(600_000);
    await ask(two, "SET", "early", "6");
    await ask(one, "SET", "small", "1");
    const endpoint = etcd.endpoints[0] ?? "";
    // The log is trimmed up to the older of two checkpoints.
    for (let [i, before, now] = [0, 0, 0]; now >= before; [before, now] = [now, await batchesIn(endpoint)])
      expect(await ask(two, "SET", `large-${i++ % 5}`, large)).toBe("OK");
    const three = await start("three");
    expect(await ask(three, "GET", "early")).toBe("6");
    expect(await ask(three, "GET", "large-4")).toBe(large);
    expect(await ask(three, "INCR", "small")).toBe(2);
    const [hash, other] = await eventually("hashes of one position", async () => {
      const [left, right] = await Promise.all([statusOf(three), statusOf(two)]);
      const [a, b] = [left.shards[0], right.shards[0]];
      if (a === undefined || b === undefined || a.appliedPosition !== b.appliedPosition) return undefined;
      return a.stateHash === null || b.stateHash === null ? undefined : [a.stateHash, b.stateHash];
    });
    expect(hash).toBe(other);
  });

  test(
    "a node that starts while etcd is down reports this, and serves when etcd is back",
    { timeout: 120_000 },
    async () => {
      await ask(one, "SET", "late", "6");
      await two.stop("SIGTERM");
      await etcd.kill(0);
      const restarting = two.restart();
      const ready = await eventually("a server", async () => {
        const response = await fetch(`${two.httpUrl}/readyz`);
        const { detail } = (await response.json()) as { readonly detail?: string };
        return detail?.includes("ECONNREFUSED") === true ? { status: response.status, detail } : undefined;
      });
      expect(ready.status).toBe(503);
      expect(ready.detail).toContain("is waiting for the datastore");
      await etcd.restart(0);
      await restarting;
      expect(await ask(two, "GET", "late")).toBe("6");
    },
  );

  test("a node exits with one line if its prefix belongs to another user", async () => {
    const body = JSON.stringify({ key: base64("/foreign/key"), value: base64("theirs") });
    await fetch(`${etcd.endpoints[0]}/v3/kv/put`, { method: "POST", body });
    const backend = await datastoreFlags(`${urlOf("etcd", etcd.endpoints)}/foreign`);
    const ports = ["--resp-port", "0", "--http-port", "0"];
    const { code, stderr } = await runCli(["start", "--data", path.join(root, "foreign"), ...ports, ...backend]);
    expect(stderr).toContain("which is not Quipu's");
    expect(code).not.toBe(0);
  });
});

function base64(text: string): string {
  return Buffer.from(text).toString("base64");
}

async function batchesIn(endpoint: string): Promise<number> {
  const range = { key: base64("/quipu/log/"), range_end: base64("/quipu/log0"), count_only: true };
  const reply = await fetch(`${endpoint}/v3/kv/range`, { method: "POST", body: JSON.stringify(range) });
  return Number(((await reply.json()) as { readonly count: string }).count);
}
