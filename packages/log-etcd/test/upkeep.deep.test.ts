/** Quipu compacts, defragments and disarms a real etcd, unless that could harm another client. */
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { etcdMissing, startEtcd } from "@quipu/processes";
import { describe, expect, onTestFinished, test } from "vitest";
import { type EtcdOptions } from "../src/options.ts";
import { ask, encode, makeNode, raiseAlarm, record } from "./harness.ts";

const quotaBytes = 8 * 1024 * 1024;
const patiently = { timeout: 20_000, interval: 20 };

async function started(): Promise<string> {
  const members = await startEtcd({ arguments: [`--quota-backend-bytes=${quotaBytes}`] });
  onTestFinished(() => members.stop());
  return members.endpoints[0] ?? "";
}

function nodeOn(endpoint: string, options: Partial<EtcdOptions> = {}) {
  const problems: string[] = [];
  const onProblem = (problem: string) => void problems.push(problem);
  const node = makeNode({ endpoints: [endpoint], checkIntervalMs: 20, ownHistoryMs: 40, onProblem, ...options });
  onTestFinished(() => node.service.close());
  return { ...node, problems };
}

async function logOf({ engine }: ReturnType<typeof nodeOn>) {
  const log = await engine.open(await engine.prepare());
  onTestFinished(() => log.close());
  return log;
}

/** Writes a key twice, and returns a function that tells whether the first revision has been compacted. */
async function history(endpoint: string, key: string): Promise<() => Promise<boolean>> {
  const { header } = await ask(endpoint, "/v3/kv/put", { key: encode(key) });
  await ask(endpoint, "/v3/kv/put", { key: encode(key) });
  const { revision } = header as { readonly revision: string };
  return () =>
    ask(endpoint, "/v3/kv/range", { key: encode(key), revision }).then(
      () => false,
      (error: Error) => error.message.includes("compacted"),
    );
}

type Forward = () => Promise<Response>;

/** Starts a proxy whose answers come from `answer`, or from etcd if that returns none. */
async function proxyOf(endpoint: string, answer: (path: string, forward: Forward) => Promise<Response> | undefined) {
  const server = createServer((request, response) => {
    const { url = "", method = "" } = request;
    // Watches only give hints.
    if (url === "/v3/watch") return;
    const relay = async () => {
      const body = await text(request);
      const forward = () => fetch(endpoint + url, { method, body: body || null });
      const reply = await (answer(url, forward) ?? forward());
      response.writeHead(reply.status).end(await reply.text());
    };
    relay().catch(() => response.destroy());
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  onTestFinished(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

const refusal = (message: string) => Promise.resolve(Response.json({ message }, { status: 403 }));

describe.skipIf(etcdMissing() !== undefined)("etcd", { timeout: 60_000 }, () => {
  test("is compacted beside another Quipu cluster, but not once another client has a key", async () => {
    const endpoint = await started();
    await nodeOn(endpoint, { prefix: "/a/log/", isMaintaining: false }).service.blobs.put("x", record("x"));
    await nodeOn(endpoint, { prefix: "/z/", isMaintaining: false }).service.createLog("x");
    const { service, problems } = nodeOn(endpoint);
    await service.checkFounding?.();
    await service.createLog("a");
    await expect.poll(await history(endpoint, "/quipu/blob/x"), patiently).toBe(true);
    expect(problems).toEqual([]);

    const isCompacted = await history(endpoint, "/registry/log/pods");
    await expect.poll(() => problems.length, patiently).toBeGreaterThan(10);
    expect(problems[0]).toContain('such as "/registry/log/pods", so Quipu doesn\'t compact it');
    expect(await isCompacted()).toBe(false);
  });

  test("with another client, gets no cluster until the operator chooses, and then follows the choice", async () => {
    const endpoint = await started();
    const isCompacted = await history(endpoint, "/a");
    await expect(nodeOn(endpoint).service.checkFounding?.()).rejects.toMatchObject({
      code: "INVALID_CONFIGURATION",
      message: expect.stringContaining("QUIPU_ETCD_HISTORY_SECONDS"),
    });
    let checks = 0;
    let compactAfterMs = 0;
    const limits = () => {
      checks += 1;
      return { compactAfterMs };
    };
    const { service, problems } = nodeOn(endpoint, { limits });
    await service.checkFounding?.();
    await service.createLog("a");
    await expect.poll(() => checks, patiently).toBeGreaterThan(20);
    expect(await isCompacted()).toBe(false);
    compactAfterMs = 40;
    await expect.poll(isCompacted, patiently).toBe(true);
    expect(problems).toEqual([]);
  });

  test("is freed of its alarm, even by a node that starts later, once it has no other client", async () => {
    const endpoint = await started();
    const first = nodeOn(endpoint, { isMaintaining: false });
    const parameters = await first.engine.prepare();
    await raiseAlarm(endpoint);
    const { engine, service, problems } = nodeOn(endpoint);
    const log = await engine.open(parameters);
    onTestFinished(() => log.close());
    await expect.poll(() => problems.length, patiently).toBeGreaterThan(3);
    expect(service.pressure).toMatchObject({ hasAlarm: true, quotaBytes });
    await expect(log.append([record("a")])).rejects.toThrow("etcdctl alarm disarm");
    await ask(endpoint, "/v3/kv/deleterange", { key: encode("other") });
    await expect.poll(() => service.pressure.level, patiently).toBe("ok");
    expect(await log.append([record("a")])).toEqual({ first: 1, last: 1 });
  });

  test("is measured by its metrics if only root may ask for its status, and a refused compaction is reported", async () => {
    const endpoint = await proxyOf(await started(), (path) =>
      /status|compaction/.test(path) ? refusal("etcdserver: permission denied") : undefined,
    );
    const { service, problems } = nodeOn(endpoint);
    await service.createLog("a");
    expect(service.pressure.quotaBytes).toBe(quotaBytes);
    expect(service.room?.usedBytes).toBeGreaterThan(0);
    await expect.poll(() => problems[0], patiently).toMatch(/can't be compacted.*the role root/);
  });

  test("is believed if it reports its quota, as from version 3.6", async () => {
    const status = () =>
      Promise.resolve(Response.json({ header: {}, dbSize: "900", dbSizeInUse: "900", dbSizeQuota: "1000" }));
    const endpoint = await proxyOf(await started(), (path) => (path.endsWith("status") ? status() : undefined));
    const { service } = nodeOn(endpoint, { isMaintaining: false });
    await service.measureRoom?.();
    expect(service.pressure).toMatchObject({ level: "full", quotaBytes: 1000 });
  });

  test("gets no cluster if its release can lose data, unless the operator accepts that", async () => {
    let release = "";
    const endpoint = await proxyOf(await started(), (path) =>
      path === "/version" ? Promise.resolve(Response.json({ etcdserver: release })) : undefined,
    );
    const { service } = nodeOn(endpoint);
    const lossy = [];
    for (release of ["3.4.21", "3.4.22", "3.5.6", "3.6.0-rc.1", "3.5.5"])
      if ((await service.risk?.()) !== undefined) lossy.push(release);
    expect(lossy).toEqual(["3.4.21", "3.5.5"]);
    await expect(service.checkFounding?.()).rejects.toThrow("etcd 3.5.5 at");
    await nodeOn(endpoint, { allowsDataLoss: true }).service.checkFounding?.();
  });

  const noSpace = () => refusal("etcdserver: mvcc: database space exceeded");
  test.each([
    ["applies and then refuses for lack of space", (forward: Forward) => forward().then(noSpace)],
    ["gets twice from a proxy", (forward: Forward) => forward().then(forward)],
  ])("has an append once that it %s, and its caller is told so", async (_, fault) => {
    const faults: (typeof fault)[] = [];
    const endpoint = await proxyOf(await started(), (path, forward) =>
      path === "/v3/kv/txn" ? faults.pop()?.(forward) : undefined,
    );
    const log = await logOf(nodeOn(endpoint));
    faults.push(fault);
    expect(await log.append([record("a")])).toEqual({ first: 1, last: 1 });
    faults.push(noSpace);
    await expect(log.append([record("b")])).rejects.toMatchObject({ code: "LOG_FULL", outcome: "definite" });
    expect(await log.tail()).toMatchObject({ tail: 2 });
  });
});
