/** A batch of a log in the datastore is damaged. A node that is past it repairs that; otherwise only its shard waits. */
import { QuipuError, sleep } from "@quipu/core";
import { SlotSet } from "@quipu/routing";
import { ControllerMonitor } from "@quipu/shard";
import { DatastoreCluster } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";
import { clusterStatus } from "../src/status/cluster-status.ts";
import { publishedOf } from "../src/topology/publishing.ts";
import type { TopologyState } from "../src/topology/state.ts";

/** Returns a cluster of two shards that publishes no checkpoint unless it has to. */
function newCluster(hosts: number): DatastoreCluster {
  const settings = { checkpoints: { intervalMs: 500 }, publisher: { logRecordsMin: 1_000_000, checkIntervalMs: 100 } };
  const monitor = new ControllerMonitor({ monotonicMs: () => cluster.clock.monotonicMs() }, () => undefined);
  const cluster: DatastoreCluster = new DatastoreCluster(hosts, { shards: 2, settings, monitor });
  cluster.monitor = monitor;
  return cluster;
}

function stateOn(cluster: DatastoreCluster, host: number): TopologyState {
  return cluster.host(host).up.topology?.state ?? expect.unreachable();
}

function logNameOf(cluster: DatastoreCluster, shard: number | "metadata"): string {
  const isIt = (name: string): boolean =>
    shard === "metadata"
      ? name.startsWith("metadata-")
      : stateOn(cluster, 1).chainOf(shard)?.segments[0]?.parameters.includes(name) === true;
  return [...cluster.datastore.logs.keys()].find(isIt) ?? expect.unreachable();
}

function damageLastBatch(cluster: DatastoreCluster, shard: number | "metadata") {
  const log = cluster.datastore.log(logNameOf(cluster, shard));
  const number = log.head().nextBatch - 1;
  const [bytes] = log.read(number, Infinity, 1);
  log.damage(number, bytes?.with(4, ~(bytes[4] ?? 0)));
  return { putBack: () => log.damage(number, bytes), isTrimmed: () => log.head().firstBatch > number };
}

function alarms({ monitor }: DatastoreCluster): readonly (string | null)[] {
  return monitor?.status.filter(({ needsAttention }) => needsAttention).map(({ lastError }) => lastError) ?? [];
}

function damagedShards(cluster: DatastoreCluster, host: number): readonly number[] {
  const [node, control] = [cluster.host(host).up, cluster.control(host)];
  const { name, listed } = control.startMode;
  const { peers = [], reports = new Map() } = control.peers ?? {};
  const parts = { name, listed, node, peers, reports, cluster: 1, view: node.view, own: control.report };
  const { shards } = clusterStatus({ ...parts, waitingFor: undefined, removal: undefined });
  return shards.filter(({ isLogDamaged }) => isLogDamaged).map(({ shard }) => shard);
}

function slowDownUploads(cluster: DatastoreCluster): void {
  const connect = cluster.datastore.connect.bind(cluster.datastore);
  cluster.datastore.connect = (...parameters) => {
    const service = connect(...parameters);
    const put = service.blobs.put.bind(service.blobs);
    service.blobs.put = (name, bytes) =>
      name.startsWith("shard/") ? sleep(cluster.clock, 1_200).then(() => put(name, bytes)) : put(name, bytes);
    return service;
  };
}

/** Starts two nodes, and makes the leader, on host 1, miss a change of shard 1, whose batch is then damaged. */
async function withLeaderBehind(cluster: DatastoreCluster, meanwhile?: () => void) {
  let isHeld = false;
  cluster.wrap = (service, host) => {
    const openLog = service.openLog.bind(service);
    service.openLog = async (name) => {
      const log = await openLog(name);
      const read = log.read.bind(log);
      log.read = async (...call) => {
        while (isHeld && host === 1 && name === logNameOf(cluster, 1)) await log.head();
        return await read(...call);
      };
      return log;
    };
    return service;
  };
  await cluster.startEach(1, 2);
  await cluster.place(1, [1, 2]);
  await cluster.until(() => cluster.placement(1).phase === "placed" && cluster.host(1).up.leads(1));
  await cluster.count(1, cluster.keyOf(1));
  cluster.host(1).isCut = isHeld = true;
  expect(await cluster.count(2, cluster.keyOf(1))).toMatch(/\b2$/);
  const damage = damageLastBatch(cluster, 1);
  // The batch that was passed on is lost with the link.
  await cluster.run(100);
  meanwhile?.();
  cluster.host(1).isCut = isHeld = false;
  return damage;
}

describe("a replica that is past a damaged batch", () => {
  test.each([0, 1])("of shard %i publishes a checkpoint for a new node, and the batch is trimmed", async (shard) => {
    const cluster = newCluster(3);
    await cluster.startEach(1);
    const key = cluster.keyOf(shard);
    await cluster.count(1, key);
    const damage = damageLastBatch(cluster, shard);
    await cluster.count(1, key);
    await cluster.startEach(2);
    expect(await cluster.count(2, key)).toMatch(/\b3$/);
    await cluster.until(() => damage.isTrimmed() && cluster.serving(shard).length === 2, 10_000);
    expect(alarms(cluster)).toEqual([]);
    expect(publishedOf(stateOn(cluster, 1), shard).damagedUpTo).toBeUndefined();
    cluster.allFine();
    cluster.lose(1, 2);
    await cluster.startEach(3);
    expect(await cluster.count(3, key)).toMatch(/\b4$/);
  });

  test("does so too if it is the leader that waits", async () => {
    const cluster = newCluster(2);
    const damage = await withLeaderBehind(cluster);
    await cluster.until(() => cluster.host(1).up.openShards?.find(1)?.status.snapshotsInstalled === 1, 10_000);
    expect(cluster.host(1).up.leads(1)).toBe(true);
    await cluster.until(() => damage.isTrimmed() && cluster.serving(1).length === 2, 10_000);
    expect(await cluster.count(1, cluster.keyOf(1))).toMatch(/\b3$/);
    cluster.allFine();
  });

  test.each(["moved away", "stopped"])("publishes before it is %s", async (fate) => {
    const cluster = newCluster(2);
    slowDownUploads(cluster);
    await withLeaderBehind(cluster);
    await cluster.until(() => publishedOf(stateOn(cluster, 2), 1).damagedUpTo !== undefined, 5_000);
    if (fate === "stopped") {
      await cluster.result(cluster.control(2).startMode.datastore?.member.membership.handOverShards());
      await cluster.stop(2);
    } else await cluster.place(1, [1]);
    await cluster.run(10_000);
    expect(await cluster.count(1, cluster.keyOf(1))).toMatch(/\b3$/);
    await cluster.until(() => cluster.serving(1).join() === "1", 5_000);
  });

  test("is not held up by the upload of a replica that has moved away", async () => {
    const cluster = newCluster(2);
    slowDownUploads(cluster);
    await cluster.startEach(1, 2);
    await cluster.count(1, cluster.keyOf(1));
    const report = { type: "reportLogDamage", shard: 1, upTo: 1 } as const;
    await cluster.place(1, [1, 2]);
    await cluster.result(cluster.host(1).up.topology?.change(report));
    const published = () => publishedOf(stateOn(cluster, 1), 1);
    await cluster.until(() => published().checkpoints.length === 1);
    await cluster.count(1, cluster.keyOf(1));
    await cluster.until(() => published().uploader === cluster.nodeOn(1));
    await cluster.place(1, [2]);
    await cluster.until(() => published().checkpoints.length === 2, 20_000);
    expect(published().damagedUpTo).toBeUndefined();
  });

  test("first publishes the child of a split that the leader has not reached", async () => {
    const cluster = newCluster(2);
    let isRefusing = true;
    cluster.wrap = (service) => {
      const put = service.blobs.put.bind(service.blobs);
      service.blobs.put = (name, bytes) =>
        isRefusing && name.startsWith("shard/") ? Promise.reject(new QuipuError("NOQUORUM", "busy")) : put(name, bytes);
      return service;
    };
    await cluster.startEach(1);
    const topology = cluster.host(1).up.topology ?? expect.unreachable();
    damageLastBatch(cluster, 1);
    const leaving = SlotSet.of([[9_000, 16_383]]);
    await cluster.result(topology.change({ type: "requestSplit", shard: 1, leaving, isPlanned: false }));
    await cluster.until(() => topology.map?.shards.includes(2) === true && cluster.serving(2).length === 1);
    await cluster.count(1, cluster.keyOf(2));
    const started = cluster.start(2);
    await cluster.until(() => alarms(cluster).some((text) => text?.includes("its log is damaged")));
    await cluster.result(topology.change({ type: "drainNode", node: cluster.nodeOn(1) }));
    await cluster.run(1_000);
    expect([cluster.host(1).up.leads(1), cluster.host(1).up.leads(2)]).toEqual([false, false]);
    isRefusing = false;
    await cluster.until(() => [1, 2].every((shard) => cluster.serving(shard).includes(2)), 10_000);
    await cluster.result(started);
    expect(await cluster.count(2, cluster.keyOf(2))).toMatch(/\b2$/);
  });

  test("finds it in a scrub, so that the loss of all nodes loses nothing", async () => {
    const cluster = newCluster(2);
    cluster.host(1).store.scrubber.intervalMsFor = () => 2_000;
    await cluster.startEach(1);
    const key = cluster.keyOf(1);
    await cluster.count(1, key);
    damageLastBatch(cluster, 1);
    await cluster.until(() => publishedOf(stateOn(cluster, 1), 1).checkpoints.length > 0, 5_000);
    cluster.lose(1);
    await cluster.startEach(2);
    expect(await cluster.count(2, key)).toMatch(/\b2$/);
  });
});

describe("if no replica is past a damaged batch", () => {
  test("new nodes serve the other shards, name this one, and go on when the batch is put back", async () => {
    const cluster = newCluster(3);
    await cluster.startEach(1);
    const [other, key] = [cluster.keyOf(0), cluster.keyOf(1)];
    await cluster.count(1, key);
    const damage = damageLastBatch(cluster, 1);
    cluster.lose(1);
    await cluster.startEach(2, 3);
    await cluster.run(20_000);
    for (const host of [2, 3]) {
      expect(cluster.control(host).isServing).toBe(true);
      expect(await cluster.count(host, other)).toMatch(/^1:\d$/);
      expect(damagedShards(cluster, host)).toEqual([1]);
    }
    expect(await cluster.count(2, key)).toMatch(/OVERLOADED|NOQUORUM/);
    expect(alarms(cluster)).toEqual([
      expect.stringMatching(/^shard 1: its log is damaged .*, batch \d+: wrong checksum/),
    ]);
    damage.putBack();
    await cluster.until(() => cluster.serving(1).length === 2 && alarms(cluster).length === 0, 5_000);
    expect(damagedShards(cluster, 2)).toEqual([]);
    expect(await cluster.count(3, key)).toMatch(/\b2$/);
    cluster.allFine();
  });

  test("a replica that was serving keeps its state, and goes on when the batch is put back", async () => {
    const cluster = newCluster(2);
    const damage = await withLeaderBehind(cluster, () => cluster.lose(2));
    await cluster.until(() => damagedShards(cluster, 1).join() === "1", 5_000);
    await cluster.run(1_000);
    expect(await cluster.count(1, cluster.keyOf(1))).toMatch(/OVERLOADED|NOQUORUM/);
    expect(await cluster.count(1, cluster.keyOf(0))).toMatch(/\b1$/);
    damage.putBack();
    await cluster.until(() => cluster.host(1).up.openShards?.hasReplica(1) === true, 5_000);
    expect(await cluster.count(1, cluster.keyOf(1))).toMatch(/\b3$/);
    expect(cluster.host(1).up.openShards?.find(1)?.status.incarnations).toBe(1);
    cluster.allFine();
  });
});

describe("a damaged batch of the metadata", () => {
  /** Returns a cluster whose last change of the metadata is damaged, and in no checkpoint. */
  async function withDamagedMetadata() {
    const cluster = newCluster(2);
    await cluster.startEach(1);
    await cluster.count(1, "k");
    await cluster.run(2_000);
    await cluster.result(cluster.host(1).up.metadata?.compareAndSet("note", 0, Uint8Array.of(7)));
    return { cluster, damage: damageLastBatch(cluster, "metadata") };
  }

  test("makes a running node write a checkpoint for a new one", async () => {
    const { cluster } = await withDamagedMetadata();
    await cluster.startEach(2);
    expect(cluster.host(2).up.metadata?.known?.("note")?.value).toEqual(Uint8Array.of(7));
    expect(await cluster.count(2, "k")).toMatch(/\b2$/);
    cluster.allFine();
  });

  test("is replaced by a checkpoint within a minute, so that the loss of all nodes loses nothing", async () => {
    const { cluster } = await withDamagedMetadata();
    await cluster.run(62_000);
    cluster.lose(1);
    await cluster.startEach(2);
    expect(await cluster.count(2, "k")).toMatch(/\b2$/);
  });

  test("has a checkpoint that is written again if it is damaged, even in an idle cluster", async () => {
    const { cluster } = await withDamagedMetadata();
    await cluster.run(62_000);
    const { blobs } = cluster.datastore.connect();
    const names = (await cluster.result(blobs.list("")))?.filter((name) => name.includes("metadata/")) ?? [];
    expect(names).toHaveLength(1);
    for (const name of names) await cluster.result(blobs.remove(name));
    await cluster.run(62_000);
    cluster.lose(1);
    await cluster.startEach(2);
    expect(await cluster.count(2, "k")).toMatch(/\b2$/);
  });

  test.each(["the batch is put back", "it is stopped"])("lets the only node wait until %s", async (end) => {
    const { cluster, damage } = await withDamagedMetadata();
    cluster.lose(1);
    const started = cluster.start(2);
    await cluster.run(5_000);
    expect(cluster.waits.at(-1)).toMatch(/metadata .* is damaged: .*batch \d+: .* Undo the deletion or change/);
    if (end === "it is stopped") {
      cluster.control(2).close();
      return await expect(cluster.result(started)).rejects.toMatchObject({ code: "SHUTTING_DOWN" });
    }
    damage.putBack();
    await cluster.result(started);
    expect(await cluster.count(2, "k")).toMatch(/\b2$/);
  });
});
