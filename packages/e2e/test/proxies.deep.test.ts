/** The configurations of docs/guides/proxies.md, in the real proxies, in front of three nodes with users. */
import { hash, randomUUID } from "node:crypto";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer, type IncomingHttpHeaders, request } from "node:http";
import type { AddressInfo } from "node:net";
import path from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { freePort } from "@quipu/platform/process/free-port";
import { ServerProcess } from "@quipu/platform/process/server-process";
import { toolPath, toolsMissing } from "@quipu/processes";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { adminSecret } from "@quipu/testkit/fixtures/secured-server";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { connect } from "quipudb-client";
import { requestDocument } from "quipudb/admin/endpoint";
import { quipuCommand } from "quipudb/quipu-command";
import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";
import { blocksIn, openShell, turnsOf } from "./page-shell.ts";

const page = readFileSync(path.resolve(import.meta.dirname, "../../../docs/guides/proxies.md"), "utf8");
const [plansFile = "", traefikFile = ""] = blocksIn(page, "yaml");
const directory = temporaryDirectory();
const timeout = 120_000;
const patiently = { timeout: 60_000 };
const names = ["nginx", "caddy", "traefik"] as const;
type Name = (typeof names)[number];

/** More plans than the page's. */
const plans = `${plansFile}
  large: { monthly: { meter: requests, included: 1_000_000, every: period } }
  prepaid: { monthly: { meter: requests, included: 0, then: credit, every: period } }
`;

/**
 * A busy machine misses the page's deadlines. Callers then get 503, and may be billed if that node is killed before it has
 * canceled their requests. With these deadlines, every request must get its real answer.
 */
const patience = {
  "keyHeader=X-API-Key": "keyHeader=X-API-Key&timeoutMs=30000",
  "_timeout 500ms": "_timeout 40s",
  "_timeout 1s": "_timeout 40s",
  "_timeout 2s": "_timeout 40s",
  "lb_try_duration 1s": "lb_try_duration 10s",
};

const served: { readonly headers: IncomingHttpHeaders; readonly body: string }[] = [];
const service = createServer((incoming, response) => {
  void text(incoming).then((body) => {
    served.push({ headers: incoming.headers, body });
    response.end("Hello");
  });
});

let cluster: LocalCluster;
let environment: Record<string, string>;
const processes: ServerProcess[] = [];
const ports = {} as Record<Name, number>;

function save(name: string, content: string): string {
  writeFileSync(path.join(directory, name), content);
  return path.join(directory, name);
}

async function quipu(...words: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await runCli(words, environment);
  expect(code, stderr).toBe(0);
  return stdout.trim();
}

async function keyOf(customer: string, plan: string): Promise<string> {
  const key = randomUUID();
  const put = (resource: string, body: object) =>
    requestDocument(cluster.node("n1").server.httpUrl, "PUT", `/v1/plans/api:/${resource}`, environment, body);
  await Promise.all([put(`keys/${hash("sha256", key)}`, { customer }), put(`customers/${customer}`, { plan })]);
  return key;
}

async function ask(name: Name, headers: readonly string[], url = "/", body?: string) {
  const method = body === undefined ? "GET" : "POST";
  const options = { host: "127.0.0.1", port: ports[name], path: url, method, agent: false };
  const sent = request({ ...options, headers: ["Host", "api.example.com", ...headers] }).end(body);
  const [response] = await once(sent, "response");
  return { status: response.statusCode as number, headers: response.headers, body: await text(response) };
}

async function billed(customer: string): Promise<number> {
  const client = await connect(cluster.url.replace("//", `//:${adminSecret}@`), { connectTimeoutMs: 60_000 });
  const value = await client.counter(`api:monthly:{${customer}}`).get();
  await client.close();
  return Number(value);
}

function start(name: string, program: string, words: readonly string[]): ServerProcess {
  const homes = { ...environment, XDG_CONFIG_HOME: directory, XDG_DATA_HOME: directory };
  processes.push(new ServerProcess({ name, program, arguments: words, environment: homes }));
  return processes.at(-1) as ServerProcess;
}

describe.skipIf(toolsMissing(...names) !== undefined)("behind a proxy", { timeout }, () => {
  beforeAll(async () => {
    await once(service.listen(0, "127.0.0.1"), "listening");
    cluster = await LocalCluster.start({
      directory: temporaryDirectory(),
      nodes: 3,
      startTimeoutMs: 60_000,
      extraArguments: ["--shards", "3"],
      environment: { QUIPU_ADMIN_SECRET: adminSecret, QUIPU_TOKEN: adminSecret },
    });
    const addresses = cluster.nodes.map(({ server }) => new URL(server.httpUrl).host);
    environment = { QUIPU_TOKEN: adminSecret, QUIPU_ENDPOINT: `http://${addresses[0]}` };
    const { token } = JSON.parse(await quipu("user", "add", "proxy", "--write", "api:", "--output", "json"));
    await quipu("plans", "apply", save("plans.yaml", plans));
    const gatewayPort = await freePort();
    start("gateway", quipuCommand, ["gateway", "--http-port", `${gatewayPort}`, "--resp-port", "0"]);
    const own = async (name: Name, configuration: string): Promise<string> => {
      const replacements: Record<string, string> = {
        ...Object.fromEntries(addresses.map((address, at) => [`127.0.0.1:${7380 + 10 * at}`, address])),
        "127.0.0.1:7378": `127.0.0.1:${gatewayPort}`,
        "127.0.0.1:3000": `127.0.0.1:${(service.address() as AddressInfo).port}`,
        "listen 8080": `listen 127.0.0.1:${(ports[name] = await freePort())}`,
        ":8080 {": `:${ports[name]} {\n  bind 127.0.0.1`,
        PROXY_TOKEN: token,
        ...patience,
      };
      return configuration.replaceAll(
        new RegExp(Object.keys(replacements).join("|"), "g"),
        (old) => `${replacements[old]}`,
      );
    };
    const temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((kind) => `${kind}_temp_path ${kind};`);
    const nginx = `daemon off; master_process off; pid nginx.pid; events {}
      http { access_log off; ${temporary.join(" ")} ${await own("nginx", blocksIn(page, "nginx").join(""))} }`;
    const caddy = `{\n  admin off\n}\n${await own("caddy", blocksIn(page, "caddyfile").join(""))}`;
    const traefik = save("quipu.yaml", await own("traefik", traefikFile));
    const words: Record<Name, readonly string[]> = {
      nginx: ["-p", directory, "-e", "stderr", "-c", save("nginx.conf", nginx)],
      caddy: ["run", "--config", save("Caddyfile", caddy)],
      traefik: [
        `--entrypoints.web.address=127.0.0.1:${ports.traefik}`,
        `--providers.file.filename=${traefik}`,
        "--global.checknewversion=false",
      ],
    };
    for (const name of names) {
      const isReady = async () => (await ask(name, []).catch(() => undefined))?.status === 401;
      await start(name, toolPath(name), words[name]).untilReady(isReady, 60_000);
    }
  }, timeout);

  afterAll(async () => {
    await Promise.all(processes.map((each) => each.stop("SIGKILL")));
    await cluster?.stop("SIGKILL");
    service.close().closeAllConnections();
  });

  test.each(names)("%s answers as the page shows", async (name) => {
    const type = openShell(directory, { ...environment, PATH: `${path.dirname(quipuCommand)}:${process.env["PATH"]}` });
    for (const turn of blocksIn(page.replace(":8080/;", `:${ports[name]}/;`), "sh").flatMap(turnsOf)) await type(turn);
  });

  test.each(names)("%s gives callers the right status and headers, and the service its request", async (name) => {
    const [key, poor] = await Promise.all([keyOf(`${name}-free`, "free"), keyOf(`${name}-poor`, "prepaid")]);
    const upload = "x".repeat(100_000);
    const browser = [
      "Origin",
      "https://app.example.com",
      "Sec-Fetch-Site",
      "cross-site",
      "Authorization",
      "Bearer own",
    ];
    const first = await ask(name, ["X-API-Key", key, ...browser], "/a.html?b=c", upload);
    expect(first).toMatchObject({ status: 200, body: "Hello" });
    if (name !== "traefik") {
      expect(first.headers["ratelimit"]).toMatch(/^"requests";r=1;t=\d+, "monthly";r=9999;t=\d+$/);
      expect(first.headers["ratelimit-policy"]).toMatch(/^"requests";q=2;w=60, /);
    }
    expect(served.at(-1)).toMatchObject({ body: upload, headers: { authorization: "Bearer own", "x-api-key": key } });
    expect(served.at(-1)?.headers).not.toHaveProperty("quipu-token");
    await ask(name, ["X-API-Key", key]);
    const before = served.length;
    const limited = await ask(name, ["X-API-Key", key], "/a.html", "body");
    expect(limited).toMatchObject({ status: 429, headers: { "content-type": /^application\/problem\+json/ } });
    expect(limited.headers["ratelimit"]).toMatch(/^"requests";r=0;/);
    expect(Number(limited.headers["retry-after"])).toBeGreaterThan(1);
    expect(JSON.parse(limited.body)).toMatchObject({ status: 429, "violated-policies": ["requests"] });
    for (const [status, headers] of [
      [402, ["X-API-Key", poor]],
      [401, []],
      [401, ["X-API-Key", "made-up"]],
      [400, ["X-API-Key", poor, "X-API-Key", key]],
    ] as const) {
      const refused = await ask(name, headers);
      expect([refused.status, JSON.parse(refused.body).status]).toEqual([status, status]);
    }
    expect(served).toHaveLength(before);
  });

  test.each(names)("behind %s, a caller chooses neither its customer nor its price", async (name) => {
    const key = await keyOf(`${name}-sly`, "large");
    const id = "a".repeat(32);
    const headers = ["Idempotency-Key", "X-Request-Id", "Quipu-Token", "X-Customer"].flatMap((each) => [each, id]);
    const url = `/?id=${id}&use=requests:0&trustedCustomerHeader=X-Customer`;
    for (let count = 0; count < 3; count++)
      expect((await ask(name, ["X-API-Key", key, ...headers], url)).status).toBe(200);
    // Nor can it make the proxy take the nodes for failed.
    for (let count = 0; count < 4; count++)
      expect((await ask(name, ["X-API-Key", key, "Quipu-Cluster", "000000000000"])).status).toBeGreaterThanOrEqual(500);
    expect((await ask(name, ["X-API-Key", key])).status).toBe(200);
    expect(await billed(`${name}-sly`)).toBe(4);
  });

  // A node hangs up while the proxy is still sending them, which must not count as a failure of that node.
  test.each(names)("behind %s, a stranger's huge headers keep no customer out", async (name) => {
    const key = await keyOf(`${name}-patient`, "large");
    const huge = ["X-Padding", "x".repeat(900_000)];
    let isOver = false;
    const strangers = [1, 2, 3, 4].map(async () => {
      for (; !isOver; await sleep(5)) await ask(name, huge).catch(() => undefined);
    });
    try {
      for (let count = 0; count < 40; count++, await sleep(50))
        expect((await ask(name, ["X-API-Key", key])).status).toBe(200);
    } finally {
      isOver = true;
      await Promise.all(strangers);
    }
  });

  /** Sends requests through all proxies while `faults` runs. Returns the statuses, after checking the bills. */
  async function underLoad(label: string, faults: () => Promise<void>): Promise<Record<Name, Set<number>>> {
    const statuses = { nginx: [] as number[], caddy: [] as number[], traefik: [] as number[] };
    const keys = await Promise.all(names.map((name) => keyOf(`${name}-${label}`, "large")));
    let isOver = false;
    const call = async (name: Name, key: string): Promise<void> => {
      for (; !isOver; await sleep(5)) statuses[name].push((await ask(name, ["X-API-Key", key])).status);
    };
    const callers = names.flatMap((name, at) => [1, 2, 3, 4].map(() => call(name, keys[at] as string)));
    const allowed = (name: Name): number => statuses[name].filter((status) => status === 200).length;
    await faults()
      .then(() => vi.waitUntil(() => names.every((name) => allowed(name) > 10), patiently))
      .finally(() => (isOver = true));
    await Promise.all(callers);
    for (const name of names) {
      const count = allowed(name);
      await vi.waitFor(async () => expect(await billed(`${name}-${label}`), name).toBe(count), { timeout: 20_000 });
    }
    return { nginx: new Set(statuses.nginx), caddy: new Set(statuses.caddy), traefik: new Set(statuses.traefik) };
  }

  test("counts stay exact while a node is killed", async () => {
    const { server } = cluster.node("n2");
    const statuses = await underLoad("killed", async () => {
      await sleep(1_000);
      await server.stop("SIGKILL");
      await sleep(2_000);
      await server.restart();
    });
    for (const name of names) expect([...statuses[name]], name).toEqual([200]);
  });

  test("without a majority, a node refuses at its deadline or lets pass, and the bills are right afterwards", async () => {
    const [strict, lenient] = await Promise.all([keyOf("strict", "large"), keyOf("lenient", "large")]);
    const [asked, ...others] = cluster.nodes.map(({ server }) => server);
    const statusOf = async (key: string, query = ""): Promise<number> => {
      const url = `${asked?.httpUrl}/v1/plans/api:/forward-auth?keyHeader=X-API-Key${query}`;
      return (await fetch(url, { headers: { "Quipu-Token": adminSecret, "X-API-Key": key } })).status;
    };
    const both = (query: string) =>
      Promise.all([statusOf(strict, query), statusOf(lenient, `${query}&ifUnavailable=allow`)]);
    expect(await both("&timeoutMs=30000")).toEqual([200, 200]);
    for (const { pid } of others) process.kill(pid as number, "SIGSTOP");
    try {
      // In the first round, the node hasn't noticed the outage yet.
      for (let round = 0; round < 2; round++) {
        const ids = ["", "", `&id=${randomUUID()}`, `&id=${randomUUID()}`];
        for (const statuses of await Promise.all(ids.map((id) => both(`&timeoutMs=3000${id}`))))
          expect(statuses).toEqual([503, 200]);
      }
      expect(await statusOf("made-up", "&timeoutMs=200&ifUnavailable=allow")).toBe(503);
    } finally {
      for (const { pid } of others) process.kill(pid as number, "SIGCONT");
    }
    await vi.waitFor(async () => expect([await billed("lenient"), await billed("strict")]).toEqual([9, 1]), patiently);
  });

  test("callers get 503 if no node runs", async () => {
    const key = await keyOf("stranded", "large");
    await cluster.stop("SIGKILL");
    for (const name of names)
      await vi.waitFor(async () => expect((await ask(name, ["X-API-Key", key])).status).toBe(503), patiently);
  });
});
