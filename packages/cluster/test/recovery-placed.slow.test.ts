/**
 * Recovery from a lost majority in a cluster with placed shards: no remaining node has all shards, but two together do.
 */
import { SeededRandom } from "@quipu/core";
import { RecordingCaller } from "@quipu/shard/testing";
import { announceSplit, PlacedCluster, TestCluster, type TestHost } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import { recoverCluster, type RecoveryReport, type SurvivingShard } from "../src/mod.ts";
import { registryOf } from "./leader-admin.ts";
import { register } from "./leader-admin.ts";

const wal = { segmentBytes: 512 * 1024, frameBytesMax: 64 * 1024, groupsMax: 24 };

/** Two replicas of each shard, and every node but the first lacks one of them. */
async function lostMajority(): Promise<{ readonly cluster: PlacedCluster; readonly keys: readonly string[] }> {
  const cluster = new PlacedCluster(5);
  await cluster.startAll();
  const keys = [0, 1, 2].map((shard) => cluster.keyOf(shard));
  for (const key of keys) for (let i = 0; i < 3; i++) await cluster.count(1, key);
  await cluster.place(1, [1, 4, 2]);
  await cluster.place(2, [2, 3, 5]);
  await cluster.untilMoved(1, [1, 2, 4]);
  await cluster.untilMoved(2, [2, 3, 5]);
  for (const key of keys) expect(await cluster.count(1, key)).toBe("1:4");
  await cluster.run(2_000);
  for (const { number } of cluster.hosts) cluster.crash(number);
  return { cluster, keys };
}

async function recover(
  cluster: TestCluster,
  { disk, store }: TestHost,
  isConfirmed: boolean,
  ...others: readonly TestHost[]
): Promise<RecoveryReport | string> {
  const onFatal = (error: unknown): never => {
    throw error;
  };
  const options = { disk, store, clock: cluster.clock, random: new SeededRandom(77), wal, isConfirmed, onFatal };
  let outcome: RecoveryReport | string | undefined;
  recoverCluster({ ...options, others }).then(
    (report) => (outcome = report),
    (error: unknown) => (outcome = String(error)),
  );
  await cluster.until(() => outcome !== undefined);
  return outcome ?? "";
}

/** Reads a key in the recovered state of a shard. Returns the error if the recovery has failed. */
function valueIn(report: RecoveryReport | string, shard: number, key: string): unknown {
  if (typeof report === "string") return report;
  return report.shards[shard]?.machine.read({ type: "get", database: 0, key: new TextEncoder().encode(key) });
}

/** Runs a recovery that fails as soon as it has replaced the state of the last shard. */
async function interruptRecovery(cluster: TestCluster, own: TestHost, other: TestHost): Promise<void> {
  const update = own.store.update.bind(own.store);
  own.store.update = async (...change) => {
    await update(...change);
    throw new Error("the power fails");
  };
  expect(await recover(cluster, own, true, other)).toContain("the power fails");
  own.store.update = update;
}

test("one node is not enough, and it says who has the rest; with another one, the new cluster has everything", async () => {
  const { cluster, keys } = await lostMajority();
  const [four, five] = [cluster.host(4), cluster.host(5)];
  expect(await recover(cluster, four, false)).toMatchObject({
    outcome: "would",
    elsewhere: [{ shard: 2, nodes: [2, 3, 5] }],
  });
  const lacks =
    "the data directory lacks shard 2 (on node 2, node 3, node 5). Add the data directory of a node that has it";
  expect(await recover(cluster, four, true)).toContain(lacks);
  expect(await recover(cluster, four, true, four)).toContain("a data directory is that of node 4");
  const report = await recover(cluster, four, true, five);
  expect(report).toMatchObject({ outcome: "recovered", node: 4, elsewhere: [] });
  const toCluster = (report as RecoveryReport).toCluster as number;

  const next = new PlacedCluster(5);
  next.host(4).disk = four.disk;
  void next.start(4, false, { cluster: toCluster });
  await next.until(() => next.host(4).node?.isServing === true);
  for (const key of keys) expect(await next.count(4, key)).toBe("1:5");
  for (const number of [1, 2]) void next.start(number, true, { cluster: toCluster });
  await next.until(() => [1, 2].every((number) => next.host(number).node?.isServing === true));
  for (const key of keys) expect(await next.count(1, key)).toBe("1:6");
  next.allFine();
});

test("the new cluster has the newest node registry of the survivors, and the planner's settings", async () => {
  const cluster = new PlacedCluster(3, { shards: 1 });
  await cluster.startAll();
  await cluster.add(1, "key");
  await cluster.run(1_000);
  cluster.crash(2);
  await cluster.run(5_000);
  const { nodes } = registryOf([1, 2, 3]);
  const inherited = { registry: { nodes, nextNode: 9 }, planning: { isPaused: true, autoscale: null }, replicas: 5 };
  await cluster.result(cluster.host(1).up.topology?.initialize(inherited));
  for (const number of [1, 3]) cluster.crash(number);
  const { toCluster } = (await recover(cluster, cluster.host(2), true, cluster.host(1))) as RecoveryReport;
  await cluster.result(cluster.start(2, false, { cluster: toCluster as number }));
  expect(cluster.host(2).up.topology?.inherited).toEqual(inherited);
});

test("a recovery keeps a change of the topology that the survivor has only in its log, and drops its old copy", async () => {
  const cluster = new PlacedCluster(3, { shards: 1 });
  await cluster.startAll();
  await cluster.add(1, "key");
  await cluster.run(3_000);
  const leader = cluster.host(cluster.leader);
  const [survivor, other] = cluster.hosts.filter((host) => host !== leader) as [TestHost, TestHost];
  cluster.crash(other.number);
  const lastOf = (): number | undefined => survivor.node?.metadataGroup?.inspect().last;
  const last = lastOf();
  // The survivor acknowledges the change, and never hears that it is committed.
  cluster.passes = (_from, to) => to !== survivor.number || lastOf() === last;
  await cluster.result(leader.up.topology?.setReplicas(5));
  for (const { number } of [leader, survivor]) cluster.crash(number);
  const { toCluster } = (await recover(cluster, survivor, true)) as RecoveryReport;
  await cluster.result(cluster.start(survivor.number, false, { cluster: toCluster as number }));
  expect.soft(survivor.up.topology?.replicas).toBe(5);
  expect(new TextDecoder().decode(survivor.disk.durable("metadata/metadata")).match(/cluster-metadata/g)).toHaveLength(
    1,
  );
});

test("the topology of a later leader wins over the longer log of a deposed one", async () => {
  const cluster = new PlacedCluster(3, { shards: 1 });
  await cluster.startAll();
  await register(cluster);
  await cluster.add(1, "key");
  await cluster.run(2_000);
  const deposed = cluster.host(cluster.leader);
  const other = cluster.hosts.find((host) => host !== deposed) as TestHost;
  deposed.isCut = true;
  for (const key of "abcde") deposed.up.metadata?.compareAndSet(key, 0, Uint8Array.of(1)).catch(() => undefined);
  await cluster.run(3_000);
  await cluster.result(other.up.topology?.setReplicas(5));
  for (const { number } of cluster.hosts) cluster.crash(number);
  expect(await recover(cluster, other, false, deposed)).toMatchObject({ inherited: { replicas: 5 } });
  expect(await recover(cluster, deposed, false, other)).toMatchObject({ inherited: { replicas: 5 } });
});

test("a recovery that fails while it replaces a shard by the newer copy of another node can be repeated", async () => {
  const cluster = new PlacedCluster(3, { shards: 1 });
  await cluster.startAll();
  const key = cluster.keyOf(0);
  await cluster.count(3, key);
  cluster.crash(3);
  await cluster.run(3_000);
  expect(await cluster.count(1, key)).toBe("1:2");
  await cluster.run(500);
  for (const number of [1, 2]) cluster.crash(number);
  const [behind, ahead] = [cluster.host(3), cluster.host(1)];
  await interruptRecovery(cluster, behind, ahead);
  expect(await recover(cluster, behind, true)).toContain("lacks shard 0 (on node 1, node 2)");
  expect(await recover(cluster, behind, true, ahead)).toMatchObject({
    outcome: "recovered",
    shards: [{ isOwn: false }],
  });
});

test("a recovery can be repeated if shard 0 has no slots", async () => {
  const cluster = new PlacedCluster(3, { shards: 1 });
  await cluster.startAll();
  const key = cluster.keyOf(0);
  const [ahead, behind] = [cluster.host(1), cluster.host(3)];
  await cluster.result(announceSplit(ahead.up, 0, ahead.up.shards.map.slotsOf(0)));
  await cluster.run(5_000);
  cluster.crash(3);
  await cluster.run(3_000);
  expect(await cluster.count(1, key)).toBe("1:1");
  await cluster.run(500);
  for (const number of [1, 2]) cluster.crash(number);
  await interruptRecovery(cluster, behind, ahead);
  expect(await recover(cluster, behind, true, ahead)).toMatchObject({
    outcome: "recovered",
    shards: [{ shard: 0 }, { shard: 1 }],
  });
});

test("a recovery can be repeated after it has replaced the only copy of a moving shard that was known to be complete", async () => {
  const cluster = new PlacedCluster(7, { shards: 2 });
  await cluster.startAll();
  const key = cluster.keyOf(1);
  await cluster.place(1, [1, 2, 3, 4, 5]);
  await cluster.untilMoved(1, [1, 2, 3, 4, 5]);
  await cluster.count(1, key);
  // The move from node 5 to node 6 never ends.
  cluster.crash(6);
  await cluster.run(3_000);
  await cluster.place(1, [1, 2, 3, 4, 6]);
  await cluster.run(2_000);
  for (const number of [4, 5]) {
    cluster.crash(number);
    await cluster.run(3_000);
    await cluster.count(1, key);
    await cluster.run(500);
  }
  for (const number of [1, 2, 3, 7]) cluster.crash(number);
  const [leaving, behind, ahead] = [cluster.host(5), cluster.host(4), cluster.host(1)];
  const hashOf = (report: RecoveryReport | string): string | undefined =>
    typeof report === "string" ? report : report.shards[1]?.machine.stateHash();
  const planned = hashOf(await recover(cluster, leaving, false, ahead));
  await interruptRecovery(cluster, leaving, ahead);
  expect(await recover(cluster, leaving, true, behind)).toContain("lacks shard 1");
  expect(hashOf(await recover(cluster, leaving, true, ahead))).toBe(planned);
});

test("a recovery takes the newest copy of a shard, although the move that brought it there has not ended", async () => {
  const cluster = new PlacedCluster(5, { shards: 2 });
  await cluster.startAll();
  const key = cluster.keyOf(1);
  await cluster.place(1, [1, 2, 3]);
  await cluster.untilMoved(1, [1, 2, 3]);
  // The move from node 3 to nodes 4 and 5 never ends.
  cluster.crash(5);
  await cluster.run(3_000);
  await cluster.place(1, [1, 2, 4, 5]);
  await cluster.until(() => cluster.serving(1).includes(4));
  await cluster.run(500);
  cluster.crash(3);
  await cluster.run(3_000);
  expect(await cluster.count(4, key)).toBe("1:1");
  expect(cluster.placement(1).phase).toBe("copying");
  for (const number of [1, 2, 4]) cluster.crash(number);
  expect(valueIn(await recover(cluster, cluster.host(3), false), 1, key)).toEqual({ type: "nil" });
  const report = await recover(cluster, cluster.host(3), false, cluster.host(4));
  expect(valueIn(report, 1, key)).toEqual({ type: "integer", value: 1 });
});

test("a recovery stops where the node lacks the end of a segment, although it has records of the next one", async () => {
  const cluster = new PlacedCluster(3, { shards: 1 });
  await cluster.startAll();
  await cluster.add(1, "before");
  const writer = cluster.leader;
  const behind = cluster.host((writer % 3) + 1);
  await cluster.run(200);
  const old = behind.up.logGroup;
  cluster.holdFrames({ group: old?.group ?? 0, to: behind.number });
  await cluster.add(writer, "missed");
  await cluster.result(cluster.host(writer).up.log.reconfigure("raft"));
  // The record of another node does not depend on the number of the missed one.
  const other = (behind.number % 3) + 1;
  await cluster.add(other, "after");
  await cluster.run(200);
  expect(behind.up.logGroup).not.toBe(old);
  expect(behind.up.logGroup?.inspect().last).toBe(cluster.host(other).up.logGroup?.inspect().last);
  for (const { number } of cluster.hosts) cluster.crash(number);
  const report = await recover(cluster, behind, false);
  expect(["before", "missed", "after"].map((key) => valueIn(report, 0, key))).toEqual([
    { type: "integer", value: 1 },
    { type: "nil" },
    { type: "nil" },
  ]);
});

test.each(["raft", "multi-paxos"])(
  "on %s, an acknowledged change beats the longer log of a deposed leader",
  async (initialEngine) => {
    const cluster = new TestCluster(3, { initialEngine, settings: { replica: { recordsInFlightMax: 8 } } });
    await cluster.startAll();
    await cluster.until(() => cluster.leader > 0);
    const deposed = cluster.host(cluster.leader);
    const other = cluster.host((deposed.number % 3) + 1);
    await cluster.add(deposed.number, "k");
    deposed.isCut = true;
    for (let i = 0; i < 8; i++) {
      const add = { type: "add", database: 0, bytes: Uint8Array.of(120), start: 0, end: 1, delta: 1 } as const;
      deposed.up.handler.submit(new RecordingCaller(), 1, add);
      await cluster.run(10);
    }
    cluster.crash(deposed.number);
    await cluster.run(3_000);
    await cluster.add(other.number, "k");
    await cluster.run(100);
    const acknowledged = other.up.machine.stateHash();
    for (const host of cluster.hosts) if (host !== deposed) cluster.crash(host.number);
    const shardOf = async (own: TestHost, ...others: TestHost[]): Promise<SurvivingShard> =>
      ((await recover(cluster, own, false, ...others)) as RecoveryReport).shards[0] as SurvivingShard;
    expect((await shardOf(deposed)).position).toBeGreaterThan((await shardOf(other)).position);
    expect((await shardOf(deposed, other)).machine.stateHash()).toBe(acknowledged);
    expect((await shardOf(other, deposed)).machine.stateHash()).toBe(acknowledged);
  },
);
