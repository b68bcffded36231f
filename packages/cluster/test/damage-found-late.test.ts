/** Damage that is found late: in a log whose checksums are correct, and in the log start in the store. */
import { SeededRandom } from "@quipu/core";
import { type GroupWrite, WriteAheadLog } from "@quipu/log";
import { groupStateBytesMax } from "@quipu/protocol";
import { TestCluster, type TestHost } from "@quipu/simulator/testing";
import type { Manifest } from "@quipu/store";
import { expect, test } from "vitest";
import { clusterWalDirectory } from "../src/mod.ts";

const limits = {
  segmentBytes: 256 * 1024,
  frameBytesMax: 64 * 1024,
  groupsMax: 8,
  hardStateBytesMax: groupStateBytesMax,
};

/** Writes bytes with correct checksums, so that the write-ahead log accepts them. */
async function write(cluster: TestCluster, host: TestHost, content: GroupWrite): Promise<void> {
  const wal = await WriteAheadLog.open({
    disk: host.disk,
    directory: clusterWalDirectory,
    clock: cluster.clock,
    random: new SeededRandom(1),
    limits,
    onFatal: (error) => host.fatal.push(error),
  });
  const [group] = wal.groups();
  let isDone = false;
  wal.write(group ?? 0, content, () => (isDone = true));
  await cluster.until(() => isDone);
  await wal.close();
}

test.each([
  ["state", { hardState: Uint8Array.of(1, 255, 2, 3) }],
  ["entry", { records: [Uint8Array.of(255, 255)] }],
] as const)(
  "a log whose %s does not decode is set aside, and its node rejoins as another member",
  async (_, content) => {
    const cluster = new TestCluster(3);
    await cluster.startAll();
    for (let i = 0; i < 5; i++) await cluster.add(1, `key ${i}`);
    const host = cluster.host(3);
    const { member } = host.up;
    cluster.crash(3);
    await write(cluster, host, content);
    void cluster.start(3);
    await cluster.until(() => host.up.isServing);
    expect(host.up.member).not.toBe(member);
    expect(host.up.status.damage).toMatch(/cannot be decoded/);
    expect((await host.disk.list(".")).filter((name) => name.includes("damaged"))).toHaveLength(1);
    expect(await cluster.add(3, "key 1")).toBe("1:2");
    expect(new Set(await cluster.hashes()).size).toBe(1);
    // It keeps its identity.
    const another = host.up.member;
    cluster.crash(3);
    void cluster.start(3);
    await cluster.until(() => host.up.isServing);
    expect(host.up.member).toBe(another);
    expect(cluster.hosts.flatMap(({ fatal }) => fatal)).toEqual([]);
  },
);

test("a store with an undecodable log start is replaced from another node", async () => {
  const cluster = new TestCluster(3);
  await cluster.startAll();
  for (let i = 0; i < 5; i++) await cluster.add(1, `key ${i}`);
  for (const { up } of cluster.hosts) {
    let isWritten = false;
    void up.checkpoint().then(() => (isWritten = true));
    await cluster.until(() => isWritten);
  }
  const host = cluster.host(3);
  const { member } = host.up;
  cluster.crash(3);
  const logStart = { member, isOwn: false, bytes: Uint8Array.of(2, 255) };
  await host.store.update(0, (present) => ({ ...(present as Manifest), logStart }));
  void cluster.start(3);
  await cluster.until(() => host.up.isServing);
  expect(host.up.shard.status.storesRejected).toBe(1);
  expect(await cluster.add(3, "key 1")).toBe("1:2");
  expect(new Set(await cluster.hashes()).size).toBe(1);
  expect(cluster.hosts.flatMap(({ fatal }) => fatal)).toEqual([]);
});
