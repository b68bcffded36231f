/** Configuration: precedence, errors with reasons, tokens, public binds. */
import { chmodSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { clusterRequestSchema } from "@quipu/cluster";
import { isLoopback, QuipuError } from "@quipu/core";
import { testCertificates } from "@quipu/testkit/fixtures/certificates";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { describe, expect, test } from "vitest";
import { loadConfiguration } from "../src/config/load.ts";
import { type ConfigurationFile, readConfigurationFile } from "../src/config/settings-file.ts";
import type { Configuration } from "../src/config/settings.ts";

const root = temporaryDirectory();
const token = "0123456789abcdef0123456789abcdef";

function refusal(
  flags: Record<string, unknown>,
  environment: Record<string, string> = {},
  file?: ConfigurationFile,
): QuipuError {
  try {
    loadConfiguration({ flags: { data: "d", ...flags }, environment, file });
  } catch (error) {
    expect(error).toBeInstanceOf(QuipuError);
    return error as QuipuError;
  }
  throw new Error("was not refused");
}

function fileWith(name: string, content: string): string {
  const file = path.join(root, name);
  writeFileSync(file, content, { mode: 0o600 });
  return file;
}

test("by default, the server listens on the fixed ports of this machine only", () => {
  expect(loadConfiguration({ flags: { data: "d" }, environment: { PATH: "x" } })).toEqual({
    data: "d",
    dataDirectory: "d",
    init: false,
    datastoreReplicated: false,
    bind: "127.0.0.1",
    respPort: 7379,
    httpPort: 7380,
    clusterPort: 7382,
    allowFlush: false,
    maxClients: 10_000,
    requestSteps: 2_000_000,
    tlsOptional: false,
    insecure: false,
    requireClientCertificates: false,
    changeSettings: [],
    webhookSecrets: [],
    etcdQuotaMebibytes: 2048,
    checkpointSeconds: 5,
    trustClock: false,
    logLevel: "info",
    cluster: undefined,
    shards: undefined,
    splitLoad: 2_000,
    replicas: undefined,
    commitProtocol: "two",
    engine: undefined,
    service: undefined,
  });
});

test("flags override the environment, which overrides the file", async () => {
  const text = "data: from-file\nresp-port: 1\nhttp-port: 2\nallow-flush: true\nlog-level: warn\n";
  const loaded = loadConfiguration({
    flags: { "resp-port": "11" },
    environment: { QUIPU_RESP_PORT: "12", QUIPU_HTTP_PORT: "13" },
    file: await readConfigurationFile(fileWith("all.yaml", text)),
  });
  expect(loaded).toMatchObject({ respPort: 11, httpPort: 13, dataDirectory: "from-file", allowFlush: true });
  expect(loaded.logLevel).toBe("warn");
});

test("unknown names are refused, with the most similar known name", async () => {
  expect(refusal({}, { QUIPU_RESP_PROT: "1" }).message).toBe(
    "unknown variable QUIPU_RESP_PROT; did you mean QUIPU_RESP_PORT?",
  );
  const file = await readConfigurationFile(fileWith("typo.yaml", "htpp-port: 1\n"));
  expect(refusal({}, {}, file).message).toMatch(
    /^unknown setting htpp-port in .*typo\.yaml, line 1; did you mean http-port\?$/,
  );
  expect(refusal({ nonsense: 1 }).message).toBe("unknown setting --nonsense");
});

test("variables of clients and tests are ignored", () => {
  const environment = { QUIPU_ENDPOINT: "x", QUIPU_TOKEN: "x" };
  expect(loadConfiguration({ flags: { data: "d" }, environment }).adminSecrets).toBeUndefined();
});

test("variables that Kubernetes and Docker create for a service named quipu are ignored", () => {
  const environment = {
    QUIPU_SERVICE_HOST: "10.96.0.11",
    QUIPU_SERVICE_PORT: "7379",
    QUIPU_SERVICE_PORT_RESP: "7379",
    QUIPU_PORT: "tcp://10.96.0.11:7379",
    QUIPU_PORT_7379_TCP: "tcp://10.96.0.11:7379",
    QUIPU_PORT_7379_TCP_PROTO: "tcp",
    QUIPU_PORT_7379_TCP_PORT: "7379",
    QUIPU_PORT_7379_TCP_ADDR: "10.96.0.11",
    // From a service called quipu-http; the first one has the name of a setting.
    QUIPU_HTTP_PORT: "tcp://10.96.0.12:7380",
    QUIPU_HTTP_SERVICE_HOST: "10.96.0.12",
    QUIPU_HTTP_PORT_7380_TCP_ADDR: "10.96.0.12",
  };
  expect(loadConfiguration({ flags: { data: "d" }, environment })).toMatchObject({ respPort: 7379, httpPort: 7380 });
  expect(refusal({}, { ...environment, QUIPU_HTTP_PORTT: "1" }).message).toMatch(/did you mean QUIPU_HTTP_PORT\?/);
  expect(refusal({}, { QUIPU_PORT: "7379" }).message).toMatch(/unknown variable QUIPU_PORT/);
  expect(refusal({}, { QUIPU_HTTP_PORT: "10.0.0.1:80" }).message).toMatch(/^QUIPU_HTTP_PORT: .* is not valid/);
});

test("the peer port may be set before there are peers", () => {
  const early = { data: "d", "peer-port": "7381", "peer-bind": "10.0.0.1" };
  expect(loadConfiguration({ flags: early, environment: {} }).cluster).toBeUndefined();
  expect(refusal({ "peer-port": "70000" }).message).toMatch(/^--peer-port: "70000" is not valid/);
});

test.each(["etcd", "zookeeper", "postgresql"])("whoever asks for the engine %s is shown the way there", (engine) => {
  const way = /is a datastore, not an engine: .*--datastore (etcd|zookeeper|postgres):.* standby .*quipu restore/;
  expect(refusal({ engine }).message).toMatch(way);
  expect(clusterRequestSchema.safeParse({ type: "switchEngine", engine }).error?.message).toMatch(way);
});

test("the password in the URL of a datastore is split off, because addresses are shown", () => {
  const flags = { datastore: "postgres://quipu:s%40fe@db:5432,other/shop?sslmode=require" };
  expect(loadConfiguration({ flags, environment: {} }).service).toMatchObject({
    servers: ["db", "other"].map((host) => ({ host, port: 5432, user: "quipu", database: "shop", sslMode: "require" })),
    login: { name: "quipu", passwords: { values: ["s@fe"] } },
  });
  const environment = { QUIPU_DATASTORE_PASSWORD: "other" };
  expect(loadConfiguration({ flags, environment }).service?.login?.passwords.values).toEqual(["other"]);
  expect(refusal({ datastore: "etcd://a" }, environment).message).toMatch(/requires both a user in the URL and/);
});

test("errors for invalid values name their source", () => {
  expect(refusal({ "resp-port": "70000" })).toMatchObject({ code: "INVALID_CONFIGURATION" });
  expect(refusal({ "resp-port": "70000" }).message).toMatch(/^--resp-port: "70000" is not valid/);
  expect(refusal({}, { QUIPU_LOG_LEVEL: "loud" }).message).toMatch(/^QUIPU_LOG_LEVEL: "loud" is not valid/);
  expect(refusal({ "allow-flush": "maybe" }).message).toMatch(/^--allow-flush/);
  expect(refusal({ "resp-port": 5, "http-port": 5 }).message).toMatch(/both 5/);
  expect(() => loadConfiguration({ flags: {}, environment: {} })).toThrow(/--data is required.*QUIPU_DATA/);
});

test("the cluster port follows the RESP port, so that a second server needs no extra flag", () => {
  const portBeside = (flags: Record<string, unknown>): number =>
    loadConfiguration({ flags: { data: "d", ...flags }, environment: {} }).clusterPort;
  expect(portBeside({ "resp-port": 7479 })).toBe(7482);
  expect(portBeside({ "resp-port": 0 })).toBe(0);
  expect(portBeside({ "resp-port": 65_535 })).toBe(0);
  expect(portBeside({ "resp-port": 7479, "cluster-port": "9000" })).toBe(9000);
  expect(refusal({ "resp-port": 5, "cluster-port": 5 }).message).toMatch(/--cluster-port are both 5/);
});

test("an unusable configuration file is reported", async () => {
  const refused = { code: "INVALID_CONFIGURATION" };
  const reading = (file: string): Promise<ConfigurationFile> => readConfigurationFile(file);
  await expect(reading(path.join(root, "none.yaml"))).rejects.toMatchObject({
    ...refused,
    message: expect.stringMatching(/cannot read .*ENOENT/),
  });
  await expect(reading(fileWith("list.yaml", "- a\n"))).rejects.toThrow(/expected settings/);
  await expect(reading(fileWith("broken.yaml", "a: [\n"))).rejects.toThrow(/cannot read/);
  expect(await reading(fileWith("empty.yaml", ""))).toEqual([]);
});

test("the admin's secret comes from the environment or a private file", () => {
  const file = fileWith("admin-secret", `${token}\n`);
  const load = (flags: Record<string, unknown>, environment = {}): unknown =>
    loadConfiguration({ flags: { data: "d", ...flags }, environment }).adminSecrets?.values;
  expect(load({ "admin-secret-file": file })).toEqual([token]);
  expect(load({}, { QUIPU_ADMIN_SECRET_FILE: file })).toEqual([token]);
  expect(load({}, { QUIPU_ADMIN_SECRET: token })).toEqual([token]);
  expect(load({}, { QUIPU_ADMIN_SECRET: `${token}\n${token}-2` })).toEqual([token, `${token}-2`]);
  expect(refusal({}, { QUIPU_ADMIN_SECRET: "short" }).message).toMatch(/5 characters, but needs at least 16/);
  expect(refusal({}, { QUIPU_ADMIN_SECRET: "" }).code).toBe("INVALID_CONFIGURATION");
  expect(refusal({ "admin-secret-file": fileWith("nothing", "\n") }).message).toMatch(
    /^--admin-secret-file: .*nothing: the secret has 0 characters/,
  );
  chmodSync(file, 0o644);
  expect(refusal({ "admin-secret-file": file }).message).toMatch(/any user on this machine can read .*chmod 600/);
});

test("a list is a text with commas, or an array in the file", async () => {
  const file = await readConfigurationFile(fileWith("hosts.yaml", "allowed-hosts: [b.example, A.example]\n"));
  const hosts = ["a.example", "b.example"];
  expect(loadConfiguration({ flags: { data: "d" }, environment: {}, file }).allowedHosts).toEqual(hosts);
  const flags = { data: "d", "allowed-hosts": "b.example, a.example,b.example" };
  expect(loadConfiguration({ flags, environment: {} }).allowedHosts).toEqual(hosts);
  expect(refusal({ "allowed-hosts": "https://a.example" }).message).toMatch(/^--allowed-hosts: .* is not a host name/);
});

test("a public bind needs users", () => {
  for (const bind of ["0.0.0.0", "::", "192.168.1.4", "example.org"]) {
    const refused = refusal({ bind });
    expect(refused.code).toBe("PUBLIC_BIND_REFUSED");
    expect(refused.message).toMatch(/QUIPU_ADMIN_SECRET/);
    expect(loadConfiguration({ flags: { data: "d", bind }, environment: { QUIPU_ADMIN_SECRET: token } }).bind).toBe(
      bind,
    );
  }
  for (const bind of ["127.0.0.1", "127.1.2.3", "::1", "localhost"]) expect(isLoopback(bind), bind).toBe(true);
  for (const name of ["127.0.0.1.example.org", "1127.0.0.1", "localhost.example.org"]) {
    expect(isLoopback(name), name).toBe(false);
  }
});

describe("a cluster", () => {
  const secret = fileWith("secret", `${token}\n`);
  const peers = "n1=10.0.0.1:7381,n2=[fd00::2]:7381,n3=n3.example.org:7391";
  const flags = { name: "n2", "cluster-peers": peers, "cluster-secret-file": secret };
  const load = (changes: Record<string, unknown> = {}): Configuration["cluster"] =>
    loadConfiguration({ flags: { data: "d", ...flags, ...changes }, environment: {} }).cluster;

  test("uses the certificates of --tls also between nodes, and reports missing files", async () => {
    const { directory } = await testCertificates(path.join(root, "certificates"), "n1", "n2");
    const cluster = load({ tls: directory("n1") });
    expect(cluster?.tls?.paths.key).toContain(directory("n1"));
    expect(load({ tls: directory("n1"), "peer-tls": directory("n2") })?.tls?.paths.key).toContain(directory("n2"));
    rmSync(path.join(directory("n1"), "ca.crt"));
    expect(refusal({ ...flags, tls: directory("n1") }).message).toMatch(/ca\.crt does not exist/);
  });

  test("reads name, addresses and secret, without the line break at the end of the secret file", () => {
    const cluster = load();
    expect([...(cluster?.peers ?? [])]).toEqual([
      ["n1", { host: "10.0.0.1", port: 7381 }],
      ["n2", { host: "fd00::2", port: 7381 }],
      ["n3", { host: "n3.example.org", port: 7391 }],
    ]);
    expect(cluster?.secrets?.values).toEqual([token]);
  });

  test("listens for other nodes on every address, or only on loopback if --cluster-peers uses loopback", () => {
    expect(load()?.listen).toEqual({ host: "0.0.0.0", port: 7381 });
    expect(load({ "cluster-peers": "n1=127.0.0.1:1,n2=127.0.0.1:2" })?.listen).toEqual({ host: "127.0.0.1", port: 2 });
    expect(load({ "peer-port": 9, "peer-bind": "10.0.0.2" })?.listen).toEqual({ host: "10.0.0.2", port: 9 });
  });

  test.each([
    [{ "cluster-peers": "n1=h:1,n2" }, /is not a valid node: expected name=host:port/],
    [{ "cluster-peers": "n1=h:1,n2=h:x" }, /is not a valid address: expected host:port/],
    [{ "cluster-peers": "n1=h:1,n2=h:1" }, /n1 and n2 have the same address h:1/],
    [{ "cluster-peers": "n2=h:1,n2=h:2" }, /n2 is listed twice/],
    [{ "cluster-peers": "n 2=h:1" }, /is not a valid name/],
    [{ name: "n9" }, /--name n9 is not in --cluster-peers: n1, n2, n3/],
    [{ name: undefined }, /--name is required with --cluster-peers: choose one of n1, n2, n3/],
    [
      { "cluster-secret-file": undefined },
      /a cluster needs a shared secret.*--cluster-secret-file or QUIPU_CLUSTER_SECRET/,
    ],
    [{ "cluster-secret-file": "/nowhere" }, /cannot read the secret file \/nowhere/],
    [{ "cluster-secret-file": fileWith("short", "abc") }, /has 3 bytes, but needs at least 16/],
    [
      { "cluster-peers": undefined, "cluster-secret-file": undefined },
      /--name applies only to a cluster; also set --cluster-secret/,
    ],
    [{ join: "10.0.0.1" }, /--join: "10.0.0.1" is not a valid address: expected host:port/],
    [{ advertise: "a b" }, /--advertise: "a b" is not a valid address/],
    [{ label: "zone" }, /--label: "zone" is not a valid label: expected key=value/],
    [{ label: "zone=a,zone=b" }, /--label: the label zone is given twice/],
    [{ "peer-tls": "/nowhere" }, /^--peer-tls: cannot read/],
    [{ "resp-port": 7381 }, /--resp-port and the peer port are both 7381/],
  ])("refuses %j", (changes, reason) => {
    expect(refusal({ ...flags, ...changes }).message).toMatch(reason);
  });

  test("needs only the secret, with which other nodes can join", () => {
    const alone = { name: undefined, "cluster-peers": undefined };
    expect(load(alone)).toMatchObject({ name: undefined, join: [], listen: { host: "0.0.0.0", port: 7381 } });
    expect(load({ ...alone, "resp-port": 7389 })?.listen.port).toBe(7391);
    expect(load({ ...alone, advertise: "db1.example.org", label: "zone=b,disk=ssd" })).toMatchObject({
      advertise: { host: "db1.example.org", port: 7381 },
      labels: ["disk=ssd", "zone=b"],
    });
    expect(load({ ...alone, advertise: "[fd00::1]:9" })?.advertise).toEqual({ host: "fd00::1", port: 9 });
    expect(load({ ...alone, advertise: "fd00::1" })?.advertise).toEqual({ host: "fd00::1", port: 7381 });
  });

  test("a node that is not among the initial members joins them", () => {
    const seeds = "10.0.0.1:7381, 10.0.0.2:7381";
    expect(load({ name: "n9", join: seeds })).toMatchObject({
      name: "n9",
      peers: new Map(),
      join: [{ host: "10.0.0.1" }, {}],
    });
    expect(load({ join: seeds })?.peers.size).toBe(3);
  });

  test("reads its secret from the environment, not from a flag", () => {
    const others = { ...flags, "cluster-secret-file": undefined };
    const { cluster } = loadConfiguration({
      flags: { data: "d", ...others },
      environment: { QUIPU_CLUSTER_SECRET: token },
    });
    expect(cluster?.secrets?.values).toEqual([token]);
  });
});
