/** What keeps the data in ZooKeeper safe: its release, the rights on its nodes, and TLS. */
import { readFileSync } from "node:fs";
import { type AddressInfo, connect } from "node:net";
import path from "node:path";
import { pipeline } from "node:stream";
import { createServer } from "node:tls";
import { lsn } from "@quipu/core";
import { type LocalService, startZooKeeper, zooKeeperMissing } from "@quipu/processes";
import { testCertificates } from "@quipu/testkit/fixtures/certificates";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { afterAll, afterEach, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { losesData } from "../src/versions.ts";
import { pathsOf, layoutOf } from "../src/layout.ts";
import { bytes, closeServices, newPrefix, openService, Stranger } from "./harness.ts";

const root = temporaryDirectory();

test("the releases that lose data are those before 3.8.4, and those of 3.9 before 3.9.4", () => {
  const releases = ["3.6.4", "3.7.2", "3.8.3", "3.8.4", "3.8.10", "3.9.3", "3.9.4", "3.10.0", "4.0.0"];
  expect(releases.filter(losesData)).toEqual(["3.6.4", "3.7.2", "3.8.3", "3.9.3"]);
});

describe.skipIf(zooKeeperMissing() !== undefined)("ZooKeeper", () => {
  let ensemble: LocalService;
  beforeAll(async () => {
    ensemble = await startZooKeeper();
  });
  afterEach(closeServices);
  afterAll(() => ensemble.stop());

  test("3.8.0 is a risk, unless the operator accepts it", async () => {
    const { endpoints } = ensemble;
    expect(await openService({ endpoints }).risk?.()).toMatch(/^ZooKeeper 3\.8\.0 at .* can lose acknowledged changes/);
    expect(await openService({ endpoints, allowsDataLoss: true }).risk?.()).toBeUndefined();
  });

  test("closes the nodes that were created without a user once there is one", async () => {
    const options = { endpoints: ensemble.endpoints, prefix: newPrefix() };
    const open = openService(options);
    await open.createLog("a");
    const log = await open.openLog("a");
    await log.append(await log.head(), bytes("private"), lsn(2));
    const stranger = await Stranger.open(ensemble.endpoints[0] ?? "");
    onTestFinished(() => stranger.close());
    const batch = pathsOf(layoutOf(options.prefix), "a").batch(1);
    expect(await stranger.get(batch)).toBe("private");

    const own = await openService({ ...options, credentials: { user: "quipu", password: "secret" } }).openLog("a");
    expect(await own.read(1, 100)).toEqual([bytes("private")]);
    await expect(stranger.get(batch)).rejects.toMatchObject({ name: "NO_AUTH" });
    await expect(stranger.children(options.prefix)).rejects.toMatchObject({ name: "NO_AUTH" });
  });

  test("is reached over TLS, if its certificate is trusted", async () => {
    const directory = (await testCertificates(root, "zookeeper")).directory("zookeeper");
    const [ca, cert, key] = ["ca.crt", "tls.crt", "tls.key"].map((name) => readFileSync(path.join(directory, name)));
    const front = createServer({ cert, key }, (socket) => {
      pipeline(socket, connect(ensemble.ports[0] ?? 0, "127.0.0.1"), socket, () => undefined);
    });
    await new Promise<void>((resolve) => front.listen(0, "127.0.0.1", resolve));
    onTestFinished(() => void front.close());
    const options = { endpoints: [`127.0.0.1:${(front.address() as AddressInfo).port}`], prefix: newPrefix() };
    const service = openService({ ...options, tls: () => ({ ca }) });
    await service.createLog("a");
    expect(await service.risk?.()).toContain("3.8.0");
    await expect(openService({ ...options, tls: () => ({}), timeoutMs: 300 }).listLogs()).rejects.toThrow(
      "certificate",
    );
  });
});
