/** A running cluster of real processes is switched to TLS node by node, while clients count. */
import { writeFileSync } from "node:fs";
import path from "node:path";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { freePort } from "@quipu/processes";
import { testCertificates } from "@quipu/testkit/fixtures/certificates";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { type Client, connect } from "quipudb-client";
import { afterAll, expect, test } from "vitest";

const root = temporaryDirectory();
const names = ["n1", "n2", "n3"] as const;
const nodes = new Map<string, ChildServer>();
afterAll(() => {
  for (const node of nodes.values()) node.killNow();
});

test("a running cluster is switched to TLS; every acknowledged increment counts once", async () => {
  const certificates = await testCertificates(path.join(root, "certificates"), ...names);
  const secret = path.join(root, "cluster-secret");
  writeFileSync(secret, "a secret of more than sixteen bytes", { mode: 0o600 });
  const peers = await Promise.all(names.map(async (name) => `${name}=127.0.0.1:${await freePort()}`));
  const start = async (name: string, tls: readonly string[]): Promise<void> => {
    const before = nodes.get(name);
    const cluster = ["--name", name, "--cluster-peers", peers.join(","), "--cluster-secret-file", secret];
    const options = {
      dataDirectory: path.join(root, name),
      extraArguments: ["--log-level", "error", ...cluster, ...tls],
      startTimeoutMs: 90_000,
      ...(before === undefined ? {} : { respPort: before.respPort, httpPort: Number(new URL(before.httpUrl).port) }),
    };
    await before?.stop("SIGTERM");
    nodes.set(name, await ChildServer.start(options));
  };
  const roll = async (flags: readonly string[]): Promise<void> => {
    for (const name of names)
      await start(name, ["--tls", certificates.directory(name), "--change-settings", "tls", ...flags]);
  };
  const addresses = (): string => [...nodes.values()].map((node) => `127.0.0.1:${node.respPort}`).join(",");

  let acknowledged = 0;
  /** Counts as long as `during` runs, so that every restart meets a client. */
  const counting = async (client: Client, during: () => Promise<void>): Promise<void> => {
    let isDone = false;
    const callers = Array.from({ length: 4 }, async () => {
      while (!isDone) {
        await client.counter("a").add();
        acknowledged += 1;
      }
    });
    await during().finally(() => (isDone = true));
    await Promise.all(callers);
    await client.close();
  };

  await Promise.all(names.map((name) => start(name, [])));
  await counting(await connect(`quipu://${addresses()}`), () => roll(["--tls-optional"]));
  const tls = { ca: certificates.read("n1", "ca.crt") };
  await counting(await connect(`quipus://${addresses()}`, { tls }), () => roll([]));

  const client = await connect(`quipus://${addresses()}`, { tls });
  expect(await client.counter("a").get()).toBe(BigInt(acknowledged));
  await client.close();
  expect(acknowledged).toBeGreaterThan(100);
  await expect(connect(`quipu://${addresses()}`)).rejects.toMatchObject({ message: /use quipus:/ });
  const laxer = ["--tls", certificates.directory("n3"), "--tls-optional"];
  await expect(start("n3", laxer)).rejects.toThrow("this node needs --tls, without --tls-optional");
});
