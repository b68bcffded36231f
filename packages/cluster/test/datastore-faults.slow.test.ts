/** A cluster in a datastore meets damaged files, new segments, outages and bugs. */
import type { ClusterNodeSettings } from "@quipu/cluster";
import { clusterNodesMax, QuipuError, sleep } from "@quipu/core";
import { SlotSet } from "@quipu/routing";
import { ControllerMonitor } from "@quipu/shard";
import { DatastoreCluster } from "@quipu/simulator/testing";
import type { Command } from "@quipu/state";
import { describe, expect, test, vi } from "vitest";
import { MustRejoin } from "../src/datastore/membership.ts";
import { stoppedReplicas } from "../src/peers/node-report.ts";
import type { PublishedCheckpoint } from "../src/topology/published.ts";
import { publishedOf } from "../src/topology/publishing.ts";
import type { Topology } from "../src/topology/topology.ts";

async function countTimes(cluster: DatastoreCluster, host: number, times: number): Promise<void> {
  for (let time = 0; time < times; time++) await cluster.count(host, "k");
}

function topologyOf(cluster: DatastoreCluster): Topology {
  return cluster.host(1).up.topology ?? expect.unreachable();
}

function newestCheckpoint(cluster: DatastoreCluster): PublishedCheckpoint | undefined {
  return publishedOf(topologyOf(cluster).state, 0).checkpoints.at(-1);
}

function trimmedUpTo({ datastore }: DatastoreCluster): number {
  const logs = [...datastore.logs].filter(([name]) => !name.startsWith("metadata-"));
  return Math.max(...logs.map(([, log]) => log.head().trimmedUpTo));
}

function publishingAfter(logRecordsMin: number): { settings: ClusterNodeSettings } {
  return { settings: { checkpoints: { intervalMs: 500 }, publisher: { logRecordsMin, checkIntervalMs: 20 } } };
}

describe("checkpoints", () => {
  test("without a published one nothing is trimmed, whatever the disks have", async () => {
    const cluster = new DatastoreCluster(2, publishingAfter(1_000_000));
    await cluster.startEach(1);
    await countTimes(cluster, 1, 30);
    await cluster.result(cluster.host(1).up.checkpoint());
    await cluster.run(2_000);
    expect(trimmedUpTo(cluster)).toBe(0);
    await cluster.startEach(2);
    expect(await cluster.count(2, "k")).toMatch(/\b31$/);
  });

  test("the leader does not trim the log that a backup reads from another node", async () => {
    const cluster = new DatastoreCluster(2, publishingAfter(5));
    await cluster.startEach(1, 2);
    const { openShards, machine } = cluster.host(2).up;
    const position = machine.appliedLsn;
    const release = openShards?.keepLog(0, position, "backup");
    await cluster.count(1, "k");
    await cluster.run(1_500);
    await countTimes(cluster, 1, 40);
    await cluster.run(8_000);
    expect(trimmedUpTo(cluster)).toBeLessThanOrEqual(position);
    release?.();
    await cluster.run(8_000);
    await countTimes(cluster, 1, 10);
    await cluster.until(() => trimmedUpTo(cluster) > position + 20);
  });

  test("a standby that reads one shard from a node does not keep the logs of that node's other shards", async () => {
    const cluster = new DatastoreCluster(2, { ...publishingAfter(5), shards: 2 });
    await cluster.startEach(1, 2);
    const { openShards } = cluster.host(2).up;
    openShards?.expectAgain(1, 0);
    await cluster.run(1_500);
    for (let time = 0; time < 40; time++) await cluster.count(1, cluster.keyOf(0));
    await cluster.until(() => trimmedUpTo(cluster) > 20, 5_000);
  });

  test("one of the last position of a segment outlives the segment", async () => {
    const cluster = new DatastoreCluster(2, publishingAfter(1));
    await cluster.startEach(1);
    const { log, machine } = cluster.host(1).up;
    await countTimes(cluster, 1, 10);
    await cluster.until(() => newestCheckpoint(cluster)?.position === machine.appliedLsn);
    const end = machine.appliedLsn;
    await cluster.result(log.reconfigure("model"));
    await cluster.count(1, "k");
    await cluster.until(() => log.chain().segments.length === 1);
    expect(log.chain().segments[0]?.base).toBe(end + 1);
    // Only the older checkpoint is left.
    const { blobs } = cluster.datastore;
    const newer = newestCheckpoint(cluster)?.upload;
    cluster.lose(1);
    blobs.delete(`shard/0/${newer}/manifest`);
    await cluster.startEach(2);
    expect(await cluster.count(2, "k")).toMatch(/\b12$/);
  });

  test("a node that has missed the drop of a segment goes on", async () => {
    const cluster = new DatastoreCluster(2);
    for (const host of cluster.hosts) host.isCut = true;
    await cluster.startEach(1, 2);
    const { log } = cluster.host(1).up;
    await countTimes(cluster, 1, 10);
    await cluster.result(log.reconfigure("model"));
    while (log.chain().segments.length > 1) await cluster.count(1, "other");
    await cluster.result(cluster.host(2).up.checkpoint());
    await cluster.until(() => cluster.host(2).up.log.chain().segments.length === 1);
    expect(await cluster.count(2, "k")).toMatch(/\b11$/);
    cluster.allFine();
  });

  test("a damaged state file is not published, so a new node can start", async () => {
    const cluster = new DatastoreCluster(2, publishingAfter(20));
    await cluster.startEach(1);
    await cluster.count(1, "k");
    const { disk, up } = cluster.host(1);
    await cluster.result(up.checkpoint());
    disk.flipBit(disk.paths().find((path) => /^store\/[0-9a-f]{16,}$/.test(path)) as string, 100);
    await countTimes(cluster, 1, 20);
    await cluster.run(2_000);
    cluster.lose(1);
    await cluster.startEach(2);
    expect(cluster.host(2).up.shard.status.fetching.damaged).toBe(0);
    expect(await cluster.count(2, "k")).toMatch(/\b22$/);
  });
});

describe("a datastore that is away", () => {
  test("is waited for at the start, and the node says so", async () => {
    const cluster = new DatastoreCluster(1);
    cluster.datastore.isDown = true;
    const started = cluster.start(1);
    await cluster.until(() => cluster.waits.some((text) => text.startsWith("the datastore")));
    cluster.datastore.isDown = false;
    await cluster.result(started);
    expect(await cluster.count(1, "k")).toMatch(/\b1$/);
  });

  test("lets a start be given up", async () => {
    const cluster = new DatastoreCluster(1);
    cluster.datastore.isDown = true;
    const started = cluster.start(1);
    await cluster.until(() => cluster.waits.length > 0);
    cluster.control(1).close();
    await expect(cluster.result(started)).rejects.toEqual(new QuipuError("SHUTTING_DOWN", "the node is stopping"));
  });

  test("or full is no fatal error for a node that stops while a new replica waits for it", async () => {
    const cluster = new DatastoreCluster(2, { shards: 2 });
    await cluster.startEach(1);
    await cluster.place(1, [1]);
    await cluster.startEach(2);
    cluster.host(2).up.topology?.watch(() => (cluster.datastore.isFull ||= cluster.placement(1, 2).nodes.includes(2)));
    await cluster.place(1, [1, 2]);
    await cluster.until(() => cluster.waits.some((text) => text.includes("no space")));
    cluster.control(2).close();
    await cluster.run(1_000);
    cluster.allFine();
  });

  test("or full makes writes fail, and ends no node", async () => {
    const cluster = new DatastoreCluster(1);
    await cluster.startEach(1);
    await countTimes(cluster, 1, 12);
    cluster.datastore.isFull = true;
    expect(await cluster.count(1, "k")).toContain("LOG_FULL");
    expect(await cluster.read(1, "k")).toContain("12");
    cluster.datastore.isFull = false;
    cluster.datastore.isDown = true;
    expect(await cluster.count(1, "other")).toMatch(/NOQUORUM|INDOUBT/);
    await cluster.result(cluster.host(1).up.checkpoint());
    cluster.datastore.isDown = false;
    await cluster.until(() => cluster.control(1).isServing);
    expect(await cluster.count(1, "k")).toMatch(/\b13$/);
    cluster.allFine();
  });
});

describe("the status of a node", () => {
  /** Starts a node, and returns a function that lists the errors for which it needs attention. */
  async function startWatched(cluster: DatastoreCluster): Promise<() => readonly (string | null)[]> {
    const monitor = new ControllerMonitor(cluster.clock, () => undefined);
    cluster.monitor = monitor;
    await cluster.startEach(1);
    await cluster.count(1, "k");
    return () => monitor.status.filter(({ needsAttention }) => needsAttention).map(({ lastError }) => lastError);
  }

  test.each([
    ["LOG_FULL", "no space"],
    ["NOQUORUM", "read-only"],
    ["INVALID_CONFIGURATION", "permission denied"],
    ["LOG_APPEND_UNKNOWN", "no standby has confirmed it"],
  ] as const)("names writes that fail with %s as long as they do, also without clients", async (code, cause) => {
    const cluster = new DatastoreCluster(1);
    const alarms = await startWatched(cluster);
    const refusing = vi.spyOn(cluster.datastore, "checkSpace").mockImplementation(() => {
      throw new QuipuError(code, cause);
    });
    await cluster.count(1, "other");
    expect(alarms()).toEqual([expect.stringContaining(cause)]);
    await cluster.run(30_000);
    expect(alarms()).toEqual([expect.stringContaining(cause)]);
    refusing.mockRestore();
    await cluster.until(() => alarms().length === 0, 20_000);
    const { usedBytes } = cluster.datastore;
    await cluster.run(6_000);
    expect(cluster.datastore.usedBytes).toBe(usedBytes);
    expect(await cluster.count(1, "k")).toMatch(/\b2$/);
    cluster.allFine();
  });

  test("does not take an outage for a refusal of writes", async () => {
    const cluster = new DatastoreCluster(1);
    const alarms = await startWatched(cluster);
    cluster.datastore.isDown = true;
    await cluster.count(1, "k");
    expect(alarms()).toEqual([]);
  });
});

test("nodes ride out an outage of two minutes, and every count is exact afterwards", async () => {
  const cluster = new DatastoreCluster(2);
  await cluster.startEach(1, 2);
  await countTimes(cluster, 2, 3);
  cluster.datastore.isDown = true;
  const [untilMs, replies] = [cluster.clock.monotonicMs() + 120_000, [] as string[]];
  while (cluster.clock.monotonicMs() < untilMs)
    replies.push(await cluster.count(1 + (replies.length % 2), `k${replies.length}`));
  cluster.datastore.isDown = false;
  // Longer than the time in which nobody may be evicted.
  await cluster.run(25_000);
  expect(cluster.registered(1)).toEqual(["n1", "n2"]);
  expect([await cluster.count(1, "k"), await cluster.count(2, "k")].join()).toMatch(/\b4,.*\b5$/);
  for (const [at, reply] of replies.entries()) {
    expect(reply).toMatch(/NOQUORUM|INDOUBT/);
    expect(await cluster.count(1, `k${at}`)).toMatch(reply.includes("INDOUBT") ? /\b[12]$/ : /\b1$/);
  }
  cluster.allFine();
});

test("a node that alone has lost the datastore says so, and serves again when its network is repaired", async () => {
  const cluster = new DatastoreCluster(3);
  await cluster.startEach(1, 2);
  let isCutOff = false;
  const connect = cluster.datastore.connect.bind(cluster.datastore);
  cluster.datastore.connect = () => connect(undefined, { clock: cluster.clock, isCutOff: () => isCutOff });
  await cluster.startEach(3);
  await cluster.run(2_000);
  isCutOff = true;
  await cluster.until(() => cluster.control(1).peers?.reports.get("n3")?.sickness?.part === "datastore", 5_000);
  await cluster.until(() => !cluster.registered(1).includes("n3"));
  isCutOff = false;
  // A server does this by itself.
  await cluster.until(() => cluster.host(3).fatal[0] instanceof MustRejoin);
  cluster.crash(3);
  await cluster.startEach(3);
  expect(await cluster.count(3, "k")).toBe("1:1");
});

describe("a log that is missing", () => {
  test("is damage if its shard needs it", async () => {
    const cluster = new DatastoreCluster(1);
    await cluster.startEach(1);
    const { logs } = cluster.datastore;
    for (const name of logs.keys()) if (!name.startsWith("metadata-")) logs.delete(name);
    await cluster.until(() => cluster.host(1).fatal.length > 0, 2_000);
    expect(cluster.host(1).fatal[0]).toMatchObject({ code: "LOG_CORRUPT" });
  });

  test("is no damage if a merge has dropped it while the node was away", async () => {
    const cluster = new DatastoreCluster(2, { shards: 2 });
    await cluster.startEach(1);
    let isAway = false;
    const connect = cluster.datastore.connect.bind(cluster.datastore);
    cluster.datastore.connect = () => connect(undefined, { clock: cluster.clock, isCutOff: () => isAway });
    await cluster.startEach(2);
    const keys = [0, 1].map((shard) => cluster.keyOf(shard));
    for (const key of keys) await cluster.count(2, key);
    const before = [...cluster.datastore.logs.keys()];
    cluster.host(2).isCut = isAway = true;
    await cluster.result(topologyOf(cluster).change({ type: "evictNode", member: cluster.host(2).up.member }));
    expect(await cluster.operate(1, { type: "mergeShards", shard: 1, into: 0 })).toContain("no longer exists");
    while (before.every((name) => cluster.datastore.logs.has(name))) await cluster.count(1, "k");
    isAway = false;
    for (const shard of [0, 1])
      cluster
        .host(2)
        .up.logOf(shard)
        .log.tail()
        .catch(() => undefined);
    await cluster.run(4_000);
    expect(cluster.host(2).fatal).toEqual([expect.any(MustRejoin)]);
  });
});

test("an evicted node answers its clients and stops without waiting for a timeout", async () => {
  const cluster = new DatastoreCluster(2, { shards: 2 });
  await cluster.startEach(1, 2);
  await cluster.place(1, [1]);
  await cluster.untilMoved(1, [1]);
  await cluster.result(topologyOf(cluster).change({ type: "evictNode", member: cluster.host(2).up.member }));
  const sinceMs = cluster.clock.monotonicMs();
  expect(await cluster.count(2, cluster.keyOf(1))).toContain("SHUTTING_DOWN");
  await cluster.stop(2);
  expect(cluster.clock.monotonicMs() - sinceMs).toBeLessThan(2_000);
});

test("a node that finds a damaged file while it applies a record starts again", async () => {
  const beforeApply = ({ type }: Command): void => {
    if (type === "add") throw new QuipuError("STORE_CORRUPT", "a block has a wrong checksum");
  };
  const cluster = new DatastoreCluster(1, { settings: { machine: { beforeApply } }, onApplyFailure: () => undefined });
  await cluster.startEach(1);
  await cluster.count(1, "k");
  expect(cluster.host(1).fatal).toEqual([expect.any(MustRejoin)]);
});

test("a running node rebuilds an unpublished split child, even if its parent's log opens later", async () => {
  const cluster = new DatastoreCluster(2, { shards: 2 });
  cluster.wrap = (service) => {
    service.blobs.put = () => new Promise(() => undefined);
    return service;
  };
  await cluster.startEach(1);
  await cluster.place(1, [1]);
  await cluster.until(() => cluster.placement(1).phase === "placed");
  const topology = topologyOf(cluster);
  cluster.wrap = (service) => {
    const openLog = service.openLog.bind(service);
    service.openLog = async (name) => {
      if (topology.state.chainOf(1)?.segments[0]?.parameters.includes(name)) await sleep(cluster.clock, 200);
      return await openLog(name);
    };
    return service;
  };
  await cluster.startEach(2);
  const leaving = SlotSet.of([[9_000, 16_383]]);
  await cluster.result(topology.change({ type: "requestSplit", shard: 1, leaving, isPlanned: false }));
  await cluster.until(() => topology.map?.shards.includes(2) === true && cluster.serving(2).length === 1);
  const key = cluster.keyOf(2);
  await cluster.count(1, key);
  cluster.lose(1);
  await cluster.until(() => cluster.serving(2).join() === "2", 15_000);
  expect(await cluster.count(2, key)).toMatch(/\b2$/);
  cluster.allFine();
});

test("a node that lags by two splits rebuilds the unpublished child, even if it opens that log first", async () => {
  const cluster = new DatastoreCluster(2, { shards: 2 });
  let [isLagging, isPublishing] = [false, true];
  cluster.wrap = (service, host) => {
    const [openLog, put] = [service.openLog.bind(service), service.blobs.put.bind(service.blobs)];
    service.blobs.put = (name, bytes) => (isPublishing ? put(name, bytes) : new Promise(() => undefined));
    service.openLog = async (name) => {
      const isOfParent = (): boolean =>
        topologyOf(cluster).state.chainOf(2)?.segments[0]?.parameters.includes(name) === true;
      const isHeld = (): boolean => host === 2 && isLagging && isOfParent();
      while (isHeld()) await sleep(cluster.clock, 50);
      return await openLog(name);
    };
    return service;
  };
  await cluster.startEach(1, 2);
  await cluster.place(1, [1, 2]);
  await cluster.until(() => cluster.placement(1).phase === "placed");
  const topology = topologyOf(cluster);
  const split = async (shard: number, firstSlot: number): Promise<void> => {
    const leaving = SlotSet.of([[firstSlot, 16_383]]);
    await cluster.result(topology.change({ type: "requestSplit", shard, leaving, isPlanned: false }));
    await cluster.until(
      () => topology.map?.shards.includes(shard + 1) === true && cluster.serving(shard + 1).includes(1),
    );
  };
  isLagging = true;
  await split(1, 9_000);
  await cluster.until(() => publishedOf(topology.state, 2).parent === undefined);
  isPublishing = false;
  await split(2, 12_000);
  const key = cluster.keyOf(3);
  await cluster.count(1, key);
  isLagging = false;
  cluster.lose(1);
  await cluster.until(() => cluster.serving(3).join() === "2", 15_000);
  expect(await cluster.count(2, key)).toMatch(/\b2$/);
  cluster.allFine();
});

test("a node can enter after a crash loop has filled the registry with dead ones", async () => {
  const cluster = new DatastoreCluster(2);
  await cluster.startEach(1);
  await cluster.count(1, "k");
  const dead = { type: "enterNode", name: null, labels: [], memoryBytes: 1, featureLevelMax: 99 } as const;
  for (let port = 1; port < clusterNodesMax; port++) {
    const address = { host: "10.1.0.1", port };
    await cluster.result(cluster.host(1).up.topology?.change({ ...dead, address, generation: port }));
  }
  expect(cluster.registered(1)).toHaveLength(clusterNodesMax);
  cluster.lose(1);
  await cluster.startEach(2);
  expect(await cluster.count(2, "k")).toMatch(/\b2$/);
});

test("a command is voided once every member has stopped at it or is evicted, and stays so for new nodes", async () => {
  const beforeApply = (command: Command): void => {
    if ("key" in command && Buffer.from(command.key).toString() === "poison") throw new Error("a bug");
  };
  const cluster = new DatastoreCluster(4, { settings: { machine: { beforeApply } }, onApplyFailure: () => undefined });
  await cluster.startEach(1, 2, 3);
  await cluster.count(1, "k");
  await cluster.count(1, "poison");
  await cluster.until(() => stoppedReplicas(cluster.host(2).up).length > 0);
  const command = stoppedReplicas(cluster.host(2).up)[0]?.command ?? "";
  const request = { type: "voidCommand", shard: 0, command, acceptDataLoss: true } as const;
  cluster.lose(3);
  expect(await cluster.operate(2, request)).toMatch(/no response from n3.*permanently lost, wait until it is evicted/);
  await cluster.until(() => cluster.registered(1).length === 2);
  expect(await cluster.operate(2, request)).toContain("was voided");
  await cluster.until(() => cluster.serving(0).length === 2);
  expect(await cluster.count(2, "k")).toMatch(/\b2$/);
  cluster.lose(1, 2);
  await cluster.startEach(4);
  expect(await cluster.count(4, "k")).toMatch(/\b3$/);
  cluster.allFine();
});
