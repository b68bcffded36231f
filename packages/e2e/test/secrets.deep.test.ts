/**
 * Follows docs/operate/secrets.md on real processes: three nodes, a gateway and a standby. Clients that never retry
 * write all the time, so one lost message would fail the test.
 */
import { createHash, scryptSync, X509Certificate } from "node:crypto";
import { once } from "node:events";
import { cpSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import type { IncomingMessage } from "node:http";
import { request } from "node:https";
import path from "node:path";
import { createInterface } from "node:readline";
import { json } from "node:stream/consumers";
import { connect } from "node:tls";
import type { NodeStatus } from "@quipu/cluster";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { ServerProcess } from "@quipu/platform/process/server-process";
import { freePort, postgresMissing, startPostgres } from "@quipu/processes";
import { type TestCertificates, testCertificates } from "@quipu/testkit/fixtures/certificates";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { delay } from "@quipu/testkit/delay";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import pg from "pg";
import { quipuCommand } from "quipudb/quipu-command";
import { expect, onTestFinished, test } from "vitest";

const root = temporaryDirectory();
const names = ["n1", "n2", "n3"];
const patience = { timeout: 60_000, interval: 200 };
const pairOf = (what: string) => ({ old: `the-old-${what}-of-this-test`, new: `the-new-${what}-of-this-test` });
const [clusterSecret, adminSecret, password] = [pairOf("secret"), pairOf("token"), pairOf("password")];
const fingerprintOf = (content: string | Buffer): string =>
  createHash("sha256").update(content).digest("hex").slice(0, 8);

interface Connection {
  /** Sends a command whose reply is one line. */
  ask(command: string): Promise<string>;
  close(): void;
}

/** The processes, each with a directory of its own for its secrets. */
class Site {
  readonly directory: string;
  readonly servers = new Map<string, ChildServer>();
  readonly flags = new Map<string, string[]>();
  readonly peerPorts = new Map<string, number>();
  readonly authorities: Record<"old" | "new", TestCertificates>;
  /** What clients use at present. */
  token = adminSecret.old;
  ca: string;

  constructor(directory: string, authorities: Site["authorities"]) {
    this.directory = directory;
    this.authorities = authorities;
    this.ca = authorities.old.read("n1", "ca.crt");
  }

  static async prepare(name: string): Promise<Site> {
    const [directory, holders] = [path.join(root, name), [...names, "standby", "gateway"]];
    const site = new Site(directory, {
      old: await testCertificates(path.join(directory, "old"), ...holders),
      new: await testCertificates(path.join(directory, "new"), ...holders),
    });
    for (const holder of holders) {
      mkdirSync(site.file(holder, ""), { recursive: true });
      cpSync(site.authorities.old.directory(holder), site.file(holder, ""), { recursive: true });
      site.write(holder, "cluster-secret", `${clusterSecret.old}\n`);
      site.write(holder, "admin-secret", `${adminSecret.old}\n`);
      site.write(holder, "datastore-password", `${password.old}\n`);
      site.peerPorts.set(holder, await freePort());
    }
    return site;
  }

  file(holder: string, name: string): string {
    return path.join(this.directory, "secrets", holder, name);
  }

  write(holder: string, name: string, text: string): void {
    writeFileSync(this.file(holder, name), text, { mode: 0o600 });
  }

  async start(name: string, own: readonly string[]): Promise<void> {
    const flags = ["--tls", this.file(name, ""), "--admin-secret-file", this.file(name, "admin-secret"), ...own];
    const server = await ChildServer.prepare({
      ...{ dataDirectory: path.join(this.directory, name), extraArguments: flags, startTimeoutMs: patience.timeout },
      environment: { QUIPU_CA_FILE: this.file(name, "ca.crt") },
    });
    onTestFinished(() => server.stop("SIGKILL").then(() => undefined));
    this.servers.set(name, server);
    this.flags.set(name, flags);
    await server.restart();
  }

  /** Resolves to the gateway's RESP port. */
  async startGateway(token: string): Promise<number> {
    const port = await freePort();
    const ports = ["--resp-port", String(port), "--http-port", "0"];
    const gateway = new ServerProcess({
      ...{ name: "quipu gateway", program: quipuCommand },
      arguments: ["gateway", "--endpoint", this.urlOf("n1"), "--tls", this.file("gateway", ""), ...ports],
      environment: { QUIPU_TOKEN: token, QUIPU_CA_FILE: this.file("gateway", "ca.crt") },
    });
    onTestFinished(() => gateway.stop("SIGKILL").then(() => undefined));
    await gateway.untilReady(() => gateway.stdout.includes("is ready"), patience.timeout);
    return port;
  }

  server(name: string): ChildServer {
    return this.servers.get(name) as ChildServer;
  }

  urlOf(name: string): string {
    return this.server(name).httpUrl.replace("http:", "https:");
  }

  async send(name: string, route: string, token = this.token, body?: object): Promise<IncomingMessage> {
    const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
    const options = { ca: this.ca, headers, agent: false, method: body === undefined ? "GET" : "PUT" };
    const sent = request(`${this.urlOf(name)}${route}`, options).end(body && JSON.stringify(body));
    return (await once(sent, "response"))[0] as IncomingMessage;
  }

  async status(name: string, token = this.token): Promise<NodeStatus> {
    return (await json(await this.send(name, "/v1/cluster", token))) as NodeStatus;
  }

  async statusText(name: string): Promise<string> {
    const file = path.join(this.directory, "ca.crt");
    writeFileSync(file, this.ca);
    const environment = { QUIPU_TOKEN: this.token, QUIPU_CA_FILE: file };
    return (await runCli(["status", "--endpoint", this.urlOf(name)], environment)).stdout;
  }

  async connect(port: number, token: string): Promise<Connection> {
    const socket = connect({ host: "127.0.0.1", port, ca: this.ca });
    onTestFinished(() => void socket.destroy());
    await once(socket, "secureConnect");
    const lines = createInterface(socket)[Symbol.asyncIterator]();
    const ask = async (command: string): Promise<string> => {
      socket.write(`${command}\r\n`);
      return String((await lines.next()).value);
    };
    expect(await ask(`AUTH ${token}`)).toBe("+OK");
    return { ask, close: () => void socket.destroy() };
  }

  /** Resolves when n2 says that all nodes are ready. */
  async untilReady(): Promise<void> {
    const ready = async (): Promise<unknown> =>
      (await this.status("n2")).cluster?.nodes.filter((node) => node.isReady && !node.state).length;
    await expect.poll(ready, patience).toBe(names.length);
  }

  /** Changes the files of n1, and only when it uses them those of all others. Resolves when all use them. */
  async roll(kind: string, expected: string, change: (holder: string) => void, between?: () => Promise<void>) {
    const shown = async (): Promise<unknown[]> => {
      const nodes = (await this.status("n2")).cluster?.nodes;
      return names.map((name) => nodes?.find((node) => node.name === name)?.secrets?.[kind]);
    };
    change("n1");
    await expect.poll(async () => (await shown())[0], patience).toBe(expected);
    await between?.();
    for (const holder of ["gateway", "standby", "n2", "n3"]) change(holder);
    await expect.poll(shown, patience).toEqual(names.map(() => expected));
  }

  /** Puts `secrets` into everyone's file `name`, one on each line. */
  async rollLines(name: string, secrets: readonly string[], between?: () => Promise<void>): Promise<void> {
    const salt = `quipu password ${(await this.status("n2")).cluster?.id}`;
    const ofPassword = (secret: string): string => scryptSync(secret, salt, 4).toString("hex");
    const expected = secrets
      .map(name === "datastore-password" ? ofPassword : fingerprintOf)
      .toSorted()
      .join(" ");
    await this.roll(name, expected, (holder) => this.write(holder, name, `${secrets.join("\n")}\n`), between);
  }
}

/** Increments counters through every port, on a lasting connection and on new ones. */
function startLoad(site: Site, ports: readonly number[], token: string): { stop(): Promise<string> } {
  const failures: string[] = [];
  let isStopped = false;
  onTestFinished(() => void (isStopped = true));
  const count = async (port: number, key: string, callsMax: number): Promise<string> => {
    let value = 0;
    while (!isStopped) {
      const connection = await site.connect(port, token);
      for (let calls = 0; calls < callsMax && !isStopped; calls++) {
        expect(await connection.ask(`INCR ${key}`)).toBe(`:${++value}`);
        // Without a pause, the load would take all the processor time.
        await delay(10);
      }
      connection.close();
    }
    expect(value).toBeGreaterThan(100);
    return key;
  };
  const callers = ports
    .flatMap((port, at) => [count(port, `load:lasting:${at}`, Infinity), count(port, `load:new:${at}`, 40)])
    .map((caller) => caller.catch((error: unknown) => String(failures.push(String(error)))));
  return {
    stop: async () => {
      isStopped = true;
      const [key = ""] = await Promise.all(callers);
      expect(failures).toEqual([]);
      return key;
    },
  };
}

async function replaceClusterSecret(site: Site): Promise<void> {
  site.write("n3", "cluster-secret", `${clusterSecret.old}\n${clusterSecret.new.slice(0, 20)}`);
  await expect.poll(() => site.server("n3").log, patience).toMatch(/"level":50.*may be truncated/);
  expect(await site.statusText("n3")).toMatch(/needs attention.*cluster-secret may be truncated/);
  await expect.poll(() => site.statusText("n1"), patience).toContain('"secrets" keeps failing on n3');
  const [old, both] = [fingerprintOf(clusterSecret.old), Object.values(clusterSecret).map(fingerprintOf).toSorted()];
  await site.rollLines("cluster-secret", [clusterSecret.old, clusterSecret.new], async () => {
    expect(await site.statusText("n2")).toContain(`cluster-secret ${both.join(" ")} on n1; ${old} on n2, n3`);
  });
  await site.rollLines("cluster-secret", [clusterSecret.new]);
  expect(await site.statusText("n3")).toContain(`cluster-secret ${fingerprintOf(clusterSecret.new)} on all nodes`);
}

async function replaceAdminSecret(site: Site): Promise<void> {
  const connection = await site.connect(site.server("n3").respPort, adminSecret.old);
  const stream = await site.send("n3", "/v1/events?prefix=quiet:", adminSecret.old);
  expect(stream.statusCode).toBe(200);
  stream.on("error", () => undefined).resume();
  await site.rollLines("admin-secret", [adminSecret.old, adminSecret.new]);
  expect([await connection.ask("INCR admin"), stream.closed]).toEqual([":1", false]);
  site.token = adminSecret.new;
  // One node's file is enough to remove a token from all nodes.
  await site.rollLines("admin-secret", [adminSecret.new], async () => {
    await expect.poll(() => connection.ask("PING"), patience).toContain("NOAUTH");
    await expect.poll(() => stream.closed, patience).toBe(true);
  });
  for (const name of [...names, "standby"]) {
    const code = async (): Promise<unknown> =>
      (await site.send(name, "/v1/cluster", adminSecret.old)).resume().statusCode;
    await expect.poll(code, patience).toBe(401);
  }
}

async function replaceAuthority(site: Site, gatewayPort: number): Promise<void> {
  const [old, next] = [site.authorities.old.read("n1", "ca.crt"), site.authorities.new.read("n1", "ca.crt")];
  const idOf = (pem: string): string => fingerprintOf(new X509Certificate(pem).raw);
  site.ca = old + next;
  await site.roll("tls authorities", `${idOf(old)} ${idOf(next)}`, (holder) => site.write(holder, "ca.crt", site.ca));
  await site.roll("tls issuer", idOf(next), (holder) => {
    for (const file of ["tls.key", "tls.crt"] as const)
      site.write(holder, file, site.authorities.new.read(holder, file));
  });
  const issuers = [gatewayPort, site.server("standby").respPort].map((port) => async () => {
    const socket = connect({ host: "127.0.0.1", port, ca: next });
    await once(socket, "secureConnect").finally(() => socket.destroy());
    return true;
  });
  for (const hasNew of issuers) await expect.poll(hasNew, patience).toBe(true);
  site.ca = next;
  await site.roll("tls authorities", idOf(next), (holder) => site.write(holder, "ca.crt", next));
  // A node answers nonsense with a refusal, but only after the TLS handshake.
  const isAnswered = (by: TestCertificates): Promise<boolean> =>
    new Promise((resolve) => {
      const own = { ca: next, cert: by.read("n1", "tls.crt"), key: by.read("n1", "tls.key") };
      const socket = connect({ host: "127.0.0.1", port: site.peerPorts.get("n2") ?? 0, ...own });
      socket.on("data", () => resolve(true)).on("close", () => resolve(false));
      socket.on("error", () => undefined).write("no hello at all");
    });
  expect([await isAnswered(site.authorities.old), await isAnswered(site.authorities.new)]).toEqual([false, true]);
}

/** Replaces all secrets of a running cluster. `first` replaces the one that only a datastore has. */
async function replaceAll(site: Site, first?: () => Promise<void>): Promise<void> {
  const rights = { read: [], write: ["load:"], rules: [], isAdmin: false };
  const { token } = (await json(await site.send("n1", "/v1/users/shop", site.token, rights))) as { token: string };
  await site.start("standby", ["--standby-of", site.urlOf("n1")]);
  const gatewayPort = await site.startGateway(token);
  expect(JSON.stringify(await site.status("n1", token))).not.toContain(fingerprintOf(adminSecret.old));
  const logged = names.map((name) => site.server(name).log.length);
  const load = startLoad(site, [...names.map((name) => site.server(name).respPort), gatewayPort], token);

  await first?.();
  await replaceClusterSecret(site);
  await replaceAdminSecret(site);
  await replaceAuthority(site, gatewayPort);

  const key = await load.stop();
  const logs = names.map((name, at) => site.server(name).log.slice(logged[at])).join("");
  expect(logs.split("\n").filter((line) => /lost the link|cannot reach|did not reconnect/.test(line))).toEqual([]);
  expect(await site.statusText("n3")).not.toContain("needs attention");
  const valueAt = async (name: string): Promise<unknown> =>
    ((await json(await site.send(name, `/v1/counters/${key}`))) as { value?: unknown }).value;
  const value = await valueAt("n1");
  await expect.poll(() => valueAt("standby"), patience).toBe(value);

  // The standby opens new connections, and the files are good for a start.
  await site.server("n1").stop("SIGKILL");
  await site.server("n1").restart();
  await site.untilReady();
  expect(await (await site.connect(site.server("n1").respPort, token)).ask(`INCR ${key}`)).toBe(
    `:${Number(value) + 1}`,
  );
  await expect.poll(async () => Number(await valueAt("standby")), patience).toBe(Number(value) + 1);
}

test("with an own log", async () => {
  const site = await Site.prepare("own-log");
  const peers = names.map((name) => `${name}=127.0.0.1:${site.peerPorts.get(name)}`).join(",");
  const secretOf = (name: string): string[] => ["--cluster-secret-file", site.file(name, "cluster-secret")];
  await Promise.all(
    names.map((name) =>
      site.start(name, ["--name", name, "--cluster-peers", peers, "--shards", "3", ...secretOf(name)]),
    ),
  );
  await site.untilReady();
  await replaceAll(site);

  site.write("gateway", "cluster-secret", clusterSecret.old);
  const join = ["--join", `127.0.0.1:${site.peerPorts.get("n2")}`, "--peer-port", String(await freePort())];
  await expect(site.start("gateway", [...join, ...secretOf("gateway")])).rejects.toThrow("wrong cluster secret");
}, 300_000);

test.skipIf(postgresMissing() !== undefined)(
  "on PostgreSQL",
  async () => {
    const postgres = await startPostgres({ access: ["host all quipu 127.0.0.1/32 scram-sha-256"] });
    const database = new pg.Client(postgres.endpoints[0]);
    onTestFinished(() => database.end().then(() => postgres.stop()));
    await database.connect();
    await database.query(`CREATE ROLE quipu LOGIN PASSWORD '${password.old}'; CREATE SCHEMA quipu AUTHORIZATION quipu`);
    const site = await Site.prepare("postgresql");
    for (const name of names) {
      await site.start(name, [
        ...[
          "--name",
          name,
          "--advertise",
          "127.0.0.1",
          "--peer-port",
          String(site.peerPorts.get(name)),
          "--shards",
          "3",
        ],
        ...["--init", "--datastore", `postgres://quipu@127.0.0.1:${postgres.ports[0]}/postgres`],
        ...["--datastore-password-file", site.file(name, "datastore-password")],
      ]);
    }
    const statements = readFileSync(path.join(import.meta.dirname, "../../../docs/operate/secrets.md"), "utf8");
    const sql = (start: string): string => new RegExp(`${start}[^;]*;`).exec(statements)?.[0] ?? "is not in the page";

    // The cluster has drawn its own secret, which moves into files first.
    const [{ secret }] = (await database.query(sql("SELECT convert_from"))).rows as [{ secret: string }];
    for (const name of names) {
      site.write(name, "cluster-secret", `${secret}\n`);
      site.flags.get(name)?.push("--cluster-secret-file", site.file(name, "cluster-secret"));
      await site.server(name).stop("SIGTERM");
      await site.server(name).restart();
      await site.untilReady();
    }
    await site.rollLines("cluster-secret", [secret, clusterSecret.old]);
    await site.rollLines("cluster-secret", [clusterSecret.old]);

    await replaceAll(site, async () => {
      const intruder = new pg.Client({
        ...{ host: "127.0.0.1", port: postgres.ports[0] },
        user: "quipu",
        password: password.old,
        database: "postgres",
      });
      await intruder.on("error", () => undefined).connect();
      site.write("n2", "datastore-password", `${password.new}\n`);
      await expect
        .poll(() => site.server("n2").log, patience)
        .toMatch(/contains no working secret.*authentication failed/);
      await site.rollLines("datastore-password", [password.old, password.new]);
      await database.query(`ALTER ROLE quipu PASSWORD '${password.new}'`);
      const [{ now }] = (await database.query("SELECT now()::text")).rows as [{ now: string }];
      await site.rollLines("datastore-password", [password.new]);
      await database.query(
        sql("SELECT pg_terminate_backend").replace(/backend_start < '.*'/, `backend_start < '${now}'`),
      );
      await expect
        .poll(
          () =>
            intruder.query("SELECT 1").then(
              () => "open",
              () => "closed",
            ),
          patience,
        )
        .toBe("closed");
    });
  },
  300_000,
);
