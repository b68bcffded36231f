/**
 * Backups from the command line: of a cluster of three real nodes under load, to a directory and to an S3-compatible
 * store. Each is restored into a single server, which other nodes could join.
 */
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { CreateBucketCommand, S3Client } from "@aws-sdk/client-s3";
import { ChildServer, LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { SeededRandom } from "@quipu/core";
import { startSwift, swiftCredentials, swiftMissing } from "@quipu/processes";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { type Client, connect } from "quipudb-client";
import { afterEach, describe, expect, test } from "vitest";

const root = temporaryDirectory();
const startTimeoutMs = 60_000;
const accounts = Array.from({ length: 20 }, (_, i) => `account:${i}`);
const opening = 1_000n;
const stops: (() => unknown)[] = [];
afterEach(async () => {
  for (const stop of stops.splice(0).reverse()) await stop();
});

/** Resolves to the JSON document that the command prints. */
async function quipu(environment: Readonly<Record<string, string>>, ...words: readonly string[]): Promise<unknown> {
  const { code, stdout, stderr } = await runCli([...words, "--output", "json"], environment);
  expect(code, stderr).toBe(0);
  return JSON.parse(stdout);
}

/** Transfers between random accounts until the returned function is called. */
function transfer(client: Client): () => Promise<number> {
  let isStopped = false;
  const random = new SeededRandom(7);
  let count = 0;
  const work = async (): Promise<void> => {
    while (!isStopped) {
      const [from = "", to = ""] = [0, 1].map(() => accounts[random.below(accounts.length)]);
      await client.transaction((t) => [t.add(from, -1n), t.add(to, 1n)]);
      count += 1;
    }
  };
  const clients = Promise.all(Array.from({ length: 8 }, work));
  return async () => {
    isStopped = true;
    await clients;
    return count;
  };
}

async function startCluster(): Promise<LocalCluster> {
  const extraArguments = ["--shards", "4"];
  const cluster = await LocalCluster.prepare({
    directory: path.join(root, "cluster"),
    nodes: 3,
    startTimeoutMs,
    extraArguments,
  });
  stops.push(() => cluster.killNow());
  await cluster.startNodes();
  return cluster;
}

async function startRestored(data: string): Promise<ChildServer> {
  const server = await ChildServer.start({ dataDirectory: data, startTimeoutMs });
  stops.push(() => server.stop("SIGKILL"));
  return server;
}

async function sumOf(client: Client): Promise<bigint> {
  const balances = await client.transaction((t) => accounts.map((key) => t.get(key)));
  return balances.reduce((sum: bigint, balance) => sum + BigInt(balance as bigint), 0n);
}

describe.skipIf(swiftMissing() !== undefined)("a cluster under load", () => {
  test("is backed up to a directory and to an S3-compatible store, and restored", { timeout: 400_000 }, async () => {
    const cluster = await startCluster();
    const [first] = cluster.nodes as readonly [LocalNode];
    const { httpUrl, respPort } = first.server;
    const client = await connect(`quipu://127.0.0.1:${respPort}`);
    stops.push(() => client.close());
    for (const key of accounts) await client.counter(key).set(opening);
    const order = ["Q.ONCE", "order-1", "DECRBY", "stock", "3"] as const;
    expect(await RawConnection.askOnce(respPort, ...order)).toBe(-3);

    const swift = await startSwift();
    stops.push(() => swift.stop());
    const [endpoint = ""] = swift.endpoints;
    const s3 = { ...swiftCredentials, AWS_ENDPOINT_URL: endpoint, QUIPU_ENDPOINT: httpUrl };
    await createBucket(endpoint, "backups");
    const keyFile = path.join(root, "backup-key");
    writeFileSync(keyFile, "0123456789abcdef".repeat(4), { mode: 0o600 });

    const stop = transfer(client);
    const locations = [["s3://backups/shop", "--key-file", keyFile], [path.join(root, "backups")]] as const;
    for (const [location, ...withKey] of locations) {
      await quipu(s3, "backup", "create", "--to", location, ...withKey);
    }
    expect(await stop()).toBeGreaterThan(0);

    for (const [at, [location, ...withKey]] of locations.entries()) {
      expect(await quipu(s3, "backup", "verify", "--from", location, ...withKey)).toMatchObject({ shards: 4 });
      const data = path.join(root, `restored-${at}`);
      await quipu(s3, "restore", "--from", location, ...withKey, "--data", data);
      const server = await startRestored(data);
      const restored = await connect(`quipu://127.0.0.1:${server.respPort}`);
      expect(await sumOf(restored)).toBe(opening * BigInt(accounts.length));
      await restored.close();
      expect(await RawConnection.askOnce(server.respPort, ...order)).toBe(-3);
    }

    const [[location]] = locations;
    // Without the key only its name is known.
    expect((await runCli(["backup", "list", "--from", location], s3)).stdout).toContain("--key-file");
    await expectDamageNamed(path.join(root, "backups"));
  });
});

async function createBucket(endpoint: string, bucket: string): Promise<void> {
  const credentials = {
    accessKeyId: swiftCredentials["AWS_ACCESS_KEY_ID"] ?? "",
    secretAccessKey: swiftCredentials["AWS_SECRET_ACCESS_KEY"] ?? "",
  };
  const client = new S3Client({ endpoint, region: "us-east-1", forcePathStyle: true, credentials });
  await client.send(new CreateBucketCommand({ Bucket: bucket }));
}

async function expectDamageNamed(location: string): Promise<void> {
  const name = readdirSync(location, { recursive: true, encoding: "utf8" }).find((each) =>
    /\/state\/\w+\/0+$/.test(each),
  );
  const file = path.join(location, name ?? "");
  const bytes = readFileSync(file);
  bytes[60] = (bytes[60] as number) ^ 4;
  writeFileSync(file, bytes);
  const { code, stderr } = await runCli(["backup", "verify", "--from", location]);
  expect(code).toBe(1);
  expect(stderr).toContain(`${name} is damaged`);
}
