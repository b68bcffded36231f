/** A running node finds damage in its log, its metadata file and its published checkpoints, and repairs it from memory. */
import type { QuipuError } from "@quipu/core";
import { DatastoreCluster, TestCluster, type TestHost } from "@quipu/simulator/testing";
import { RecordingCaller } from "@quipu/shard/testing";
import { describe, expect, test } from "vitest";
import { MustRejoin } from "../src/datastore/membership.ts";
import { publishedOf } from "../src/topology/publishing.ts";

/** Makes the hosts scrub every two seconds, because a simulated minute takes long. */
function scrubOften({ hosts }: TestCluster): void {
  for (const { store } of hosts) store.scrubber.intervalMsFor = () => 2_000;
}

async function restartAll(cluster: TestCluster): Promise<void> {
  const members = cluster.hosts.map(({ up }) => up.member);
  expect(cluster.hosts.flatMap(({ fatal }) => fatal)).toEqual([]);
  for (const { number } of cluster.hosts) cluster.crash(number);
  await cluster.startAll();
  expect(cluster.hosts.map(({ up }) => up.member)).toEqual(members);
}

function isRepaired({ store }: TestHost): boolean {
  return store.scrubber.filesRepaired > 0 && store.scrubber.otherDamaged === 0;
}

describe("with an own log", () => {
  test.each([
    ["a single server", 1, "local"],
    ["three nodes", 3, "raft"],
  ] as const)("%s can start after damage to frames, unused space and the metadata", async (_, nodes, initialEngine) => {
    const warnings: string[] = [];
    const cluster = new TestCluster(nodes, { initialEngine, onGivenUp: ({ message }) => warnings.push(message) });
    scrubOften(cluster);
    await cluster.startAll();
    for (let i = 0; i < 5; i++) await cluster.add(1, "k");
    for (const { disk, number } of cluster.hosts) {
      disk.flipBit("wal/wal-000000000001", 8 * (512 * number + 60));
      disk.flipBit("wal/wal-000000000002", 8 * 100_000 * number - 8 * 50_000);
      disk.flipBit("metadata/metadata", 100 * number);
    }
    await cluster.until(() => cluster.hosts.every(({ store }) => store.scrubber.filesRepaired >= 3));
    expect(cluster.hosts.every(isRepaired)).toBe(true);
    for (const text of ["000001 at offset", "unused space is not zero", "metadata/metadata"])
      expect(warnings).toContainEqual(expect.stringContaining(text));
    await restartAll(cluster);
    expect(await cluster.add(1, "k")).toBe("1:6");
  });

  test("a damaged segment that cannot be trimmed without other nodes is reported until they are started", async () => {
    const warnings: string[] = [];
    const onGivenUp = ({ message }: QuipuError): number => warnings.push(message);
    const cluster = new TestCluster(3, { onGivenUp, settings: { raft: { rewriteBytesMax: 1_000 } } });
    scrubOften(cluster);
    await cluster.startAll();
    const host = cluster.host(1);
    for (let i = 0; i < 10; i++) await cluster.add(1, "k".repeat(300));
    for (const away of [2, 3]) cluster.crash(away);
    host.disk.flipBit("wal/wal-000000000001", 8 * 600);
    await cluster.run(12_000);
    expect(host.store.scrubber.otherDamaged).toBe(1);
    expect(warnings.at(-1)).toContain("start the nodes that are down");
    for (const away of [2, 3]) void cluster.start(away);
    await cluster.until(() => isRepaired(host));
    await restartAll(cluster);
  });
});

describe("in a datastore", () => {
  async function addOnce(cluster: DatastoreCluster, host: number, text: string): Promise<string | undefined> {
    const [caller, id] = [new RecordingCaller(), Buffer.from(text)];
    const add = { type: "add", database: 0, key: Buffer.from("k"), delta: 1 } as const;
    const command = { type: "once", id, retentionMs: 3_600_000, bornAtMs: null, command: add } as const;
    cluster.host(host).up.handler.submit(caller, 1, { type: "write", command });
    await cluster.until(() => caller.replies.length > 0);
    return caller.replies[0];
  }

  /** Starts the nodes, which store the idempotency keys "first-id" and "second-id" in two files, and publish them. */
  async function clusterOf(...hosts: readonly number[]): Promise<DatastoreCluster> {
    const settings = { checkpoints: { intervalMs: 500 }, publisher: { logRecordsMin: 1, checkIntervalMs: 100 } };
    const cluster = new DatastoreCluster(3, { settings });
    scrubOften(cluster);
    await cluster.startEach(...hosts);
    for (const id of ["first-id", "second-id"]) {
      await addOnce(cluster, 1, id);
      await cluster.run(1_500);
    }
    return cluster;
  }

  function flip({ disk }: TestHost, text: string): void {
    for (const path of disk.paths()) {
      const at = Buffer.from(disk.bytes(path)).indexOf(text);
      if (at >= 0) disk.flipBit(path, 8 * at);
    }
  }

  function damageBlobs({ datastore: { blobs } }: DatastoreCluster, text: string): void {
    for (const [name, bytes] of blobs) {
      const at = Buffer.from(bytes).indexOf(text);
      if (at >= 0) blobs.set(name, bytes.with(at, 0));
    }
  }

  test("damage on both replicas and in the published checkpoints, in different places, loses nothing", async () => {
    const cluster = await clusterOf(1, 2);
    const newest = (): number | undefined =>
      publishedOf(cluster.host(1).up.topology?.state ?? expect.unreachable(), 0).checkpoints.at(-1)?.upload;
    const before = newest();
    flip(cluster.host(1), "first-id");
    flip(cluster.host(2), "second-id");
    damageBlobs(cluster, "first-id");
    await cluster.until(() => newest() !== before && [1, 2].every((host) => isRepaired(cluster.host(host))));
    cluster.allFine();
    cluster.lose(1, 2);
    await cluster.startEach(3);
    expect([await addOnce(cluster, 3, "first-id"), await addOnce(cluster, 3, "second-id")]).toEqual(["1:1", "1:2"]);
  });

  test("the only node gives up its damaged copy only if the published one is intact", async () => {
    const cluster = await clusterOf(1);
    const sound = new Map(cluster.datastore.blobs);
    damageBlobs(cluster, "first-id");
    flip(cluster.host(1), "second-id");
    await cluster.run(6_000);
    cluster.allFine();
    expect(await addOnce(cluster, 1, "first-id")).toBe("1:1");
    for (const [name, bytes] of sound) cluster.datastore.blobs.set(name, bytes);
    await cluster.until(() => cluster.host(1).fatal.length > 0);
    expect(cluster.host(1).fatal).toEqual([expect.any(MustRejoin)]);
  });
});
