/** Complete nodes: bootstrap, restarts, snapshots, lost and damaged disks. */
import { nodeOf } from "@quipu/consensus";
import { SeededRandom } from "@quipu/core";
import { stride } from "@quipu/processes/testing";
import { RecordingCaller } from "@quipu/shard/testing";
import { TestCluster } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";

const allFine = (cluster: TestCluster): void => {
  for (const { fatal } of cluster.hosts) expect(fatal).toEqual([]);
};

/** The log keeps nothing for followers that lag, and snapshots have many chunks. */
const settings = {
  raft: { followerPinBytesMax: 0 },
  snapshots: { chunkBytes: 64, windowChunks: 3, chunkTimeoutMs: 100, peerTimeoutMs: 1_000 },
  checkpoints: { intervalMs: 60_000 },
};

const addMany = async (cluster: TestCluster, number: number, count: number): Promise<void> => {
  for (let i = 0; i < count; i++) await cluster.add(number, `key ${i}`);
};

/** Waits until everything that a majority has in its state stores is trimmed from all logs. */
const trimAll = async (cluster: TestCluster, numbers: readonly number[]): Promise<void> => {
  for (const number of numbers) await cluster.host(number).up.checkpoint();
  await cluster.run(3_000);
};

describe("a cluster of three", () => {
  test("is bootstrapped, serves on every node, and has the same state everywhere", async () => {
    const cluster = new TestCluster(3);
    await cluster.startAll();
    expect(await cluster.add(1, "a")).toBe("1:1");
    expect(await cluster.add(2, "a")).toBe("1:2");
    expect(await cluster.add(3, "a")).toBe("1:3");
    for (const number of [1, 2, 3]) expect(await cluster.read(number, "a")).toBe("1:3");
    expect(new Set(await cluster.hashes()).size).toBe(1);
    allFine(cluster);
  });

  test("a node that has stopped reports no leader, so a late status doesn't throw", async () => {
    const cluster = new TestCluster(3);
    await cluster.startAll();
    const node = cluster.host(1).up;
    await cluster.stop(1);
    expect(node.leadershipOf(0).leader).toBeUndefined();
  });

  test("survives a power failure of all nodes; each node then writes with a new incarnation", async () => {
    const cluster = new TestCluster(3);
    await cluster.startAll();
    await addMany(cluster, 1, 5);
    for (const { number } of cluster.hosts) cluster.crash(number);
    await cluster.startAll();
    expect(await cluster.read(2, "key 4")).toBe("1:1");
    expect(cluster.host(1).up.status.identity).toMatchObject({ generation: 0, incarnation: 2, state: "member" });
    expect(await cluster.add(1, "key 4")).toBe("1:2");
    expect(new Set(await cluster.hashes()).size).toBe(1);
    allFine(cluster);
  });

  test("a node starts only if its cluster has a quorum, and can be stopped while it waits", async () => {
    const cluster = new TestCluster(3);
    const started = expect(cluster.start(1)).rejects.toMatchObject({ code: "SHUTTING_DOWN" });
    await cluster.run(5_000);
    expect(cluster.host(1).up.isServing).toBe(false);
    await cluster.stop(1);
    await started;
    await cluster.startAll();
    expect(await cluster.add(1, "a")).toBe("1:1");
    allFine(cluster);
  });

  test("a graceful stop answers all requests and leaves a checkpoint", async () => {
    const cluster = new TestCluster(3);
    await cluster.startAll();
    await addMany(cluster, 2, 3);
    await cluster.stop(2);
    void cluster.start(2);
    await cluster.until(() => cluster.host(2).up.isServing);
    expect(await cluster.read(2, "key 2")).toBe("1:1");
    allFine(cluster);
  });
});

describe("a node that lacks a part of the log", () => {
  test("fetches the state although chunks are lost, repeated and late", async () => {
    const cluster = new TestCluster(3, { settings });
    await cluster.startAll();
    cluster.crash(3);
    await addMany(cluster, 1, 60);
    await trimAll(cluster, [1, 2]);
    let frames = 0;
    cluster.passes = (_, to) => to !== 3 || ++frames % 3 !== 0;
    void cluster.start(3);
    await cluster.until(() => cluster.host(3).up.isServing);
    const { shard } = cluster.host(3).up.status;
    expect(shard?.snapshotsInstalled).toBe(1);
    expect(shard?.fetching.repeats).toBeGreaterThan(0);
    cluster.passes = () => true;
    await cluster.add(3, "key 1");
    expect(await cluster.read(3, "key 1")).toBe("1:2");
    expect(new Set(await cluster.hashes()).size).toBe(1);
    // A restart finds the installed state.
    cluster.crash(3);
    void cluster.start(3);
    await cluster.until(() => cluster.host(3).up.isServing);
    expect(cluster.host(3).up.shard.status.snapshotsInstalled).toBe(0);
    expect(new Set(await cluster.hashes()).size).toBe(1);
    allFine(cluster);
  });

  test("fetches it while it runs: callers get definite errors, and are served again afterwards", async () => {
    const cluster = new TestCluster(3, { settings });
    await cluster.startAll();
    await cluster.until(() => cluster.leader > 0);
    const behind = cluster.leader === 3 ? 2 : 3;
    const others = [1, 2, 3].filter((number) => number !== behind);
    cluster.host(behind).isCut = true;
    await addMany(cluster, others[0] as number, 40);
    await trimAll(cluster, others);
    const before = cluster.host(behind).up.shard.status;
    expect(before.phase).toBe("serving");
    cluster.host(behind).isCut = false;
    await cluster.until(
      () => cluster.host(behind).up.shard.status.incarnations === 2 && cluster.host(behind).up.isServing,
    );
    const after = cluster.host(behind).up.shard.status;
    expect(after.snapshotsInstalled).toBe(1);
    expect(after.identity?.incarnation).toBe((before.identity?.incarnation ?? 0) + 1);
    expect(await cluster.add(behind, "key 1")).toBe("1:2");
    expect(new Set(await cluster.hashes()).size).toBe(1);
    allFine(cluster);
  });

  test("continues with another node if the first one dies", async () => {
    const cluster = new TestCluster(3, { settings });
    await cluster.startAll();
    cluster.crash(3);
    await addMany(cluster, 1, 60);
    await trimAll(cluster, [1, 2]);
    const source = cluster.leader;
    // The leader's snapshot chunks are lost after the first few; its other messages pass.
    let chunks = 0;
    cluster.passes = (from, to, frame) => from !== source || to !== 3 || frame.length < 100 || ++chunks < 4;
    void cluster.start(3);
    await cluster.until(() => cluster.host(3).up.isServing);
    expect(cluster.host(3).up.shard.status.fetching.peersLeft).toBeGreaterThan(0);
    cluster.passes = () => true;
    expect(new Set(await cluster.hashes()).size).toBe(1);
    allFine(cluster);
  });
});

test("two of three nodes start although one lacks data that only the other's store has", async () => {
  const cluster = new TestCluster(3, { settings });
  await cluster.startAll();
  cluster.crash(3);
  await addMany(cluster, 1, 30);
  await trimAll(cluster, [1, 2]);
  await addMany(cluster, 2, 5);
  // Only this node's log is trimmed that far; after a restart, no node knows yet that these entries are committed.
  await cluster.host(2).up.checkpoint();
  for (const number of [1, 2]) cluster.crash(number);
  for (const number of [2, 3]) void cluster.start(number);
  await cluster.until(() => cluster.host(2).up.isServing && cluster.host(3).up.isServing);
  expect(cluster.host(3).up.shard.status.snapshotsInstalled).toBe(1);
  expect(await cluster.add(3, "key 1")).toBe("1:3");
  expect(new Set(await cluster.hashes()).size).toBe(1);
  allFine(cluster);
});

test("a fetch that takes longer than the checkpoint interval succeeds under constant load", async () => {
  const quick = {
    checkpoints: { intervalMs: 300 },
    snapshots: { ...settings.snapshots, windowChunks: 1, peerTimeoutMs: 10_000 },
  };
  const cluster = new TestCluster(3, { settings: quick });
  await cluster.startAll();
  await addMany(cluster, 1, 60);
  cluster.crash(3);
  cluster.host(3).wipe();
  await cluster.run(3_000);
  // Half of the frames to the node are lost, so each chunk takes some 100 ms.
  const random = new SeededRandom(1);
  cluster.passes = (_, to) => to !== 3 || random.chance(1, 2);
  void cluster.start(3, true);
  const load = new RecordingCaller();
  let tag = 0;
  await cluster.until(() => {
    cluster.host(1).up.handler.submit(load, ++tag, {
      type: "add",
      database: 0,
      bytes: new TextEncoder().encode("busy"),
      start: 0,
      end: 4,
      delta: 1,
    });
    return cluster.host(3).node?.isServing === true;
  });
  const { shard } = cluster.host(3).up.status;
  expect(shard?.fetching.repeats).toBeGreaterThan(10);
  expect(shard?.snapshotsInstalled).toBeLessThanOrEqual(2);
  cluster.passes = () => true;
  await cluster.run(1_000);
  expect(new Set(await cluster.hashes()).size).toBe(1);
  // And the log is trimmed again afterwards.
  await cluster.run(70_000);
  const view = cluster.host(cluster.leader).up.logGroup?.inspect();
  expect((view?.last ?? 0) - (view?.start.index ?? 0)).toBeLessThan(10);
  allFine(cluster);
});

describe("a disk that is lost or damaged", () => {
  const rejoins = async (cluster: TestCluster, number: number): Promise<void> => {
    await cluster.until(() => cluster.host(number).up.isServing);
    const { status } = cluster.host(number).up;
    expect(status.identity.generation).not.toBe(0);
    expect(nodeOf(status.member)).toBe(number);
    // It replaces the old member, as a voter.
    await cluster.until(() => {
      const configuration = cluster.host(cluster.leader).up.logGroup?.inspect().configuration;
      return configuration?.voters.includes(status.member) === true && configuration.outgoing.length === 0;
    });
    expect(cluster.host(cluster.leader).up.logGroup?.inspect().configuration.voters).toHaveLength(3);
    expect(new Set(await cluster.hashes()).size).toBe(1);
    allFine(cluster);
  };

  for (const isTrimmed of [false, true]) {
    test(`an empty disk joins under a new generation, ${isTrimmed ? "by a snapshot" : "by the log"}`, async () => {
      const cluster = new TestCluster(3, { settings });
      await cluster.startAll();
      await addMany(cluster, 1, 10);
      cluster.crash(2);
      cluster.host(2).wipe();
      if (isTrimmed) await trimAll(cluster, [1, 3]);
      void cluster.start(2, true);
      await rejoins(cluster, 2);
      expect(cluster.host(2).up.shard.status.snapshotsInstalled).toBe(isTrimmed ? 1 : 0);
      expect(await cluster.add(2, "key 1")).toBe("1:2");
      // It keeps this identity.
      const { generation } = cluster.host(2).up.status.identity;
      cluster.crash(2);
      void cluster.start(2, true);
      await rejoins(cluster, 2);
      expect(cluster.host(2).up.status.identity.generation).toBe(generation);
      expect(cluster.host(2).up.status.damage).toBeUndefined();
    });
  }

  test("a write-ahead log with a flipped bit is set aside, and the state store is kept", async () => {
    const cluster = new TestCluster(3, { settings });
    await cluster.startAll();
    await addMany(cluster, 1, 10);
    await trimAll(cluster, [1, 2, 3]);
    await addMany(cluster, 1, 10);
    cluster.crash(2);
    const { disk } = cluster.host(2);
    const path = disk.paths().find((name) => name.startsWith("wal/") && disk.bytes(name).some((byte) => byte !== 0));
    disk.flipBit(path as string, 8 * 200);
    void cluster.start(2);
    await rejoins(cluster, 2);
    expect(cluster.host(2).up.status.damage).toContain("wal/");
    expect(disk.paths().some((name) => name.startsWith("wal.damaged-"))).toBe(true);
  });

  test("a bad bit in each small file of every node, in different places, costs nothing", async () => {
    const cluster = new TestCluster(3, { settings });
    await cluster.startAll();
    await addMany(cluster, 1, 5);
    for (const { up } of cluster.hosts) await cluster.result(up.checkpoint());
    await addMany(cluster, 1, 5);
    for (const { number } of cluster.hosts) cluster.crash(number);
    for (const { disk, number } of cluster.hosts) {
      // Segments and state files are repaired from other nodes. A new kind of file makes this test fail.
      const small = disk.paths().filter((path) => !/^(wal\/wal-\d+|store\/[\da-f]+)$/.test(path));
      expect(small.toSorted()).toEqual(["metadata/metadata", "store/shard-0", "wal/wal-synced"]);
      for (const path of small) disk.flipBit(path, 8 * 5 * number + (number === 2 ? 4 * disk.bytes(path).length : 0));
    }
    await cluster.startAll();
    expect(await cluster.add(2, "key 0")).toBe("1:3");
    for (const { up } of cluster.hosts)
      expect(up.status).toMatchObject({ damage: undefined, identity: { generation: 0 } });
  });

  test("a flipped bit in both copies of the metadata makes the node lose its identity", async () => {
    const cluster = new TestCluster(3, { settings });
    await cluster.startAll();
    await addMany(cluster, 1, 5);
    cluster.crash(2);
    for (const copy of [0, 4096]) cluster.host(2).disk.flipBit("metadata/metadata", 8 * (copy + 20));
    void cluster.start(2);
    await rejoins(cluster, 2);
    expect(cluster.host(2).up.status.damage).toContain("metadata/metadata");
  });

  test("a missing log, or missing metadata, counts as damage", async () => {
    for (const lost of ["wal/", "metadata/"]) {
      const cluster = new TestCluster(3, { settings });
      await cluster.startAll();
      await addMany(cluster, 1, 5);
      cluster.crash(2);
      const { disk } = cluster.host(2);
      for (const path of disk.paths().filter((name) => name.startsWith(lost))) await disk.remove(path);
      void cluster.start(2);
      await rejoins(cluster, 2);
      expect(cluster.host(2).up.status.damage).toBeDefined();
    }
  });

  test("the power may fail at any disk operation while a node becomes a new member", async () => {
    for (let survives = 1, isOver = false; !isOver; survives += 2 * stride()) {
      const cluster = new TestCluster(3, { settings });
      await cluster.startAll();
      await addMany(cluster, 1, 2);
      cluster.crash(2);
      const { disk } = cluster.host(2);
      const path = disk.paths().find((name) => name.startsWith("wal/") && disk.bytes(name).some((byte) => byte !== 0));
      disk.flipBit(path as string, 8 * 200);
      let operations = 0;
      let isPowered = true;
      disk.fault = () => {
        operations += 1;
        if (operations > survives && isPowered) {
          isPowered = false;
          cluster.crash(2);
        }
        return undefined;
      };
      void cluster.start(2);
      await cluster.until(() => !isPowered || cluster.host(2).node?.isServing === true);
      isOver = isPowered;
      cluster.host(2).disk.fault = undefined;
      if (!isPowered) void cluster.start(2);
      await rejoins(cluster, 2);
    }
  });

  test("an undecodable state store is replaced from another node", async () => {
    const cluster = new TestCluster(3, { settings });
    await cluster.startAll();
    await addMany(cluster, 1, 10);
    await trimAll(cluster, [1, 2, 3]);
    cluster.crash(2);
    for (const copy of [0, 4096])
      cluster.host(2).disk.overwrite("store/shard-0", copy, new TextEncoder().encode("what is this"));
    void cluster.start(2);
    await cluster.until(() => cluster.host(2).up.isServing);
    expect(cluster.host(2).up.status).toMatchObject({ damage: undefined, identity: { generation: 0 } });
    expect(cluster.host(2).up.shard.status).toMatchObject({ storesRejected: 1, snapshotsInstalled: 1 });
    expect(new Set(await cluster.hashes()).size).toBe(1);
    allFine(cluster);
  });

  test("a directory of another node or cluster is refused", async () => {
    const cluster = new TestCluster(3);
    await cluster.startAll();
    cluster.crash(2);
    await expect(cluster.start(2, false, { node: 3 })).rejects.toMatchObject({ code: "INVALID_CONFIGURATION" });
    await expect(cluster.start(2, false, { cluster: 8 })).rejects.toMatchObject({ code: "INVALID_CONFIGURATION" });
  });
});

describe("the power fails while a node becomes a member", () => {
  for (const joins of [false, true]) {
    test(`${joins ? "joining" : "bootstrap"}: at whatever operation of the disk, the next start goes on or begins anew`, async () => {
      const generations = new Set<number>();
      for (let survives = 1, isOver = false; !isOver; survives += stride()) {
        const cluster = new TestCluster(3, { settings });
        for (const number of [1, 3]) void cluster.start(number);
        await cluster.until(() => cluster.host(1).up.isServing && cluster.host(3).up.isServing);
        let operations = 0;
        let isPowered = true;
        cluster.host(2).disk.fault = () => {
          operations += 1;
          // From now on no operation completes: the process hangs until it crashes.
          if (operations > survives && isPowered) {
            isPowered = false;
            cluster.crash(2);
          }
          return undefined;
        };
        void cluster.start(2, joins);
        await cluster.until(() => !isPowered || cluster.host(2).node?.isServing === true);
        isOver = isPowered;
        cluster.host(2).disk.fault = undefined;
        if (!isPowered) void cluster.start(2, joins);
        await cluster.until(() => cluster.host(2).node?.isServing === true);
        const { identity } = cluster.host(2).up.status;
        generations.add(identity.generation);
        if (!joins) expect(identity.generation).toBe(0);
        expect(await cluster.add(2, "a")).toBe("1:1");
        expect(new Set(await cluster.hashes()).size).toBe(1);
        allFine(cluster);
      }
      expect(generations.has(0)).toBe(!joins);
    });
  }
});
