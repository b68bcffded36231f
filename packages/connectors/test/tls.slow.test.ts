/** Clients over TLS: every port, renewed certificates, client certificates, and clients that do not use TLS at all. */
import path from "node:path";
import { copyFileSync, mkdtempSync } from "node:fs";
import { request } from "node:https";
import { connect as connectTcp } from "node:net";
import { connect as connectTls, type ConnectionOptions, type TLSSocket } from "node:tls";
import { SeededRandom } from "@quipu/core";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { silentLog } from "@quipu/platform/process/log";
import { CertificateFiles } from "@quipu/platform/tls/certificate-files";
import { createClientListener } from "@quipu/platform/tls/tls-listener";
import { type TestCertificates, testCertificates } from "@quipu/testkit/fixtures/certificates";
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { watchedSecrets } from "@quipu/testkit/fixtures/watched-secrets";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { Redis } from "ioredis";
import { connect, type TlsSettings } from "quipudb-client";
import { loadConfiguration } from "quipudb/config/load";
import { openNode, type QuipuServer } from "quipudb/node/node";
import { beforeAll, expect, test } from "vitest";
import { startGateway } from "../src/gateway/gateway.ts";

const root = temporaryDirectory();
const newDirectory = (): string => mkdtempSync(path.join(root, "node-"));
let certificates: TestCertificates;
let strangers: TestCertificates;
beforeAll(async () => {
  certificates = await testCertificates(path.join(root, "own"), "node", "renewed", "client");
  strangers = await testCertificates(path.join(root, "strangers"), "client");
});

const freePorts = { "resp-port": 0, "http-port": 0, "cluster-port": 0, "log-level": "silent" };

async function open(flags: Readonly<Record<string, unknown>> = {}): Promise<QuipuServer> {
  const data = newDirectory();
  const configuration = loadConfiguration({
    flags: { data, ...freePorts, tls: certificates.directory("node"), ...flags },
    environment: {},
  });
  const node = await openNode({
    configuration,
    log: silentLog,
    onFatal: (error) => {
      throw error;
    },
  });
  afterTest(() => node.close());
  return node;
}

function shows(from: TestCertificates, name = "client"): TlsSettings {
  return {
    ca: certificates.read(name, "ca.crt"),
    certificate: from.read(name, "tls.crt"),
    key: from.read(name, "tls.key"),
  };
}

/** Returns the whole response to GET over HTTPS. */
function get(port: number, target: string, options: ConnectionOptions): Promise<string> {
  return new Promise((resolve, reject) => {
    const asking = request({ host: "127.0.0.1", port, path: target, agent: false, ...options }, (response) => {
      let text = "";
      response.on("data", (chunk: Buffer) => (text += chunk.toString()));
      response.on("end", () => resolve(text));
    });
    asking.on("error", reject).end();
  });
}

/** Sends `bytes` in plain text, and returns the server's answer until it closes the connection. */
function plainly(port: number, bytes: string): Promise<string> {
  return new Promise((resolve) => {
    let text = "";
    const socket = connectTcp({ host: "127.0.0.1", port }, () => socket.write(bytes));
    socket.on("data", (chunk) => (text += chunk.toString())).on("error", () => undefined);
    socket.on("close", () => resolve(text));
  });
}

test("SDK, Redis clients and HTTP work over TLS; plain-text clients are told to use it", async () => {
  const { endpoints } = await open();
  const ca = certificates.read("node", "ca.crt");
  const client = await connect(`quipus://127.0.0.1:${endpoints.resp.port}`, { tls: { ca } });
  afterTest(() => client.close());
  expect(await client.counter("a").add(5n)).toBe(5n);
  for (const { port } of [endpoints.resp, endpoints.cluster]) {
    const redis = new Redis({ host: "127.0.0.1", port, tls: { ca } });
    afterTest(() => redis.quit());
    expect(await redis.incr("a")).toBeGreaterThan(5);
  }
  expect(JSON.parse(await get(endpoints.http.port, "/v1/counters/a", { ca }))).toMatchObject({ value: "7" });

  expect(await plainly(endpoints.resp.port, "INCR a\r\n")).toMatch(/^-ERR this port requires TLS.*\r\n$/);
  expect(await plainly(endpoints.http.port, "GET / HTTP/1.1\r\n\r\n")).toMatch(/^HTTP\/1.1 400 .*requires TLS/s);
  expect(await client.counter("a").get()).toBe(7n);
});

test("with --tls-optional, the same ports accept clients with and without TLS", async () => {
  const { endpoints } = await open({ "tls-optional": true });
  const ca = certificates.read("node", "ca.crt");
  const url = `//127.0.0.1:${endpoints.resp.port}`;
  const clients = [await connect(`quipus:${url}`, { tls: { ca } }), await connect(`quipu:${url}`)];
  for (const client of clients) afterTest(() => client.close());
  const many = clients.flatMap((client) => Array.from({ length: 2_500 }, () => client.counter("a").add()));
  expect(new Set(await Promise.all(many)).size).toBe(5_000);
  expect(await get(endpoints.http.port, "/v1/counters/a", { ca })).toMatch(/"value":"5000"/);
  const address = `http://127.0.0.1:${endpoints.http.port}/v1/counters/a`;
  const headers = { "content-type": "application/json" };
  const body = JSON.stringify({ delta: "1" }).padEnd(10_000);
  for (let index = 1; index <= 3; index++) {
    const response = await fetch(`${address}:add`, { method: "POST", headers, body });
    expect(await response.json()).toMatchObject({ value: String(5_000 + index) });
  }
});

test("the SDK reports problems with the server's certificate or the address", async () => {
  const { endpoints } = await open();
  const address = `127.0.0.1:${endpoints.resp.port}`;
  const wrong = "INVALID_CONFIGURATION";
  // Without a `ca`, the client would share the trust of the node, which runs in this process.
  const distrustful = connect(`quipus://${address}`, { tls: { ca: strangers.read("client", "ca.crt") } });
  await expect(distrustful).rejects.toMatchObject({ code: wrong, message: expect.stringContaining("tls.ca") });
  const ca = certificates.read("node", "ca.crt");
  const otherName = { ca, serverName: "other.example" };
  await expect(connect(`quipus://${address}`, { tls: otherName })).rejects.toMatchObject({
    code: wrong,
    message: /other\.example/,
  });
  await expect(connect(`quipu://${address}`)).rejects.toMatchObject({ code: wrong, message: /use quipus:\/\// });
  const { endpoints: plain } = await open({ tls: undefined });
  const toPlain = connect(`quipus://127.0.0.1:${plain.resp.port}`, { tls: { ca } });
  await expect(toPlain).rejects.toMatchObject({ code: wrong, message: /use quipu:\/\// });
});

test("with --require-client-certificates, only clients with a certificate of the authority can connect", async () => {
  const { endpoints } = await open({ "require-client-certificates": true });
  const url = `quipus://127.0.0.1:${endpoints.resp.port}`;
  const client = await connect(url, { tls: shows(certificates) });
  afterTest(() => client.close());
  expect(await client.counter("a").add()).toBe(1n);
  const { ca, certificate: cert, key } = shows(certificates);
  const target = "/v1/counters/a";
  const own = {
    ...(ca === undefined ? {} : { ca }),
    ...(cert === undefined ? {} : { cert }),
    ...(key === undefined ? {} : { key }),
  };
  expect(await get(endpoints.http.port, target, own)).toMatch(/"value":"1"/);

  const options = { connectTimeoutMs: 300 };
  await expect(connect(url, { ...options, tls: { ca: ca as string } })).rejects.toMatchObject({ name: "QuipuError" });
  await expect(connect(url, { ...options, tls: shows(strangers) })).rejects.toMatchObject({ name: "QuipuError" });
  await expect(get(endpoints.http.port, target, { ca: ca as string })).rejects.toThrow();
});

test("a renewed certificate is used without a restart; a broken one is not", async () => {
  const directory = newDirectory();
  const place = (name: string, files: readonly string[]): void => {
    for (const file of files) copyFileSync(path.join(certificates.directory(name), file), path.join(directory, file));
  };
  place("node", ["tls.crt", "tls.key"]);
  const files = new CertificateFiles(directory, "--tls", { certificate: true, ca: false });
  const watch = watchedSecrets(files);
  const tls = { files, requiresClientCertificate: false };
  const server = createClientListener(
    {},
    tls,
    "",
    () => true,
    (socket) => socket.end(),
  );
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  afterTest(() => void server.close());
  const { port } = server.address() as { readonly port: number };
  const subject = (): Promise<string> =>
    new Promise((resolve, reject) => {
      const socket: TLSSocket = connectTls({ host: "127.0.0.1", port, ca: certificates.read("node", "ca.crt") });
      socket.on("error", reject);
      socket.on("secureConnect", () => {
        resolve(String(socket.getPeerCertificate().subject.CN));
        socket.destroy();
      });
    });
  expect(await subject()).toBe("node");
  place("renewed", ["tls.crt"]);
  await watch.check(1);
  expect(await subject(), "the new key is not there yet").toBe("node");
  expect(watch.errors).toEqual([]);
  await watch.check(1);
  expect(watch.errors).toEqual([expect.stringContaining("are not usable")]);
  place("renewed", ["tls.key"]);
  await watch.check();
  expect(await subject()).toBe("renewed");
});

test("unfinished handshakes count as clients, and time out", async () => {
  const files = new CertificateFiles(certificates.directory("node"), "--tls", { certificate: true, ca: false });
  const tls = { files, requiresClientCertificate: false, handshakeTimeoutMs: 100 };
  let open = 0;
  let served = 0;
  const admit = (socket: { once(event: "close", listener: () => void): unknown }): boolean => {
    open += 1;
    socket.once("close", () => (open -= 1));
    return true;
  };
  const server = createClientListener({}, tls, "", admit, () => (served += 1));
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  afterTest(() => void server.close());
  const { port } = server.address() as { readonly port: number };
  // A silent client; a record that never ends; the valid beginning of a record.
  const sockets = ["", "\u0016\u0003\u0001", "\u0016\u0003\u0001\u0001\u0000\u0001"].map((bytes) => {
    const socket = connectTcp({ host: "127.0.0.1", port }, () => void (bytes !== "" && socket.write(bytes, "latin1")));
    return socket.on("error", () => undefined);
  });
  await expect.poll(() => open).toBe(3);
  await Promise.all(sockets.map((socket) => new Promise((resolve) => socket.resume().once("close", resolve))));
  await expect.poll(() => open).toBe(0);
  expect(served).toBe(0);
});

test("a gateway accepts TLS from clients and uses TLS towards nodes", async () => {
  const { endpoints } = await open({ bind: "127.0.0.1" });
  // The gateway trusts the same authorities as Node.js, which only the environment of a process can change;
  // cli.deep.test.ts tests that side.
  const { endpoints: plain } = await open({ tls: undefined });
  const files = new CertificateFiles(certificates.directory("node"), "--tls", { certificate: true, ca: false });
  const gateway = await startGateway({
    ...{ endpoints: [`http://127.0.0.1:${plain.http.port}`], bind: "127.0.0.1", respPort: 0, httpPort: 0 },
    ...{ policy: "round-robin", clock: new NodeClock(), random: new SeededRandom(1), log: silentLog },
    tls: { files, requiresClientCertificate: false },
  });
  afterTest(() => gateway.close());
  const ca = certificates.read("node", "ca.crt");
  const client = await connect(`quipus://127.0.0.1:${gateway.respPort}`, { tls: { ca }, discover: false });
  afterTest(() => client.close());
  expect(await client.counter("a").add(2n)).toBe(2n);
  expect(await get(gateway.httpPort, "/v1/counters/a", { ca })).toMatch(/"value":"2"/);
  expect(endpoints.resp.port).not.toBe(plain.resp.port);
});

test.each([
  [{ tls: "/nowhere" }, /--tls: cannot read .*tls\.crt/],
  [{ tls: undefined, "require-client-certificates": true }, /requires --tls/],
])("settings that cannot work are refused: %o", (flags, message) => {
  const all = { data: "unused", ...flags };
  expect(() => loadConfiguration({ flags: all, environment: {} })).toThrow(message);
});
