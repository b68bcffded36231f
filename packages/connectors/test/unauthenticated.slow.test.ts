/**
 * Unauthenticated connections, on every port of a node and of a gateway, get little time and room, and cannot lock
 * users out.
 */
import path from "node:path";
import { once } from "node:events";
import { connect as connectTcp, createServer, type AddressInfo, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import { SeededRandom } from "@quipu/core";
import { loginTimeoutMs } from "@quipu/platform/connections/unauthenticated";
import { nodePorts } from "@quipu/platform/ports/node-ports";
import { type Log, silentLog } from "@quipu/platform/process/log";
import { type TestCertificates, testCertificates } from "@quipu/testkit/fixtures/certificates";
import { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { TimerClock } from "@quipu/testkit/fixtures/timer-clock";
import { until } from "@quipu/testkit/fixtures/until";
import { loadConfiguration } from "quipudb/config/load";
import { openNode } from "quipudb/node/node";
import { beforeAll, describe, expect, test } from "vitest";
import { GatewayNodes } from "../src/gateway/gateway-nodes.ts";
import { HttpProxy } from "../src/gateway/http-proxy.ts";
import { connectTimeoutMs } from "../src/gateway/limits.ts";
import { RespProxy } from "../src/gateway/resp-proxy.ts";

const root = temporaryDirectory();
const secret = "the-secret-of-the-first-user";
const clientsMax = 16;
let certificates: TestCertificates;
let nodeCount = 0;
beforeAll(async () => {
  certificates = await testCertificates(path.join(root, "certificates"), "node");
});

async function open(flags: Readonly<Record<string, unknown>> = {}, log: Log = silentLog) {
  const ports = { "resp-port": 0, "http-port": 0, "cluster-port": 0 };
  const clock = new TimerClock();
  const node = await openNode({
    configuration: loadConfiguration({
      flags: { data: path.join(root, `node-${nodeCount++}`), ...ports, "max-clients": clientsMax, ...flags },
      environment: { QUIPU_ADMIN_SECRET: secret },
    }),
    ports: { ...nodePorts(() => undefined), clock },
    log,
    onFatal: (error) => {
      throw error;
    },
  });
  afterTest(() => node.close());
  const { resp, cluster, http } = node.endpoints;
  return { clock, resp: resp.port, cluster: cluster.port, http: http.port };
}

async function visit(port: number, text = "", isTls = false): Promise<RawClient> {
  const ca = certificates.read("node", "ca.crt");
  const socket = isTls ? connectTls({ host: "127.0.0.1", port, ca }) : connectTcp(port, "127.0.0.1");
  const client = new RawClient(socket);
  afterTest(() => client.destroy());
  await once(socket, isTls ? "secureConnect" : "connect");
  client.send(text);
  return client;
}

/** More connections than there are places. Resolves when the server has closed some of them. */
async function flood(port: number, text = ""): Promise<readonly RawClient[]> {
  const strangers = await Promise.all(Array.from({ length: 2 * clientsMax }, () => visit(port, text)));
  await until(() => strangers.filter(({ isClosed }) => isClosed).length >= clientsMax);
  return strangers;
}

const get = (target: string, token?: string): string =>
  `GET ${target} HTTP/1.1\r\nHost: quipu\r\n${token === undefined ? "" : `Authorization: Bearer ${token}\r\n`}\r\n`;

/** Logs in. Returns a check that the connection still works. */
async function logIn(protocol: "resp" | "http", port: number, isTls = false): Promise<() => Promise<void>> {
  const client = await visit(port, "", isTls);
  if (protocol === "resp") expect(await client.ask(`AUTH ${secret}`)).toBe("+OK\r\n");
  const works = async (): Promise<void> => {
    if (protocol === "resp") return expect(await client.ask("PING")).toBe("+PONG\r\n");
    client.send(get("/v1/users", secret));
    expect(await client.takeThrough("]}")).toMatch(/^HTTP\/1.1 200/);
  };
  await works();
  return works;
}

describe.each([
  ["without TLS", false],
  ["with TLS, where they never finish the handshake", true],
])("a node %s", (_, isTls) => {
  const flags = (): Record<string, unknown> => (isTls ? { tls: certificates.directory("node") } : {});
  const beginning = isTls ? "\x16\x03\x01" : "";

  test("strangers give up their places to users and probes, and take none from users", async () => {
    const node = await open(flags());
    const users = [await logIn("resp", node.resp, isTls), await logIn("http", node.http, isTls)];
    for (const port of [node.resp, node.cluster, node.http]) {
      await flood(port, beginning);
      users.push(await logIn("resp", node.resp, isTls), await logIn("resp", node.cluster, isTls));
      expect(await (await visit(node.http, get("/healthz"), isTls)).closed()).toMatch(/^HTTP\/1.1 200/);
    }
    for (const works of users) await works();
  });

  test("strangers are disconnected when their time is over, and so is a client that has logged out", async () => {
    const node = await open(flags());
    const strangers = await Promise.all([node.resp, node.cluster, node.http].map((port) => visit(port, beginning)));
    const users = [await logIn("resp", node.resp, isTls), await logIn("http", node.http, isTls)];
    const former = await visit(node.resp, `AUTH ${secret}\r\nRESET\r\n`, isTls);
    await former.takeThrough("+RESET\r\n");
    node.clock.runOut(loginTimeoutMs);
    for (const client of [...strangers, former]) expect(await client.closed()).toBe("");
    for (const works of users) await works();
  });
});

test("a stranger can send little; a user can send much right behind its login", async () => {
  const { resp } = await open();
  const commands = "INCR a\r\n".repeat(20_000);
  await (await visit(resp, commands)).closed();
  const user = await visit(resp, `AUTH ${secret}\r\n${commands}`);
  expect(await user.takeThrough(":20000\r\n")).toMatch(/:20000\r\n$/);
});

test("failed logins are logged with their address and without their token, one line for many", async () => {
  const lines: unknown[] = [];
  const { resp, http } = await open({}, { ...silentLog, warn: (fields, text) => lines.push({ ...fields, text }) });
  const guesser = await visit(resp);
  for (let attempt = 0; attempt < 5; attempt++) {
    guesser.lines("AUTH shop a-guess");
    expect(await guesser.takeThrough("\r\n")).toMatch(/^-WRONGPASS/);
    expect(await (await visit(http, get("/v1/users", "a-guess"))).closed()).toMatch(/^HTTP\/1.1 401/);
  }
  const line = {
    address: expect.stringMatching(/^127\.0\.0\.1:\d+$/),
    text: expect.stringMatching(/^rejected a login/),
  };
  expect(lines).toEqual([
    { ...line, protocol: "resp" },
    { ...line, protocol: "http" },
  ]);
});

describe("a gateway", () => {
  async function openGateway(change: (nodes: GatewayNodes) => void = () => undefined) {
    const node = await open({ "max-clients": 1_000 });
    const clock = new TimerClock();
    const nodes = new GatewayNodes({
      ...{ endpoints: [`http://127.0.0.1:${node.http}`], policy: "round-robin", token: secret, mustRequireToken: true },
      ...{ weights: new Map(), zones: new Map(), zone: undefined, clock, random: new SeededRandom(1), log: silentLog },
    });
    await nodes.start();
    afterTest(() => nodes.close());
    change(nodes);
    const options = { nodes, clock, log: silentLog, connectionsMax: clientsMax };
    const ports: number[] = [];
    for (const proxy of [new RespProxy(options), new HttpProxy(options)]) {
      await once(proxy.server.listen(0, "127.0.0.1"), "listening");
      afterTest(() => proxy.close());
      ports.push((proxy.server.address() as AddressInfo).port);
    }
    const [resp = 0, http = 0] = ports;
    return { clock, resp, http, node };
  }

  test.each([
    ["resp", `AUTH ${secret}\r\n`],
    ["resp", `AUTH guess\r\nhello 2 setname auth auth admin ${secret}\r\nAUTH other-guess\r\n`],
    ["http", get("/v1/users", secret)],
  ] as const)("one user cannot take all places, and gets those back that it closes: %s %j", async (protocol, text) => {
    const gateway = await openGateway();
    const headers = { authorization: `Bearer ${secret}`, "content-type": "application/json" };
    const body = JSON.stringify({ write: ["a"] });
    const added = await fetch(`http://127.0.0.1:${gateway.node.http}/v1/users/shop`, { method: "PUT", headers, body });
    const { token } = (await added.json()) as { readonly token: string };
    const accepted = /\+OK|\$6\r\nserver|^HTTP\/1.1 200/;
    /** Undefined: it was refused. */
    const enter = async (words: string): Promise<Socket | undefined> => {
      const socket = connectTcp(gateway[protocol], "127.0.0.1").on("error", () => undefined);
      afterTest(() => socket.destroy());
      let replies = "";
      socket.on("data", (bytes: Buffer) => (replies += bytes.toString())).write(words);
      await until(() => accepted.test(replies) || socket.destroyed);
      if (accepted.test(replies)) return socket;
      expect(replies).toContain("this token has reached its connection limit on the gateway");
      return undefined;
    };
    const own = (await Promise.all(Array.from({ length: clientsMax }, () => enter(text)))).filter(Boolean);
    expect(own.length).toBe(0.75 * clientsMax);
    expect(await enter(protocol === "resp" ? `AUTH ${token}\r\n` : get("/v1/rules?prefix=a", token))).toBeDefined();
    for (const socket of own) socket?.destroy();
    await until(async () => (await enter(text)) !== undefined);
  });

  test("strangers that have said QUIT, and do not close, give up their places", async () => {
    const { resp } = await openGateway();
    for (let count = 0; count < clientsMax; count++) {
      const socket = connectTcp({ port: resp, host: "127.0.0.1", allowHalfOpen: true }).on("error", () => undefined);
      afterTest(() => socket.destroy());
      socket.resume().write("AUTH guess\r\nQUIT\r\n");
      await once(socket, "end");
    }
    for (let count = 0; count < 0.75 * clientsMax; count++) await logIn("resp", resp);
  });

  test.each([
    ["resp", ""],
    ["resp", "PING\r\nRESET\r\n"],
    ["http", ""],
    ["http", "GET / HT"],
  ] as const)("strangers give up their places to users, and take none from them: %s %j", async (protocol, text) => {
    const port = (await openGateway())[protocol];
    const works = await logIn(protocol, port);
    await flood(port, text);
    await logIn(protocol, port);
    await flood(port, text);
    await works();
  });

  test.each(["POST /v1/transactions", "GET /healthz", "POST /%zz"])(
    "an unfinished request without a token is answered and closed, also on a connection that a user has opened to the node: %s",
    async (line) => {
      const { http } = await openGateway();
      const works = await logIn("http", http);
      const stranger = await visit(http, `${line} HTTP/1.1\r\nHost: quipu\r\nContent-Length: 100\r\n\r\n`);
      expect(await stranger.closed()).toMatch(/^HTTP\/1.1 (401|200|400)/);
      await works();
    },
  );

  test("strangers are disconnected when their time is over", async () => {
    const { http, clock } = await openGateway();
    const stranger = await visit(http, "GET / HT");
    const works = await logIn("http", http);
    clock.runOut(loginTimeoutMs);
    expect(await stranger.closed()).toBe("");
    await works();
  });

  test("a node that never completes the connection is given up", async () => {
    // It accepts TCP, and is silent in the TLS handshake.
    const sockets: Socket[] = [];
    const silent = createServer((socket) => sockets.push(socket.on("error", () => undefined).resume()));
    await once(silent.listen(0, "127.0.0.1"), "listening");
    afterTest(() => void silent.close());
    const { http, clock } = await openGateway((nodes) => {
      nodes.close();
      const address = { host: "127.0.0.1", port: (silent.address() as AddressInfo).port };
      for (const { addresses } of nodes.all) Object.assign(addresses, { http: address, isTls: true });
    });
    const client = await visit(http, get("/v1/users", secret));
    await until(() => sockets.length === 1);
    expect(clock.runOut(connectTimeoutMs)).toBe(1);
    expect(await client.closed()).toMatch(/^HTTP\/1.1 503/);
  });
});
