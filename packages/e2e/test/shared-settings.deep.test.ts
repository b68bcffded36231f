/** Complete nodes adopt the settings of their cluster, or refuse to start. */
import { existsSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import path from "node:path";
import { RestoreChoice } from "@quipu/backup";
import { createFirstNode } from "@quipu/connectors/local-cluster/local-cluster";
import { DirectoryStore } from "@quipu/platform/blobs/directory-store";
import { silentLog } from "@quipu/platform/process/log";
import { etcdMissing, freePort, startEtcd } from "@quipu/processes";
import { testCertificates } from "@quipu/testkit/fixtures/certificates";
import { copyWithoutLock, temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { askCluster } from "quipudb/admin/endpoint";
import { healthOf } from "quipudb/admin/node-health";
import { expect, onTestFinished, test, vi } from "vitest";
import { locationOf } from "quipudb/backup/location";
import { restoreInto } from "quipudb/backup/restore-into";
import { loadConfiguration } from "quipudb/config/load";
import { openNode, type QuipuServer } from "quipudb/node/node";

const root = temporaryDirectory();
const token = "the-token-of-the-admin";
const patience = { timeout: 60_000, interval: 50 };
const login = { "admin-secret": token };
const webhookSecret = { "webhook-secret": `whsec_${Buffer.alloc(32, 7).toString("base64")}` };

type Flags = Readonly<Record<string, unknown>>;

async function start(name: string, flags: Flags): Promise<QuipuServer> {
  const configuration = loadConfiguration({
    flags: { data: path.join(root, name), "resp-port": 0, ...flags },
    environment: {},
  });
  const { cluster, dataDirectory, standbyOf, datastore } = configuration;
  const isFirst = cluster?.join.length === 0 && (standbyOf ?? datastore) === undefined && !existsSync(dataDirectory);
  if (isFirst) await createFirstNode(dataDirectory);
  const node = await openNode({ configuration, log: silentLog, onFatal: (error) => expect.unreachable(String(error)) });
  let closing: Promise<void> | undefined;
  const close = (): Promise<void> => (closing ??= node.close());
  onTestFinished(close);
  return { ...node, close };
}

/** The flags of the first node of a cluster, and of one that joins it. */
async function clusterFlags(): Promise<readonly [Flags, Flags]> {
  const [first, second] = [await freePort(), await freePort()];
  const common = { "cluster-secret": "a secret of more than sixteen bytes", advertise: "127.0.0.1" };
  return [
    { ...common, "peer-port": first },
    { ...common, "peer-port": second, join: `127.0.0.1:${first}` },
  ];
}

const httpOf = ({ endpoints }: QuipuServer): string => `http://127.0.0.1:${endpoints.http.port}`;
const sentenceOf = (node: QuipuServer): string => healthOf(node.status()).sentence;

async function connectTo({ endpoints }: QuipuServer, password?: string): Promise<(line: string) => Promise<string>> {
  const connection = await RawConnection.open(endpoints.resp.port);
  onTestFinished(() => connection.close());
  if (password !== undefined) await connection.ask("AUTH", password);
  return async (line) => JSON.stringify(await connection.ask(...line.split(" ")).catch(String));
}

test("a node that joins with the secrets alone archives, sends warnings and has the limits of its cluster", async () => {
  const warnings: string[] = [];
  const receiver = createServer((request, response) => {
    void request.toArray().then((parts) => response.writeHead(204).end(() => warnings.push(parts.join(""))));
  });
  await new Promise<void>((resolve) => void receiver.listen(0, "127.0.0.1", resolve));
  onTestFinished(() => {
    receiver.close().closeAllConnections();
  });
  const [archive, keyFile] = [path.join(root, "archive"), path.join(root, "key")];
  writeFileSync(keyFile, "k".repeat(64), { mode: 0o600 });
  const secrets = { ...login, ...webhookSecret, "archive-key-file": keyFile };
  const webhook = `http://127.0.0.1:${(receiver.address() as AddressInfo).port}/private-path`;
  const limits = { "allow-flush": true, "max-clients": 77, "client-memory-mebibytes": 9 };
  const [ofFirst, ofSecond] = await clusterFlags();
  const first = await start("n1", { ...ofFirst, ...secrets, ...limits, archive, webhook, shards: 2 });

  await expect(start("n2", ofSecond)).rejects.toThrow(
    /no --admin-secret-file.*no --archive-key-file.*no --webhook-secret-file/,
  );
  // It was refused before it became a member.
  expect(first.status().cluster?.nodes).toHaveLength(1);

  const second = await start("n2", { ...ofSecond, ...secrets });
  expect(JSON.stringify(second.status())).not.toContain("private-path");
  const ask = await connectTo(second, token);
  expect(await ask("CONFIG GET maxclients")).toContain("77");
  expect(await ask("CONFIG GET maxmemory-clients")).toContain(String(9 * 1024 * 1024));
  await expect.poll(() => ask("FLUSHALL"), patience).toContain("OK");
  // Only a third voter lets the second one lead.
  const [, ofThird] = await clusterFlags();
  await start("n3", { ...ofThird, ...secrets, join: ofSecond["join"] });
  const leaders = async (): Promise<unknown> => {
    await askCluster(httpOf(first), { type: "drain", name: "n1", isCancelled: false }, { QUIPU_TOKEN: token }).catch(
      String,
    );
    return first.status().cluster?.shards.filter(({ leader }) => leader === "n1" || leader === null);
  };
  await expect.poll(leaders, patience).toEqual([]);
  for (const line of ["Q.RULE SET stock: WARN BELOW 10", "SET stock:1 50", "SET stock:1 5"])
    expect(await ask(line), line).toContain("OK");
  const writtenMs = Date.now();
  await expect.poll(() => warnings.join(), patience).toContain("stock:1");
  await expect.poll(() => first.status().archive?.restorableUntilMs ?? 0, patience).toBeGreaterThan(writtenMs);
  expect(first.status().archive?.lastBackupMs).toBeGreaterThan(0);

  // What the status names can be restored.
  const at = first.status().archive?.restorableUntilMs ?? 0;
  const location = locationOf(archive, Buffer.from("k".repeat(64)));
  await new RestoreChoice(location, { from: archive, at }).use(({ backup }) => {
    expect(backup.description.cutMs).toBeGreaterThanOrEqual(at);
    return restoreInto({ data: path.join(root, "restored"), skip: 0 }, backup);
  });
  await expect(start("restored", {})).rejects.toThrow("no --admin-secret-file");
  const restored = await start("restored", login);
  expect(await (await connectTo(restored, token))("GET stock:1")).toBe('"5"');
  expect(restored.status().archive).toBeUndefined();
  expect(sentenceOf(restored)).toMatch(
    /^The server is accepting writes, but needs attention\. The setting archive used to be /,
  );
}, 120_000);

test("a change reaches a node that runs, and its open connections; at its next start it needs the secret", async () => {
  const [ofFirst, ofSecond] = await clusterFlags();
  await start("a1", { ...ofFirst, "allowed-hosts": "app.example.com" });
  const second = await start("a2", ofSecond);
  const ask = await connectTo(second);
  expect(await ask("INCR a")).toBe("1");
  const fromPage = (origin: string): Promise<Response> =>
    fetch(`${httpOf(second)}/v1/counters/a`, { headers: { origin } });
  expect((await fromPage("https://app.example.com")).status).toBe(200);
  expect((await fromPage("https://other.example.com")).status).toBe(403);

  const [, ofThird] = await clusterFlags();
  const archive = path.join(root, "later archive");
  const third = await start("a3", {
    ...ofThird,
    join: ofSecond["join"],
    ...login,
    archive,
    "change-settings": "login,archive",
  });
  await expect.poll(() => ask("GET a"), patience).toContain("NOAUTH");
  expect((await fromPage("https://app.example.com")).status).toBe(401);
  expect(await (await connectTo(second, token))("GET a")).toBe('"1"');
  await expect.poll(() => second.status().archive, patience).toBeDefined();
  expect(sentenceOf(second)).toContain("this node has no --admin-secret-file");
  await expect
    .poll(() => sentenceOf(third), patience)
    .toContain("The cluster setting login conflicts with the configuration of n1, n2");

  await second.close();
  await expect(start("a2", ofSecond)).rejects.toThrow("no --admin-secret-file");
  expect((await start("a2", { ...ofSecond, ...login })).status().settings?.warnings).toEqual([]);
}, 120_000);

test("a node that has the archive only from its cluster keeps its log from the start", async () => {
  const [flags] = await clusterFlags();
  const [archive, keyFile] = [path.join(root, "kept archive"), path.join(root, "kept key")];
  writeFileSync(keyFile, "k".repeat(64), { mode: 0o600 });
  const withKey = { ...flags, "archive-key-file": keyFile };
  const first = await start("k1", { ...withKey, archive, "checkpoint-seconds": 3_600 });
  const archiveNow = async (node: QuipuServer): Promise<string> =>
    await (await fetch(`${httpOf(node)}/v1/counters/a/history`)).text();
  await archiveNow(first);
  await expect.poll(() => new DirectoryStore(archive).list("backups/"), patience).toHaveLength(1);
  // The place goes away, and the node crashes with a change that is not archived.
  renameSync(archive, `${archive} away`);
  writeFileSync(archive, "");
  await (
    await connectTo(first)
  )("INCR a");
  copyWithoutLock(path.join(root, "k1"), path.join(root, "k1 crashed"));
  await first.close();
  rmSync(archive);
  renameSync(`${archive} away`, archive);

  // This start writes a checkpoint before an archiver runs.
  await expect(start("k1 crashed", flags)).rejects.toThrow("no --archive-key-file");
  const again = await start("k1 crashed", withKey);
  await archiveNow(again);
  expect(await (await fetch(`${httpOf(again)}/metrics`)).text()).toContain("\nquipu_archive_gaps_total 0\n");
}, 120_000);

test("a node without credentials for the bucket of its cluster is refused", async () => {
  const [flags] = await clusterFlags();
  onTestFinished(() => void vi.unstubAllEnvs());
  const nothing = path.join(root, "no such file");
  const environment = {
    ...{ AWS_ENDPOINT_URL: `http://127.0.0.1:${await freePort()}`, AWS_EC2_METADATA_DISABLED: "true" },
    ...{ AWS_SHARED_CREDENTIALS_FILE: nothing, AWS_CONFIG_FILE: nothing, AWS_PROFILE: undefined },
    ...{ AWS_ACCESS_KEY_ID: "id", AWS_SECRET_ACCESS_KEY: "secret" },
  };
  for (const [name, value] of Object.entries(environment)) vi.stubEnv(name, value);
  await (await start("s1", { ...flags, archive: "s3://bucket/shop" })).close();
  vi.stubEnv("AWS_ACCESS_KEY_ID", undefined);
  await expect(start("s1", flags)).rejects.toThrow(/s3:\/\/bucket\/shop.*set AWS_ACCESS_KEY_ID/);
});

test("a node without certificates is refused by a cluster with TLS", async () => {
  const [ofFirst, ofSecond] = await clusterFlags();
  const tls = (await testCertificates(path.join(root, "certificates"), "n1")).directory("n1");
  await start("t1", { ...ofFirst, tls });
  await expect(start("t2", ofSecond)).rejects.toThrow(/uses TLS.*--tls/);
});

test("a standby needs a login like the cluster that it follows, and says that it would not archive", async () => {
  const first = await start("followed", { ...login, archive: path.join(root, "of the followed") });
  vi.stubEnv("QUIPU_TOKEN", token);
  onTestFinished(() => void vi.unstubAllEnvs());
  const [ofStandby] = await clusterFlags();
  const flags = { ...ofStandby, "standby-of": httpOf(first) };
  await expect(start("standby", flags)).rejects.toThrow("no --admin-secret-file");
  const standby = await start("standby", { ...flags, ...login });
  expect(sentenceOf(standby)).toMatch(/^This cluster follows .* The setting archive used to be /);
  await askCluster(httpOf(standby), { type: "promoteStandby", force: true }, { QUIPU_TOKEN: token });
  // The new cluster has stored its settings, so it lets nodes in that have the secret.
  const [, ofNext] = await clusterFlags();
  const next = await start("next", { ...ofNext, ...login, join: `127.0.0.1:${String(ofStandby["peer-port"])}` });
  expect(sentenceOf(next)).toContain("The setting archive used to be ");
}, 120_000);

test.skipIf(etcdMissing() !== undefined)(
  "the nodes of a datastore share their settings",
  async () => {
    const etcd = await startEtcd();
    onTestFinished(() => etcd.stop());
    const datastore = `etcd://${new URL(etcd.endpoints[0] ?? "").host}`;
    const place = async (): Promise<Flags> => ({
      datastore,
      init: true,
      advertise: "127.0.0.1",
      "peer-port": await freePort(),
    });
    await start("f1", { ...(await place()), ...login, "allow-flush": true });
    await expect(start("f2", await place())).rejects.toThrow("no --admin-secret-file");
    const ask = await connectTo(await start("f2", { ...(await place()), ...login }), token);
    expect(await ask("FLUSHALL")).toContain("OK");

    // No flag of the second one says that etcd may be compacted so soon.
    const third = await start("f3", {
      ...(await place()),
      ...login,
      "etcd-history-seconds": 1,
      "change-settings": "etcd-history-seconds",
    });
    await third.close();
    const readOld = async (): Promise<string> => {
      const body = JSON.stringify({ key: "AA==", revision: "2" });
      return await (await fetch(`${etcd.endpoints[0]}/v3/kv/range`, { method: "POST", body })).text();
    };
    await expect.poll(readOld, { ...patience, interval: 250 }).toContain("compacted");
  },
  120_000,
);
