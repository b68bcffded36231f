/** The log of whole nodes: switches that fail, segments that stay, what holds back a trim, and a disk that fails. */
import { QuipuError, SeededRandom } from "@quipu/core";
import { SimulatedDisk } from "@quipu/simulator";
import { TestCluster } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";
import { addMany, allFine, settings, trimAll } from "./power-failures.ts";

async function started(cluster: TestCluster, ...start: Parameters<TestCluster["start"]>): Promise<void> {
  await cluster.result(cluster.start(...start));
}

/** Begins a switch of the log through a node. Resolves to "switched", or to the error's code. */
function switchAt(cluster: TestCluster, number: number, engine = "raft"): Promise<string> {
  return cluster
    .host(number)
    .up.log.reconfigure(engine)
    .then(
      () => "switched",
      (error: unknown) => (error instanceof QuipuError ? error.code : String(error)),
    );
}

test("a node that joins after a switch copies the state, because the sealed segment admits nobody", async () => {
  const cluster = new TestCluster(4, { settings }, 3);
  await cluster.result(Promise.all([1, 2, 3].map((number) => cluster.start(number))));
  await addMany(cluster, 1, 3);
  expect(await cluster.result(switchAt(cluster, 1))).toBe("switched");
  await cluster.add(1, "key 0");
  // One checkpoint is too few to drop the segment.
  await cluster.result(cluster.host(1).up.checkpoint());
  await started(cluster, 4, true);
  expect(cluster.host(4).up.log.chain().segments).toHaveLength(2);
  expect(await cluster.add(4, "key 0")).toBe("1:3");
  allFine(cluster);
});

test("a node that has sent a snapshot trims its log as soon as the receiver has caught up", async () => {
  const cluster = new TestCluster(3, { settings: { ...settings, snapshots: { idleMs: 60_000 } } });
  await cluster.startAll();
  cluster.crash(3);
  await addMany(cluster, 1, 5);
  await trimAll(cluster, [1, 2]);
  await started(cluster, 3);
  expect(cluster.host(3).up.shard.status.snapshotsInstalled).toBe(1);
  await addMany(cluster, 1, 5);
  const { appliedLsn } = cluster.host(1).up.machine;
  await cluster.run(15_000);
  await addMany(cluster, 1, 1);
  await trimAll(cluster, [1, 2, 3]);
  for (const { up } of cluster.hosts) expect(up.logGroup?.inspect().start.index).toBeGreaterThanOrEqual(appliedLsn);
  allFine(cluster);
});

test("switches to the engine local are refused before their segments fill the write-ahead log", async () => {
  const cluster = new TestCluster(1, { initialEngine: "local", settings });
  await cluster.startAll();
  let [outcome, count]: [string | undefined, number] = ["switched", 0];
  while (outcome === "switched" && count < 20) {
    outcome = await cluster.result(switchAt(cluster, 1, "local"));
    expect(await cluster.add(1, "a")).toBe(`1:${++count}`);
  }
  expect(outcome).toBe("OVERLOADED");
  await cluster.result(cluster.host(1).up.checkpoint());
  await cluster.run(2_000);
  expect(await cluster.result(switchAt(cluster, 1, "local"))).toBe("switched");
  allFine(cluster);
});

describe("the group of a switch that has failed", () => {
  /** The first group of the log is 2, and each switch takes the next number. */
  const [first, second] = [3, 4];
  const impatient = { settings: { raft: { prepareDeadlineTicks: 20 } } };
  const has = (cluster: TestCluster, group: number): boolean => cluster.host(3).up.groupsMade.includes(group);

  /** Node 2 gives up a switch after a second. */
  async function withImpatientNode(): Promise<TestCluster> {
    const cluster = new TestCluster(3);
    await cluster.result(Promise.all([cluster.start(1), cluster.start(2, false, impatient), cluster.start(3)]));
    return cluster;
  }

  /** Lets a switch of node 2 create its group on node 3, fail, and be removed there. `meanwhile` runs in between. */
  async function failSwitch(cluster: TestCluster, group: number, meanwhile?: () => void): Promise<void> {
    cluster.holdFrames({ group, type: "raft" });
    const outcome = switchAt(cluster, 2);
    await cluster.until(() => has(cluster, group));
    meanwhile?.();
    expect(await cluster.result(outcome)).toBe("NOQUORUM");
    await cluster.until(() => !has(cluster, group));
    await cluster.run(100);
  }

  test("is not created again by a late announcement after a restart, because its votes are forgotten", async () => {
    const cluster = await withImpatientNode();
    let late: ReturnType<TestCluster["holdFrames"]> | undefined;
    await failSwitch(cluster, first, () => (late = cluster.holdFrames({ type: "groupMade", to: 3 })));
    expect(late?.messages.length).toBeGreaterThan(0);
    cluster.crash(3);
    const running = new Set<number>();
    await started(cluster, 3, false, { observeGroup: (group) => running.add(group) });
    late?.release();
    await cluster.run(200);
    expect([...running]).toEqual([1, 2]);
    allFine(cluster);
  });

  test("does not take the group of an earlier switch with it, which may still succeed", async () => {
    const cluster = await withImpatientNode();
    const election = cluster.holdFrames({ group: first, type: "raft" });
    const outcome = switchAt(cluster, 1);
    await cluster.until(() => has(cluster, first));
    await failSwitch(cluster, second);
    cluster.crash(3);
    await started(cluster, 3);
    election.release();
    expect(await cluster.result(outcome)).toBe("switched");
    await cluster.run(200);
    allFine(cluster);
    expect(await cluster.add(3, "a")).toBe("1:1");
  });
});

test("a starting node takes part in a switch while its slow disk still reads the metadata group", async () => {
  const cluster = new TestCluster(3);
  // This keeps the group from being trimmed, so that it has entries to read.
  cluster.holdFrames({ log: "metadata", type: "checkpointed" });
  await cluster.startAll();
  cluster.crash(3);
  await cluster.run(2_000);
  const host = cluster.host(3);
  let isSlow = false;
  const waiting: (() => void)[] = [];
  const complete = (action: () => void): void => (isSlow ? void waiting.push(action) : queueMicrotask(action));
  host.disk = host.disk.cloneLike(new SimulatedDisk({ random: new SeededRandom(1), complete }));
  // The first read after the node has begun to listen is that of the metadata group.
  host.disk.fault = ({ type }) => void (isSlow = type === "read" && host.onFrame !== undefined && waiting.length === 0);
  const running = new Set<number>();
  const start = cluster.start(3, false, { observeGroup: (group) => running.add(group) });
  await cluster.run(3_000);
  expect(await cluster.result(switchAt(cluster, 1))).toBe("switched");
  await cluster.run(2_000);
  expect([...running]).toEqual([3]);
  allFine(cluster);
  waiting[0]?.();
  await cluster.result(start);
  expect(await cluster.add(3, "a")).toBe("1:1");
});

test("a node whose write-ahead log has failed leads nothing", async () => {
  const cluster = new TestCluster(1, { initialEngine: "local" });
  await cluster.startAll();
  const host = cluster.host(1);
  expect(host.up.leads(0)).toBe(true);
  host.disk.fault = ({ path }) => (path.startsWith("wal") ? { type: "error", code: "EIO" } : undefined);
  void switchAt(cluster, 1);
  await cluster.until(() => host.fatal.length > 0);
  expect(host.up.leads(0)).toBe(false);
});
