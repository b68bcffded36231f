/** The archive has every record, even if a shard moves to a node that starts from a snapshot. */
import { QuipuError } from "@quipu/core";
import { OperatedCluster, PlacedCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import { MemoryLocation, sourceOf } from "./memory-backup.ts";

async function archivedCluster(initialEngine: string): Promise<[PlacedCluster, MemoryLocation]> {
  const cluster = new PlacedCluster(3, { shards: 2, initialEngine, isArchived: () => true });
  await cluster.startAll();
  const location = new MemoryLocation();
  for (const { number, up } of cluster.hosts)
    sourceOf(cluster, number, (shard) => up.leads(shard)).archive(location.of(number));
  await cluster.place(1, [1]);
  await cluster.untilMoved(1, [1]);
  return [cluster, location];
}

function expectWhole(cluster: PlacedCluster, location: MemoryLocation, node: number): void {
  const end = cluster.host(node).up.openShards?.of(1).machine.appliedLsn;
  expect(location.rangesOf(1)).toEqual([{ after: 0, end }]);
  expect(location.gaps).toBe(0);
  expect(location.failures.filter((error) => !(error instanceof QuipuError))).toEqual([]);
}

test.each(["raft", "multi-paxos"])("a shard on %s moves to a node that had no replica, twice", async (engine) => {
  const [cluster, location] = await archivedCluster(engine);
  for (const node of [2, 3]) {
    await cluster.count(1, cluster.keyOf(1));
    await cluster.place(1, [node]);
    await cluster.untilMoved(1, [node]);
    await cluster.count(1, cluster.keyOf(1));
  }
  await cluster.run(11_000);
  expectWhole(cluster, location, 3);
});

test("after a recovery, the archive keeps the lost changes, reports a gap, and goes on with the new log", async () => {
  const cluster = new OperatedCluster(5, { isArchived: () => true });
  await cluster.startAll();
  const [location, times] = [new MemoryLocation(), { intervalMs: 500, gapMs: 2_000, handOverMs: 2_000 }];
  for (const { number, up } of cluster.hosts)
    sourceOf(cluster, number, (shard) => up.leads(shard)).archive({ ...location.of(number), times });
  await cluster.place(1, [4, 5, 3]);
  await cluster.untilMoved(1, [3, 4, 5]);
  await cluster.elect(1, 4);
  cluster.holdFrames({ log: 1, to: 3 });
  await cluster.count(4, cluster.keyOf(1));
  await cluster.run(1_000);
  const lostEnd = cluster.host(4).up.openShards?.of(1).machine.appliedLsn;
  for (const node of [4, 5]) cluster.crash(node);
  await cluster.run(3_000);
  expect(await cluster.operate(1, { type: "recoverShard", shard: 1, skip: 0, acceptDataLoss: true })).toContain(
    "on n3",
  );
  await cluster.until(() => location.gaps === 1);
  expect(await cluster.count(1, cluster.keyOf(1))).toBe("1:1");
  await cluster.run(1_000);
  expect(location.rangesOf(1)).toEqual([
    { after: 0, end: lostEnd },
    { after: cluster.placement(1).recoveredAt, end: cluster.host(3).up.openShards?.of(1).machine.appliedLsn },
  ]);
  expect(location.failures.filter((error) => String(error).includes("rolled back"))).toEqual([]);
});

test("the old replica stays while the location is away", async () => {
  const [cluster, location] = await archivedCluster("raft");
  location.isAway = true;
  await cluster.count(1, cluster.keyOf(1));
  await cluster.place(1, [2]);
  await cluster.run(10_000);
  expect(cluster.remains(1)).toEqual([1, 2]);
  location.isAway = false;
  await cluster.untilMoved(1, [2]);
  await cluster.run(6_000);
  expectWhole(cluster, location, 2);
});

test("a move ends in spite of a location that stays away, and the gap is reported when it is back", async () => {
  const cluster = new PlacedCluster(2, { shards: 2, isArchived: () => true });
  await cluster.startAll();
  const location = new MemoryLocation();
  const times = { intervalMs: 500, gapMs: 2_000, handOverMs: 2_000 };
  for (const { number, up } of cluster.hosts) {
    sourceOf(cluster, number, (shard) => up.leads(shard)).archive({ ...location.of(number), times });
  }
  await cluster.place(1, [1]);
  await cluster.untilMoved(1, [1]);
  location.isAway = true;
  await cluster.count(1, cluster.keyOf(1));
  await cluster.place(1, [2]);
  await cluster.untilMoved(1, [2]);
  location.isAway = false;
  await cluster.until(() => location.gaps === 1);
  await cluster.run(5_000);
  expect(location.gaps).toBe(1);
});

test.each(["stop", "crash"])(
  "after a %s, a node archives the log that a snapshot replaces at its start",
  async (end) => {
    const cluster = new PlacedCluster(5, { shards: 1, isArchived: () => true });
    await cluster.startAll();
    const location = new MemoryLocation();
    const times = { intervalMs: 500, gapMs: 5_000, handOverMs: 300_000 };
    const archive = (number) => {
      const { up } = cluster.host(number);
      return sourceOf(cluster, number, (shard) => up.leads(shard)).archive({ ...location.of(number), times });
    };
    const archivers = new Map([1, 2, 3, 4, 5].map((number) => [number, archive(number)]));
    const write = async () => {
      for (let count = 0; count < 5; count++) await cluster.count(2, "key");
      await cluster.run(4_000);
      for (const node of cluster.serving(0)) await cluster.result(cluster.host(node).up.checkpoint());
    };
    const halt = async (number, how) => {
      await cluster.result(archivers.get(number).close());
      await cluster[how](number);
    };
    const startFromSnapshot = async (number) => {
      await cluster.result(cluster.start(number));
      expect(cluster.host(number).up.shard.status.snapshotsInstalled).toBe(1);
      archivers.set(number, archive(number));
      await cluster.until(() => cluster.members(0, number).voters.length === 5);
      await cluster.run(1_000);
    };
    const replaceDisk = async (number) => {
      await halt(number, "crash");
      cluster.host(number).wipe();
      await startFromSnapshot(number);
    };
    await write();
    // Only node 1 keeps these records.
    location.isAway = true;
    await write();
    for (const number of [2, 3, 4, 5]) await replaceDisk(number);
    await halt(1, end);
    // Nodes 2 to 4 keep what follows. Node 5 does not, so as the leader it has to send node 1 a snapshot.
    await write();
    await replaceDisk(5);
    await cluster.elect(0, 5);
    await startFromSnapshot(1);
    location.isAway = false;
    await cluster.run(7_000);
    expect(location.rangesOf(0)).toEqual([{ after: 0, end: cluster.host(1).up.machine.appliedLsn }]);
    expect(location.gaps).toBe(0);
  },
);
