/**
 * Recovery from a lost majority in a cluster with placed shards: no remaining node has all shards, but two together do.
 */
import { keySlot, SlotSet } from "@quipu/routing";
import { RecordingCaller } from "@quipu/shard/testing";
import type { SimulatedDisk } from "@quipu/simulator";
import { announceSplit, OperatedCluster, PlacedCluster, TestCluster, type TestHost } from "@quipu/simulator/testing";
import { expect, test, vi } from "vitest";
import type { RecoveryPlan } from "../src/mod.ts";
import { failRecovery, type Left, planOf, recover, startRecovered } from "./recovering.ts";

const registry = {
  nodes: [1, 2, 3].map((node) => ({
    name: `n${node}`,
    node,
    address: { host: "h", port: node },
    state: "active" as const,
  })),
  nextNode: 9,
};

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

/** Reads a key in the recovered state of a shard. */
function valueIn({ shards }: RecoveryPlan, shard: number, key: string): unknown {
  return shards[shard]?.machine.read({ type: "get", database: 0, key: new TextEncoder().encode(key) });
}

test("one node is not enough, and it says who has the rest; with another one, the new cluster has everything", async () => {
  const { cluster, keys } = await lostMajority();
  const [four, five] = [cluster.host(4), cluster.host(5)];
  expect((await planOf(cluster, four)).elsewhere).toEqual([{ shard: 2, nodes: [2, 3, 5] }]);
  const lacks = "the data lacks shard 2 (on node 2, node 3, node 5). Add the data directory of a node that has it";
  await expect(recover(cluster, four)).rejects.toThrow(lacks);
  await expect(recover(cluster, four, four)).rejects.toThrow("source 1: the data directory belongs to node 4");
  const recovered = await recover(cluster, four, five);
  expect(recovered.node).toBe(4);

  const next = new PlacedCluster(5);
  await startRecovered(next, recovered);
  for (const key of keys) expect(await next.count(4, key)).toBe("1:5");
  for (const number of [1, 2]) void next.start(number, true, { cluster: recovered.id });
  await next.until(() => [1, 2].every((number) => next.host(number).node?.isServing === true));
  for (const key of keys) expect(await next.count(1, key)).toBe("1:6");
  next.allFine();
});

test("if only shard 0 has lost its majority, the advice to stop and recover the cluster helps", async () => {
  const cluster = new OperatedCluster(5, {}, 3);
  await cluster.startAll();
  await cluster.elect("metadata", 1);
  // The new nodes get a vote everywhere but in the log of shard 0.
  const held = cluster.holdFrames({ log: 0, to: [4, 5] });
  for (const number of [4, 5]) {
    void cluster.start(number);
    await cluster.until(() => cluster.members("metadata").all.includes(number));
  }
  await cluster.until(() => cluster.members("metadata").voters.length === 5 && cluster.members(1).voters.length === 5);
  const keys = [cluster.keyOf(0), cluster.keyOf(1)];
  for (const key of keys) expect(await cluster.count(1, key)).toBe("1:1");
  for (const number of [2, 3]) cluster.crash(number);
  held.drop();
  await cluster.run(3_000);
  expect(await cluster.operate(1, { type: "recoverShard", shard: 0, skip: 1_000, acceptDataLoss: true })).toContain(
    "stop the cluster and run quipu cluster recover",
  );
  for (const number of [1, 4, 5]) await cluster.stop(number);
  const { disk } = await recover(cluster, cluster.host(1));

  const next = new OperatedCluster(3);
  next.host(1).disk = disk;
  for (const number of [1, 2]) await next.result(next.start(number));
  for (const key of keys) expect(await next.count(2, key)).toBe("1:2");
  next.allFine();
});

test("a node whose log does not continue its state does no harm beside one that has all of that log", async () => {
  const cluster = new PlacedCluster(3, { shards: 1 });
  await cluster.startAll();
  await cluster.add(1, "key");
  await cluster.result(cluster.host(1).up.log.reconfigure("raft"));
  await cluster.add(1, "key");
  // Node 3 has applied everything and stored nothing when the others drop the first segment.
  await cluster.run(1_000);
  vi.spyOn(cluster.host(3).store, "update").mockReturnValue(new Promise(() => undefined));
  for (const number of [1, 2]) await cluster.result(cluster.host(number).up.checkpoint());
  await cluster.until(() => cluster.host(3).up.log.chain().segments.length === 1);
  cluster.crash(2);
  await cluster.add(1, "key");
  await cluster.run(1_000);
  for (const number of [1, 3]) cluster.crash(number);
  const [one, two, three] = [cluster.host(1), cluster.host(2), cluster.host(3)];
  expect(valueIn(await planOf(cluster, three, one), 0, "key")).toMatchObject({ value: 3 });
  // Node 2 lacks the last change, which node 3 has acknowledged.
  await expect(planOf(cluster, two, three)).rejects.toThrow("source 1: the state store is at position 0");
});

test("the new cluster has the newest node registry of the survivors, and the planner's settings", async () => {
  const cluster = new PlacedCluster(3, { shards: 1 });
  await cluster.startAll();
  await cluster.add(1, "key");
  await cluster.run(1_000);
  cluster.crash(2);
  await cluster.run(5_000);
  const inherited = { registry, planning: { isPaused: true, autoscale: null }, replicas: 5 };
  await cluster.result(cluster.host(1).up.topology?.initialize(inherited));
  for (const number of [1, 3]) cluster.crash(number);
  await startRecovered(cluster, await recover(cluster, cluster.host(2), cluster.host(1)));
  const { topology } = cluster.host(2).up;
  expect({ registry: topology?.registry, planning: topology?.planning, replicas: topology?.replicas }).toEqual(
    inherited,
  );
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
  await startRecovered(cluster, await recover(cluster, survivor));
  expect.soft(survivor.up.topology?.replicas).toBe(5);
  // Once in each copy.
  expect(new TextDecoder().decode(survivor.disk.durable("metadata/metadata")).match(/cluster-metadata/g)).toHaveLength(
    2,
  );
});

test("the topology of a later leader wins over the longer log of a deposed one", async () => {
  const cluster = new PlacedCluster(3, { shards: 1 });
  await cluster.startAll();
  await cluster.result(cluster.host(1).up.topology?.initialize({ registry }));
  await cluster.add(1, "key");
  await cluster.run(2_000);
  const deposed = cluster.host(cluster.leader);
  const other = cluster.hosts.find((host) => host !== deposed) as TestHost;
  deposed.isCut = true;
  for (const key of "abcde") deposed.up.metadata?.compareAndSet(key, 0, Uint8Array.of(1)).catch(() => undefined);
  await cluster.run(3_000);
  await cluster.result(other.up.topology?.setReplicas(5));
  for (const { number } of cluster.hosts) cluster.crash(number);
  expect((await planOf(cluster, other, deposed)).inherited.replicas).toBe(5);
  expect((await planOf(cluster, deposed, other)).inherited.replicas).toBe(5);
});

test("a recovery that fails while it stores the newer copy of another node can be repeated, also without that node", async () => {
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
  await failRecovery(cluster, behind, ahead);
  expect(valueIn((await recover(cluster, behind)).plan, 0, key)).toMatchObject({ value: 1 });
  const { plan } = await recover(cluster, behind, ahead);
  expect([plan.shards[0]?.node, valueIn(plan, 0, key)]).toMatchObject([1, { value: 2 }]);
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
  await failRecovery(cluster, behind, ahead);
  expect((await recover(cluster, behind, ahead)).plan.shards.map(({ shard }) => shard)).toEqual([0, 1]);
});

test("a recovery can be repeated if only its first source is known to have a complete copy of a moving shard", async () => {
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
  await failRecovery(cluster, leaving, ahead);
  expect(valueIn((await recover(cluster, leaving, behind)).plan, 1, key)).toMatchObject({ value: 2 });
  expect(valueIn((await recover(cluster, leaving, ahead)).plan, 1, key)).toMatchObject({ value: 3 });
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
  expect(valueIn(await planOf(cluster, cluster.host(3)), 1, key)).toEqual({ type: "nil" });
  const report = await planOf(cluster, cluster.host(3), cluster.host(4));
  expect(valueIn(report, 1, key)).toEqual({ type: "integer", value: 1 });
});

test.each([
  ["from three nodes", true],
  ["from all nodes", false],
])("a node that keeps its replica in a move %s is enough for a recovery", async (_, wasPlaced) => {
  const cluster = new PlacedCluster(5, { shards: 2 });
  await cluster.startAll();
  const key = cluster.keyOf(1);
  if (wasPlaced) await cluster.place(1, [1, 2, 3]).then(() => cluster.untilMoved(1, [1, 2, 3]));
  // The move never ends.
  cluster.crash(5);
  await cluster.run(6_000);
  await cluster.place(1, [1, 2, 5]);
  await cluster.count(1, key);
  await cluster.run(500);
  expect(cluster.placement(1).phase).toBe("copying");
  for (const number of [1, 2, 3, 4]) cluster.crash(number);
  expect(valueIn((await recover(cluster, cluster.host(1))).plan, 1, key)).toMatchObject({ value: 1 });
});

test.each([
  ["that is on all nodes", undefined],
  ["that it keeps in a move", [1, 2, 3, 4]],
  ["that it leaves in a move", [1, 2, 3]],
])("a node that has received nothing of a shard %s is not enough", async (_, nodes) => {
  const cluster = new PlacedCluster(4, { shards: 2 }, 3);
  await cluster.result(Promise.all([1, 2, 3].map((number) => cluster.start(number))));
  for (const shard of [0, 1]) await cluster.count(1, cluster.keyOf(shard));
  cluster.holdFrames({ group: cluster.host(1).up.logOf(1).group?.group ?? 0, to: 4 });
  void cluster.start(4, true).catch(() => undefined);
  await cluster.run(6_000);
  if (nodes !== undefined) await cluster.place(1, nodes);
  await cluster.run(500);
  for (const { number } of cluster.hosts) cluster.crash(number);
  expect((await planOf(cluster, cluster.host(4))).elsewhere).toEqual([{ shard: 1, nodes: [1, 2, 3] }]);
});

test("a node that has received nothing of a split shard does no harm beside one that has it", async () => {
  const cluster = new PlacedCluster(4, { shards: 2 }, 3);
  await cluster.result(Promise.all([1, 2, 3].map((number) => cluster.start(number))));
  await cluster.result(announceSplit(cluster.host(1).up, 1, SlotSet.of([[16_000, 16_383]])));
  await cluster.until(() => cluster.serving(2).length === 3);
  const key = cluster.keyOf(1);
  for (const each of [cluster.keyOf(0), key]) await cluster.count(1, each);
  cluster.holdFrames({ group: cluster.host(1).up.logOf(1).group?.group ?? 0, to: 4 });
  void cluster.start(4, true).catch(() => undefined);
  await cluster.run(6_000);
  for (const { number } of cluster.hosts) cluster.crash(number);
  expect(valueIn(await planOf(cluster, cluster.host(4), cluster.host(1)), 1, key)).toMatchObject({ value: 1 });
});

test("a log with a gap is not ignored because its shard was leaving all nodes", async () => {
  const cluster = new PlacedCluster(5, { shards: 2 });
  await cluster.startAll();
  const [key, three] = [cluster.keyOf(1), cluster.host(3)];
  await cluster.count(1, key);
  await cluster.result(cluster.host(1).up.logOf(1).log.reconfigure("raft"));
  await cluster.count(1, key);
  await cluster.run(1_000);
  // Node 3 has stored nothing when the others drop the first segment.
  vi.spyOn(three.store, "update").mockReturnValue(new Promise(() => undefined));
  for (const number of [1, 2, 4, 5]) await cluster.result(cluster.host(number).up.checkpoint());
  await cluster.until(() => three.up.logOf(1).log.chain().segments.length === 1);
  // The move never ends.
  cluster.crash(5);
  await cluster.run(6_000);
  await cluster.place(1, [1, 3, 5]);
  await cluster.run(500);
  cluster.crash(2);
  await cluster.count(1, key);
  await cluster.run(1_000);
  expect(cluster.placement(1).phase).toBe("copying");
  for (const number of [1, 3, 4]) cluster.crash(number);
  await expect(planOf(cluster, cluster.host(2), three)).rejects.toThrow("source 1: the state store is at position 0");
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
  const report = await planOf(cluster, behind);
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
    const shardOf = async (...hosts: TestHost[]): Promise<RecoveryPlan["shards"][number]> =>
      (await planOf(cluster, ...hosts)).shards[0] as RecoveryPlan["shards"][number];
    expect((await shardOf(deposed)).position).toBeGreaterThan((await shardOf(other)).position);
    expect((await shardOf(deposed, other)).machine.stateHash()).toBe(acknowledged);
    expect((await shardOf(other, deposed)).machine.stateHash()).toBe(acknowledged);
  },
);

const half = SlotSet.of([[0, 8_191]]);
/** Keys on both sides of the middle slot. */
const spread = ["a", "b", "c", "d", "e", "f", "g"];

/** Starts a cluster with one shard, in which each key is 1. */
async function counted(): Promise<PlacedCluster> {
  const cluster = new PlacedCluster(3, { shards: 1 });
  await cluster.startAll();
  for (const key of spread) await cluster.add(1, key);
  return cluster;
}

async function split(cluster: PlacedCluster): Promise<void> {
  await cluster.result(announceSplit(cluster.host(1).up, 0, half));
  await cluster.until(() => cluster.hosts.every(({ up }) => up.shards.map.shards.length === 2));
}

test("one node that is left has both shards, also if no checkpoint has seen the split", async () => {
  const cluster = await counted();
  await split(cluster);
  for (const key of spread) expect(await cluster.count(1, key)).toBe("1:2");
  const recovered = await recover(cluster, { disk: cluster.host(1).disk.crash("all") });
  expect(recovered.plan.map.shards).toEqual([0, 1]);
  const next = new PlacedCluster(3, { shards: 1 });
  await startRecovered(next, recovered);
  for (const key of spread) expect(await next.count(1, key)).toBe("1:3");
  next.allFine();
});

test("no version goes back, although the node has missed a split, whose child began far ahead", async () => {
  const cluster = await counted();
  const behind = { disk: cluster.host(1).disk.clone().crash("all") };
  await split(cluster);
  for (const key of spread) await cluster.count(1, key);
  const versionsOn = ({ up }: TestHost): readonly number[] =>
    spread.map((text) => {
      const key = new TextEncoder().encode(text);
      const { machine } = up.openShards?.of(up.shards.map.shardOf(keySlot(key))) ?? expect.unreachable();
      return machine.lastChangeOf({ database: 0, key }).position.lsn;
    });
  const seen = Math.max(...versionsOn(cluster.host(1)));
  const next = new PlacedCluster(3, { shards: 1 });
  await startRecovered(next, await recover(cluster, behind));
  expect(Math.min(...versionsOn(next.host(1)))).toBeGreaterThan(seen);
});

test("a node whose state has a split that its shard map lacks is not recovered without the new shard", async () => {
  const [before, after] = [await counted(), await counted()];
  await split(after);
  await after.result(after.host(1).up.openShards?.of(0).checkpoint());
  // This is what a node has that installed a snapshot before it heard of the split.
  const [disk, other] = [before.host(1).disk.crash("all"), after.host(1).disk.crash("all")];
  if (!(await disk.exists("store"))) await disk.makeDirectory("store");
  await replaceAll(disk, "store/", other);
  await expect(planOf(after, { disk })).rejects.toThrow(
    /only part of a split of shard 0.*Add another node's data directory/,
  );
  await recoverSecond(after);
  await recoverSecond(after, { disk });
});

test("if the log is older than a split, the advice to recover another node helps", async () => {
  const [before, after] = [await counted(), await counted()];
  await split(after);
  // The cluster's map gets the split after the replicas, and then the node stores it. Only that shows what the log lacks.
  await after.until(() => after.host(1).up.topology?.map?.shards.length === 2);
  await after.run(100);
  const disk = after.host(1).disk.crash("all");
  await replaceAll(disk, "wal/", before.host(1).disk.crash("all"));
  await expect(planOf(after, { disk })).rejects.toThrow("may have lost data. Recover another node instead");
  await recoverSecond(after);
});

/** Follows the advice to recover another node, alone or with `more`, and checks that the new cluster has every counter. */
async function recoverSecond(cluster: PlacedCluster, ...more: readonly Left[]): Promise<void> {
  const next = new PlacedCluster(3, { shards: 1 });
  await startRecovered(next, await recover(cluster, { disk: cluster.host(2).disk.clone().crash("all") }, ...more));
  for (const key of spread) expect(await next.count(2, key)).toBe("1:2");
  next.allFine();
}

async function removeAll(disk: SimulatedDisk, prefix: string): Promise<void> {
  for (const path of disk.paths()) if (path.startsWith(prefix)) await disk.remove(path);
}

async function replaceAll(disk: SimulatedDisk, prefix: string, from: SimulatedDisk): Promise<void> {
  await removeAll(disk, prefix);
  for (const path of from.paths())
    if (path.startsWith(prefix)) await (await disk.open(path, { create: "new" })).write(from.bytes(path), 0);
}

test.each<[string, RegExp, (disk: SimulatedDisk) => unknown]>([
  ["log is gone", /wal\/ is gone/, (disk) => removeAll(disk, "wal/")],
  ["log is damaged", /wal-\d+ at offset/, (disk) => disk.flipBit("wal/wal-000000000001", 8 * 64)],
  ["store is gone", /was store\/ removed/, (disk) => removeAll(disk, "store/")],
  [
    "state is damaged",
    /store\/\w+ /,
    (disk) => disk.flipBit(disk.paths().find((path) => /^store\/\w{64}$/.test(path)) ?? "", 100),
  ],
])("if the %s, the advice to recover another node helps", async (_, cause, damage) => {
  const cluster = await counted();
  for (const { up } of cluster.hosts) await cluster.result(up.checkpoint());
  // The logs are trimmed.
  await cluster.run(2_500);
  const disk = cluster.host(1).disk.crash("all");
  await damage(disk);
  const refusal = await planOf(cluster, { disk }).then(() => "accepted", String);
  expect(refusal).toMatch(cause);
  expect(refusal).toContain("Recover another node");
  await recoverSecond(cluster);
});

test("a recovery that is repeated after a crash has a split child that was only in its parent's log", async () => {
  const cluster = await counted();
  const host = cluster.host(cluster.leader === 0 ? 1 : cluster.leader);
  void announceSplit(host.up, 0, half);
  await cluster.until(() => host.up.openShards?.of(0).machine.epoch === 2);
  const left = { disk: host.disk.crash("all") };
  for (const path of left.disk.paths()) if (path.startsWith("store/")) await left.disk.remove(path);
  await failRecovery(cluster, left);
  const recovered = await recover(cluster, left);
  expect(recovered.plan.shards.map(({ machine }) => machine.databases[0]?.keys)).toEqual([3, 4]);
  const next = new PlacedCluster(3, { shards: 1 });
  await startRecovered(next, recovered);
  for (const key of spread) expect(await next.count(host.number, key)).toBe("1:2");
});
