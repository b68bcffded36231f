/**
 * Connections that end, hang or are never established: each gives the right error, and the client recovers by itself.
 */
import { createServer } from "node:net";
import { lsn } from "@quipu/core";
import type { ExternalLog, LogHead } from "@quipu/log";
import { afterAll, afterEach, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { type LocalService, startZooKeeper, zooKeeperMissing } from "@quipu/processes";
import { code, opCode } from "../src/wire/protocol.ts";
import { bytes, closeServices, newPrefix, openService, text } from "./harness.ts";
import { Proxy } from "./proxy.ts";

const missing = zooKeeperMissing();
/** Twice the servers' tick: a connection without a byte is given up after two thirds of it. */
const sessionTimeoutMs = 1_000;
/** Longer than a lost connection takes to be noticed, short enough to wait for. */
const timeoutMs = 1_500;

describe.skipIf(missing !== undefined)(`zookeeper behind a proxy${missing === undefined ? "" : `: ${missing}`}`, () => {
  let ensemble: LocalService;
  const proxies: Proxy[] = [];
  beforeAll(async () => {
    ensemble = await startZooKeeper();
  }, 120_000);
  afterEach(async () => {
    await closeServices();
    await Promise.all(proxies.splice(0).map((proxy) => proxy.close()));
  });
  afterAll(() => ensemble.stop());

  async function openProxy(): Promise<Proxy> {
    const proxy = await Proxy.open(ensemble.endpoints[0] as string);
    proxies.push(proxy);
    return proxy;
  }

  /** Opens one client behind a proxy, and one that is connected directly. */
  async function openBoth(timing: { readonly timeoutMs: number } = { timeoutMs }) {
    const proxy = await openProxy();
    const prefix = newPrefix();
    const service = openService({ endpoints: [proxy.endpoint], prefix, sessionTimeoutMs, ...timing });
    await service.createLog("a");
    const log = await service.openLog("a");
    const truth = await openService({ endpoints: ensemble.endpoints, prefix }).openLog("a");
    return { proxy, service, log, truth };
  }

  const appendTo = async (log: ExternalLog, at: LogHead, batch: string): Promise<LogHead | undefined> =>
    log.append(at, bytes(batch), lsn(at.tail + 1));

  test("an append whose answer is lost is LOG_APPEND_UNKNOWN, and is in the log; the same again is not", async () => {
    const { proxy, log, truth } = await openBoth();
    const head = await log.head();
    proxy.mode = "drop-answers";
    await expect(appendTo(log, head, "x")).rejects.toMatchObject({
      code: "LOG_APPEND_UNKNOWN",
      outcome: "unknown",
      message: expect.stringContaining(proxy.endpoint),
    });
    expect((await truth.read(1, 100)).map(text)).toEqual(["x"]);
    proxy.heal();
    await expect.poll(() => log.head().catch(() => undefined), { timeout: 30_000 }).toBeDefined();
    expect(await appendTo(log, head, "x")).toBeUndefined();
    expect((await log.read(1, 100)).map(text)).toEqual(["x"]);
  });

  test.each([-1, -4, -5, -7, -122])(
    "an append that the server answers with error %i may be in the log",
    async (error) => {
      const { proxy, log, truth } = await openBoth();
      const at = await log.head();
      proxy.errors.push(error);
      await expect(appendTo(log, at, "a")).rejects.toMatchObject({ code: "LOG_APPEND_UNKNOWN" });
      expect(await truth.head()).toMatchObject({ nextBatch: 2 });
    },
  );

  test("a refusal of a second attempt does not make the first one definite", async () => {
    const { proxy, log, truth } = await openBoth();
    proxy.errors.push(-5, code.noAuth);
    await expect(log.seal()).rejects.toMatchObject({ code: "INVALID_CONFIGURATION", outcome: "unknown" });
    expect(await truth.head()).toMatchObject({ sealed: true });
  });

  test("a request that is not idempotent is not repeated: the second answer would claim that nothing was done", async () => {
    const { proxy, service, log, truth } = await openBoth({ timeoutMs: 10_000 });
    const head = await log.head();
    for (const call of [
      () => appendTo(log, head, "x"),
      () => service.registers.compareAndSet("r", 0, bytes("x")),
      () => service.registers.compareAndSet("r", 1, bytes("y")),
    ]) {
      await log.head(); // Make sure that there is a connection.
      const sent = proxy.loseAnswerTo(opCode.multi);
      const failed = expect(call()).rejects.toMatchObject({ code: "LOG_APPEND_UNKNOWN", outcome: "unknown" });
      await sent;
      await truth.head(); // By then the single server has executed the request.
      proxy.heal();
      await failed;
    }
    expect((await log.read(1, 100)).map(text)).toEqual(["x"]);
    expect(await service.registers.get("r")).toEqual({ version: 2, value: bytes("y") });
  });

  test("an append that was sent and never came is LOG_APPEND_UNKNOWN, too, and is not in the log", async () => {
    const { proxy, log, truth } = await openBoth();
    const head = await log.head();
    proxy.mode = "hold-requests";
    await expect(appendTo(log, head, "x")).rejects.toMatchObject({ code: "LOG_APPEND_UNKNOWN" });
    expect(await truth.head()).toEqual(head);
    proxy.heal();
    await expect.poll(() => log.head().catch(() => undefined), { timeout: 30_000 }).toEqual(head);
    expect(await appendTo(log, head, "y")).toMatchObject({ nextBatch: 2 });
  });

  test("without a connection everything is NOQUORUM, definite, names endpoint and cause, and goes on by itself", async () => {
    const { proxy, service, log, truth } = await openBoth();
    const head = await log.head();
    proxy.mode = "refuse";
    proxy.cut();
    await expect(log.head()).rejects.toThrow(); // By then the client has seen its connection end.
    const noQuorum = { code: "NOQUORUM", outcome: "definite", message: expect.stringContaining(proxy.endpoint) };
    await Promise.all(
      [
        appendTo(log, head, "x"),
        log.head(),
        log.read(1, 100),
        log.seal(),
        log.trim(1, lsn(1)),
        service.createLog("b"),
        service.registers.get("r"),
        service.registers.compareAndSet("r", 0, bytes("v")),
        service.blobs.put("b", bytes("v")),
        service.blobs.list(""),
      ].map((call) => expect(call).rejects.toMatchObject(noQuorum)),
    );
    expect(await truth.head()).toEqual(head);
    proxy.mode = "pass";
    await expect.poll(() => log.head().catch(() => undefined), { timeout: 30_000 }).toEqual(head);
    expect(await appendTo(log, head, "x")).toMatchObject({ nextBatch: 2 });
    expect(await service.registers.get("r")).toBeUndefined();
  });

  test("an ensemble that is away from the start is NOQUORUM that says why, and is found when it comes", async () => {
    const proxy = await openProxy();
    const { endpoint } = proxy;
    await proxy.close();
    const prefix = newPrefix();
    const service = openService({ endpoints: [endpoint], prefix, timeoutMs: 300 });
    await expect(service.createLog("a")).rejects.toMatchObject({
      code: "NOQUORUM",
      message: expect.stringMatching(new RegExp(`${endpoint}.*ECONNREFUSED`)),
    });
    await expect(service.registers.get("a")).rejects.toMatchObject({ code: "NOQUORUM" });
    const back = openService({ endpoints: [endpoint, ensemble.endpoints[0] as string], prefix });
    await back.createLog("a"); // If one of two servers is down, the client skips it.
    expect(await (await back.openLog("a")).head()).toMatchObject({ nextBatch: 1 });
  });

  test("reads pass over a connection that ends under them, without an error", async () => {
    const { proxy, log, service } = await openBoth({ timeoutMs: 10_000 });
    await appendTo(log, await log.head(), "x");
    for (let round = 0; round < 10; round++) {
      const calls = [log.head(), log.read(1, 100), service.registers.get("r"), service.blobs.list("")];
      proxy.cut();
      const [head, batches] = await Promise.all(calls);
      expect(head).toMatchObject({ nextBatch: 2 });
      expect((batches as readonly Uint8Array[]).map(text)).toEqual(["x"]);
    }
  });

  test("what is idempotent passes over it, too", async () => {
    const { proxy, log, service, truth } = await openBoth({ timeoutMs: 10_000 });
    let head = await log.head();
    for (let i = 0; i < 8; i++) head = (await appendTo(log, head, `${i}`)) as LogHead;
    const { create, multi, multiRead } = opCode;
    for (const [operation, call] of [
      [multiRead, () => log.trim(3, lsn(2))],
      [multi, () => log.trim(4, lsn(3))],
      [multi, () => service.createLog("b")],
      [create, () => service.blobs.put("blob", bytes("v"))],
      [multi, () => log.seal()],
      [multi, () => service.removeLog("b")],
    ] as const) {
      await log.head(); // Make sure that there is a connection.
      const sent = proxy.loseAnswerTo(operation);
      const done = call();
      await sent;
      proxy.heal();
      await done;
    }
    expect(await truth.head()).toMatchObject({ firstBatch: 4, sealed: true });
    expect(text((await service.blobs.get("blob")) as Uint8Array)).toBe("v");
    await expect(service.openLog("b")).rejects.toMatchObject({ code: "LOG_CORRUPT" });
  });

  test("a session is taken up again after a short cut, and a new one begun after it has expired; watches go on", async () => {
    const { proxy, log, truth } = await openBoth({ timeoutMs: 20_000 });
    let heard: (() => void) | undefined;
    const watch = log.watch?.(() => heard?.());
    const untilHint = async (): Promise<void> => {
      const hint = new Promise<void>((resolve) => (heard = resolve));
      await appendTo(truth, await truth.head(), "x");
      await hint;
    };
    await untilHint();
    proxy.cut();
    await log.head();
    const [first, again, ...none] = proxy.sessions;
    expect([first, none]).toEqual([0n, []]);
    expect(again).not.toBe(0n);
    await untilHint();

    proxy.mode = "refuse";
    proxy.cut();
    // The session expires a few ticks after its timeout. Only the server knows when, and asking it would keep the
    // session alive.
    await new Promise((resolve) => setTimeout(resolve, 3 * sessionTimeoutMs));
    proxy.mode = "pass";
    await log.head();
    expect(proxy.sessions.slice(2)).toEqual([again, 0n]);
    await untilHint();
    watch?.close();
  });

  test("on a new connection, reads wait behind a transaction, because the server may be lagging", async () => {
    const { proxy, log } = await openBoth({ timeoutMs: 10_000 });
    proxy.cut();
    proxy.operations.length = 0;
    await log.recent?.();
    expect(proxy.operations.filter((each) => each !== opCode.ping)).toEqual([opCode.multi, opCode.multiRead]);
  });

  test("a server that went back in time is reached again, so that the loss can be noticed", async () => {
    const { log } = await openBoth({ timeoutMs: 20_000 });
    await ensemble.goBackAfter(async () => {
      for (let i = 0; i < 100; i++) await appendTo(log, await log.head(), "x");
    });
    expect(await log.head()).toMatchObject({ nextBatch: 1 });
  });

  test("a watcher hears of a seal, too", async () => {
    const { log, truth } = await openBoth();
    let isSealed = false;
    const hint = new Promise<void>((resolve) => log.watch?.(() => isSealed && resolve()));
    await log.head(); // This request follows the watch, so the watch is set when it returns.
    isSealed = true;
    await truth.seal();
    await hint;
  });

  test("a server that stands still is given up after two thirds of the session's timeout", async () => {
    const { proxy, log } = await openBoth({ timeoutMs: 20_000 });
    // The server hears our pings, so it is not the one that ends the connection.
    proxy.mode = "drop-answers";
    const head = log.head();
    await expect.poll(() => proxy.sessions.length, { timeout: 10_000, interval: 20 }).toBeGreaterThan(1);
    proxy.heal();
    expect(await head).toMatchObject({ nextBatch: 1 });
  });

  test("an idle connection stays", async () => {
    const { proxy, log } = await openBoth();
    await new Promise((resolve) => setTimeout(resolve, 2 * sessionTimeoutMs));
    await log.head();
    expect(proxy.sessions).toHaveLength(1);
    expect(proxy.connections).toBe(1);
  });

  test("close ends the session and its connection, also while there is none", async () => {
    const { proxy, service } = await openBoth();
    await service.close();
    expect(proxy.operations.at(-1)).toBe(opCode.closeSession);
    await expect.poll(() => proxy.connections, { timeout: 5_000, interval: 10 }).toBe(0);
    expect(proxy.sessions).toHaveLength(1);
    proxy.mode = "refuse";
    const lonely = openService({ endpoints: [proxy.endpoint], prefix: newPrefix(), timeoutMs: 20_000 });
    const call = lonely.createLog("a").catch((error: unknown) => error);
    await lonely.close();
    expect(await call).toMatchObject({ code: "NOQUORUM", message: expect.stringContaining("closed") });
  });

  test("a server that requires a login is named as that, and not flooded with sessions", async () => {
    const java = ["-Dzookeeper.enforce.auth.enabled=true", "-Dzookeeper.enforce.auth.schemes=digest"];
    const guarded = await startZooKeeper({ java });
    onTestFinished(() => guarded.stop());
    const proxy = await Proxy.open(guarded.endpoints[0] as string);
    proxies.push(proxy);
    const service = openService({ endpoints: [proxy.endpoint], prefix: newPrefix(), timeoutMs });
    await expect(service.listLogs()).rejects.toThrow("the server refused the session: authRequired");
    expect(proxy.sessions.length).toBeLessThan(20);
  });

  test("a server that is not ZooKeeper causes NOQUORUM, and the message asks whether it is ZooKeeper", async () => {
    const server = createServer((socket) => {
      socket.on("error", () => undefined).resume();
      socket.end("HTTP/1.1 400 Bad Request\r\nconnection: close\r\n\r\n");
    });
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    const address = server.address();
    const port = typeof address === "object" && address !== null ? address.port : 0;
    const service = openService({ endpoints: [`127.0.0.1:${port}`], prefix: newPrefix(), timeoutMs: 300 });
    await expect(service.createLog("a")).rejects.toMatchObject({
      code: "NOQUORUM",
      message: expect.stringContaining("is this ZooKeeper?"),
    });
    await closeServices();
    await new Promise((resolve) => server.close(resolve));
  });
});
